//! Tests that none of 1,000 shards ever has two owners while member processes join, leave, pause and are
//! killed.
//!
//! The cluster has three real servers. Each shard member is a copy of the test executable, and logs the
//! periods during which it relies on owning each shard.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, SystemTime};

use atomix::shards::{Departure, Presence, Shard};
use atomix::{Atomix, DistributedShards};
use atomix_cli::cluster::until;
use atomix_cli::signals::interrupted;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use crate::support::process::{Process, spawn};
use crate::support::run::{WAIT, program};
use crate::support::servers::cluster;

const TEST: &str = "resources::shard_members::a_thousand_shards_never_have_two_owners";
/// Makes the test's process a member. It has the servers, the name and the log, separated by spaces.
const MEMBER: &str = "SHARD_MEMBER";
const SHARDS: u32 = 1_000;
const GRACE: Duration = Duration::from_secs(5);

fn now() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().expect("a time").as_micros()
}

/// Logs the events of one grant. Each line is one write, so a killed process leaves no half of one.
struct Reliance<'a>(&'a File, &'a Shard);

impl Reliance<'_> {
    fn log(&mut self, event: &str, time: u128) {
        let line = format!("{} {} {event} {time}\n", self.1.id(), self.1.token());
        self.0.write_all(line.as_bytes()).expect("written");
    }
}

impl Drop for Reliance<'_> {
    fn drop(&mut self) {
        self.log("end", now());
    }
}

async fn be_member(servers: &str, name: &str, log: &str) {
    let log = File::options().append(true).create(true).open(log).expect("a log");
    let atomix = Atomix::connect(servers.split(',')).await.expect("a client");
    let shards = atomix.shards::<()>("/s", SHARDS).await.expect("shards");
    let stop = async {
        interrupted().await.expect("signals");
        Departure::HandOver
    };
    let handler = async |shard: Shard| {
        let mut reliance = Reliance(&log, &shard);
        reliance.log("start", now());
        while !shard.is_stopping() {
            // The clock is read first, so a pause in between shortens the promise.
            let time = now();
            let left = shard.valid_for().as_micros();
            if left > 0 {
                reliance.log("valid-until", time + left);
            }
            let _ = timeout(Duration::from_secs(1), shard.stopping()).await;
        }
        Ok(())
    };
    shards.member(name, &()).grace(GRACE).run_until(stop, handler).await.expect("an orderly end");
}

/// Waits until exactly these members share all shards evenly. Returns the member and token of each shard.
async fn at_rest(shards: &DistributedShards, members: &[&str]) -> Vec<(String, u64)> {
    let rests = async || {
        let found = shards.inspect().await.ok()?;
        let active = found.members.iter().filter(|member| matches!(member.presence, Presence::Active(_)));
        let is_complete = found.members.len() == members.len() && active.map(|it| &it.name).eq(members);
        let is_still = found.members.iter().all(|member| member.standbys == 0 && member.stopping == 0);
        (is_complete && is_still && found.owned == SHARDS).then_some(found)
    };
    let found = until("rest", WAIT, rests).await.expect("in time");
    let counts = Vec::from_iter(found.members.iter().map(|member| member.owned));
    println!("{members:?} own {counts:?}");
    assert!(counts.iter().all(|count| counts.iter().all(|other| count.abs_diff(*other) <= 1)));
    let owners = shards.table().await.expect("a table").owners().expect("the owners");
    owners.iter().map(|owner| (owner.member().to_owned(), owner.token().into())).collect()
}

/// Checks that the reliance on each grant has ended before the next one of its shard began. Returns the
/// number of grants.
fn check(log: &Path) -> usize {
    let mut grants = BTreeMap::<(u32, u64), BTreeMap<String, u128>>::new();
    for line in fs::read_to_string(log).expect("a log").lines() {
        let [shard, token, event, time] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        let grant = (shard.parse().expect("a shard"), token.parse().expect("a token"));
        let latest = grants.entry(grant).or_default().entry(event.into()).or_default();
        *latest = time.parse::<u128>().expect("a time").max(*latest);
    }
    for ((earlier, times), (later, next)) in grants.iter().zip(grants.iter().skip(1)) {
        let promised = times.get("valid-until").copied().unwrap_or(0);
        let relied_until = times.get("end").map_or(promised, |end| promised.min(*end));
        assert!(earlier.0 != later.0 || relied_until <= next["start"], "{earlier:?} overlaps {later:?}");
    }
    grants.len()
}

#[tokio::test]
#[ignore = "takes half a minute"]
async fn a_thousand_shards_never_have_two_owners() {
    if let Ok(member) = env::var(MEMBER) {
        let [servers, name, log] = Vec::from_iter(member.splitn(3, ' '))[..] else { panic!("{member}") };
        return be_member(servers, name, log).await;
    }
    let (mut cluster, all) = cluster(3).await;
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("log");
    let start = |name: &str| -> Process {
        let mut command = program(&env::current_exe().expect("the test"), &["--exact", TEST, "--ignored"]);
        command.env(MEMBER, format!("{all} {name} {}", log.display()));
        spawn(command)
    };
    let atomix = Atomix::connect(all.split(',')).await.expect("a client");
    let shards = atomix.shards::<()>("/s", SHARDS).await.expect("shards");

    let names = ["a", "b", "c", "d", "e", "f", "g"];
    let mut members = BTreeMap::new();
    let mut owners = Vec::new();
    for (earlier, name) in names.into_iter().enumerate() {
        members.insert(name, start(name));
        let before = std::mem::replace(&mut owners, at_rest(&shards, &names[..=earlier]).await);
        let moved = before.iter().zip(&owners).filter(|(before, now)| before != now).count();
        println!("the join of {name} has moved {moved} shards");
        // The joiner's rank can give it one of the larger shares.
        assert!(moved <= (SHARDS as usize).div_ceil(earlier + 1));
    }

    members["a"].signal(Signal::KILL);
    members.insert("a", start("a"));
    let first = owners.iter().position(|(member, _)| member == "a").expect("a shard");
    let has_new_token = async || {
        let owner = shards.owner(first as u32).await.ok()??;
        (u64::from(owner.token()) > owners[first].1).then_some(())
    };
    until("the restart", WAIT, has_new_token).await.expect("in time");
    let restarted = at_rest(&shards, &names).await;
    assert!(owners.iter().zip(&restarted).all(|(before, now)| before.0 == now.0), "a restart moves nothing");

    members["g"].signal(Signal::TERM);
    at_rest(&shards, &names[..6]).await;
    members["f"].signal(Signal::KILL);
    at_rest(&shards, &names[..5]).await;
    // The newcomer's share includes shards of the stopped member, and the leader dies during the handover.
    members["e"].signal(Signal::STOP);
    members.insert("h", start("h"));
    sleep(Duration::from_millis(300)).await;
    let leader = cluster.leader(WAIT).await.expect("a leader");
    cluster.kill(leader).await.expect("killed");
    at_rest(&shards, &["a", "b", "c", "d", "h"]).await;
    members["e"].signal(Signal::CONT);
    at_rest(&shards, &["a", "b", "c", "d", "e", "h"]).await;

    drop(members);
    let grants = check(&log);
    println!("{grants} grants, and none overlaps another");
    assert!(grants > 2 * SHARDS as usize);
    cluster.stop().await.expect("stopped");
}
