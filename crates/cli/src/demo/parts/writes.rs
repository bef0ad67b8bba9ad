//! Parts (a) to (c): clients write through every server, the leader is killed during a stream of writes, and
//! then all servers are killed and restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix::{DistributedLong, DistributedMap};

use crate::args::{At, Cluster};
use crate::client::session;
use crate::demo::stage::{Stage, WAIT, milliseconds};
use crate::demo::tasks::{Log, Tasks};
use crate::demo::writer::{Kill, Outcome, longest_pause, record, split};
use crate::exit::Result;

/// The path of the map for part (a).
const USERS: &str = "/demo/users";
/// The path of the map for part (b), in which each key is written only once.
const KEYS: &str = "/demo/keys";
/// The path of the counter that part (b) increments.
const ADDITIONS: &str = "/demo/additions";
/// How many commands the writer keeps in flight.
const OUTSTANDING: usize = 64;
/// How many acknowledged writes to wait for before killing the leader, and again before restarting it.
const WRITES_PER_PHASE: usize = 300;
/// The maximum number of times to kill the leader. The demo stops sooner if it sees a new leader deduplicate
/// a retried command by returning its stored response.
const ROUNDS: usize = 20;
/// How long writes may pause after the leader is killed.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

type Map = DistributedMap<String, String>;

/// A write in part (b).
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Write {
    /// The insertion of a new key.
    Key(String),
    /// An insertion found that its key already existed, which means that it was applied twice.
    DoneTwice,
    Addition,
}

pub(super) async fn run(stage: &mut Stage) -> Result {
    let users = every_server(stage).await?;
    let writes = leader_killed(stage).await?;
    stage.part("a crash of all servers", "(c) all three servers are killed and restarted");
    stage.cluster.kill_all().await?;
    stage.step("killed all three servers");
    (0..stage.cluster.size()).try_for_each(|server| stage.cluster.start_server(server))?;
    let leader = stage.cluster.leader(WAIT).await?;
    stage.step(&format!("restarted all three servers; server {} is the leader", leader + 1));
    let found = entries(at(USERS, stage.cluster.addresses())).await?;
    let measured = format!("{} of {} keys", found.len(), users.len());
    stage.check("the map from (a) survived", &measured, found == users);
    check_written(stage, "after the restart", &writes).await
}

/// Returns the arguments for reaching the resource at `path` through `servers`.
fn at(path: &str, servers: Vec<String>) -> At {
    At { path: path.into(), cluster: Cluster::at(servers) }
}

/// Reads a whole map.
async fn entries(at: At) -> Result<BTreeMap<String, String>> {
    at.open(async |map: Map| Ok(map.entries().await?.into_iter().collect())).await
}

/// Runs part (a): writes a key through each server, and reads all keys through each server. Returns the
/// entries that were written.
async fn every_server(stage: &mut Stage) -> Result<BTreeMap<String, String>> {
    stage.part("reads through every server", "(a) a map is written and read through every server");
    let servers = stage.cluster.addresses();
    let mut written = BTreeMap::new();
    for server in &servers {
        let key = format!("written-through-{server}");
        at(USERS, vec![server.clone()]).open(async |map: Map| Ok(map.put(&key, "hello").await?)).await?;
        written.insert(key, "hello".to_owned());
        stage.step(&format!("wrote a key through {server}"));
    }
    let mut same = 0;
    for server in &servers {
        let found = entries(at(USERS, vec![server.clone()])).await?;
        stage.step(&format!("read {} keys through {server}", found.len()));
        same += usize::from(found == written);
    }
    let all = servers.len();
    stage.check(
        "every key can be read through every server",
        &format!("{same} of {all} servers"),
        same == all,
    );
    Ok(written)
}

/// Runs part (b): kills the leader while a client is writing. Returns the outcomes of the writes.
async fn leader_killed(stage: &mut Stage) -> Result<Vec<Outcome<Write>>> {
    stage.part("writes while the leader is killed", "(b) the leader is killed while a client is writing");
    let atomix = stage.connect().await?;
    let mut writer = Tasks::new();
    let keys = atomix.map(KEYS).await?;
    let additions = atomix.long(ADDITIONS).await?;
    for task in 0..OUTSTANDING {
        writer.running.spawn(write(writer.log.clone(), keys.clone(), additions.clone(), task));
    }
    writer.more(WRITES_PER_PHASE).await?;
    let [acknowledged, _] = split(&writer.log.borrow()).map(Iterator::count);
    stage.step(&format!("a writer has {OUTSTANDING} commands in flight; {acknowledged} acknowledged"));
    let mut kills: Vec<Kill> = Vec::new();
    while kills.len() < ROUNDS && kills.iter().all(|kill| kill.from_table == 0) {
        kills.push(writer.kill_leader(stage, WRITES_PER_PHASE).await?);
    }
    let writes = writer.finish().await?;
    let retries = atomix.retries();
    session::close(&atomix, WAIT).await;
    let count = |wanted| writes.iter().filter(|outcome| outcome.write == wanted).count();
    let additions = count(Write::Addition);
    let done_twice = count(Write::DoneTwice);
    let keys = writes.len() - additions - done_twice;
    stage.step(&format!("the writer finished: {keys} keys, {additions} counter increments"));
    let times: Vec<_> = writes.iter().filter(|write| write.is_acknowledged).map(|write| write.at).collect();
    let mut pauses =
        kills.iter().map(|kill| longest_pause(&times, kill.at..=kill.passed).unwrap_or_default());
    let measured = format!("paused for {}", Vec::from_iter(pauses.clone().map(milliseconds)).join(", "));
    stage.check("writes resumed after the kill", &measured, pauses.all(|pause| pause < LONGEST_PAUSE));
    let from_table: u64 = kills.iter().map(|kill| kill.from_table).sum();
    let measured = format!("{retries} commands retried, {from_table} already applied");
    stage.check("the new leader recognized retried commands", &measured, retries > 0 && from_table > 0);
    stage.check("no command was applied twice", &format!("{done_twice} found"), done_twice == 0);
    check_written(stage, "after the kill", &writes).await?;
    Ok(writes)
}

/// Alternates between inserting a new key and incrementing the counter, until the log closes. Each task uses
/// its own keys.
async fn write(log: Log<Outcome<Write>>, keys: Map, additions: DistributedLong, task: usize) -> Result {
    for number in (1..).take_while(|_| !log.is_closed()) {
        let key = format!("key-{task}-{number}");
        let put = keys.put_if_absent(&key, "written").await;
        record(&log, if matches!(put, Ok(Some(_))) { Write::DoneTwice } else { Write::Key(key) }, put)?;
        record(&log, Write::Addition, additions.increment_and_get().await)?;
    }
    Ok(())
}

/// Checks that every acknowledged key exists, that any other key comes from a write with an unknown outcome,
/// and that the counter matches the number of increments.
async fn check_written(stage: &mut Stage, when: &str, writes: &[Outcome<Write>]) -> Result {
    let found = entries(at(KEYS, stage.cluster.addresses())).await?;
    let found: Vec<Write> = found.into_keys().map(Write::Key).collect();
    let is_key = |write: &&Write| matches!(write, Write::Key(_));
    let [acknowledged, unknown] = split(writes).map(|writes| BTreeSet::from_iter(writes.filter(is_key)));
    let there = found.iter().filter(|key| acknowledged.contains(key)).count();
    let strange = found.iter().filter(|key| !acknowledged.contains(key) && !unknown.contains(key)).count();
    let measured =
        format!("{there} of {}, {} unacknowledged, {strange} unexpected", acknowledged.len(), unknown.len());
    let held = there == acknowledged.len() && strange == 0 && there > 0;
    stage.check(&format!("every acknowledged key exists {when}"), &measured, held);

    let additions = at(ADDITIONS, stage.cluster.addresses());
    let sum = additions.open(async |long: DistributedLong| Ok(long.get().await?)).await?;
    let is_addition = |write: &&Write| **write == Write::Addition;
    let [acknowledged, unknown] = split(writes).map(|writes| writes.filter(is_addition).count() as i64);
    let measured = format!("value {sum}; {acknowledged} increments acknowledged, {unknown} unacknowledged");
    let held = (acknowledged..=acknowledged + unknown).contains(&sum) && sum > 0;
    stage.check(&format!("the counter is correct {when}"), &measured, held);
    Ok(())
}
