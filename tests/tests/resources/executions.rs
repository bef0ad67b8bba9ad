//! Members of a group that run tasks for others, while members, callers and the leader are killed.

use std::collections::BTreeMap;
use std::env;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix::coordination::group::{Task, Tasks};
use atomix::{Atomix, Cluster, DistributedMembershipGroup, GroupError};
use atomix_tests::ClusterExt as _;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::support::Program;

const GROUP: &str = "group";
/// How many members there are, and how many callers.
const CLIENTS: usize = 4;
/// How many tasks a caller waits for at the same time.
const OUTSTANDING: usize = 32;
/// Between two kills.
const PACE: Duration = Duration::from_millis(400);

#[derive(Serialize, Deserialize)]
struct Square(u64);

impl Task for Square {
    const NAME: &'static str = "square";
    type Output = u64;
}

/// What is known of all tasks.
#[derive(Default)]
struct Tally {
    next: AtomicU64,
    /// How often each task ran.
    runs: Mutex<BTreeMap<u64, u32>>,
    /// How each call ended. Those of callers that were killed are missing.
    ends: Mutex<BTreeMap<u64, End>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Done,
    NotRun,
    Unknown,
}

async fn open(client: &Atomix) -> DistributedMembershipGroup {
    loop {
        if let Ok(group) = client.group(GROUP).await {
            return group;
        }
    }
}

async fn serve(client: Atomix, tally: Arc<Tally>) {
    let group = open(&client).await;
    while group.join().await.is_err() {}
    let tasks = Tasks::new().on(move |Square(number)| {
        *tally.runs.lock().expect("no panic").entry(number).or_default() += 1;
        async move { number * number }
    });
    loop {
        let _ = group.serve(tasks.clone()).await;
    }
}

async fn call(client: Atomix, tally: Arc<Tally>, count: u64) {
    let group = open(&client).await;
    let members = loop {
        if let Ok(members) = group.view().await {
            break Arc::new(members);
        }
    };
    let workers: JoinSet<_> = (0..OUTSTANDING)
        .map(|worker| {
            let members = members.clone();
            let tally = tally.clone();
            async move {
                loop {
                    let all = members.all();
                    if all.is_empty() {
                        sleep(Duration::from_millis(10)).await;
                        continue;
                    }
                    let number = tally.next.fetch_add(1, Ordering::Relaxed);
                    if number >= count {
                        return;
                    }
                    let member = &all[(number as usize + worker) % all.len()];
                    let end = match member.execute(&Square(number)).await {
                        Ok(square) => {
                            assert_eq!(square, number * number);
                            End::Done
                        }
                        Err(error) if error.is_not_done() => End::NotRun,
                        Err(GroupError::NoOutput(reason)) => panic!("{reason}"),
                        Err(_) => End::Unknown,
                    };
                    assert_eq!(tally.ends.lock().expect("no panic").insert(number, end), None);
                }
            }
        })
        .collect();
    workers.join_all().await;
}

/// `ATOMIX_EXECUTIONS` sets their number.
// Rule: L8
#[tokio::test(start_paused = true)]
async fn each_execution_ends_once_and_no_task_runs_twice() {
    let count = env::var("ATOMIX_EXECUTIONS").map_or(2_000, |count| count.parse().expect("a number"));
    let mut cluster = Cluster::dev(3).await.expect("the cluster starts");
    let tally = Arc::new(Tally::default());
    let member = |cluster: &Cluster| {
        let tally = tally.clone();
        Program::start(cluster, |client| serve(client, tally))
    };
    let caller = |cluster: &Cluster| {
        let tally = tally.clone();
        Program::start(cluster, move |client| call(client, tally, count))
    };
    let mut members: Vec<Program> = (0..CLIENTS).map(|_| member(&cluster)).collect();
    let mut callers: Vec<Program> = (0..CLIENTS).map(|_| caller(&cluster)).collect();
    let began = Instant::now();
    let mut kills = [0; 3];
    for turn in 0_usize.. {
        sleep(PACE).await;
        if tally.next.load(Ordering::Relaxed) >= count {
            break;
        }
        let kind = turn % 3;
        let client = turn / 3 % CLIENTS;
        kills[kind] += 1;
        match kind {
            0 => std::mem::replace(&mut members[client], member(&cluster)).kill().await,
            1 => std::mem::replace(&mut callers[client], caller(&cluster)).kill().await,
            _ => {
                let leader = cluster.leader().await.expect("a leader");
                cluster.kill(leader).await.expect("there is such a server");
                cluster.start_stopped().await;
            }
        }
    }
    // All calls that are in progress end: their members are there, or their sessions expire.
    let is_over = || tally.ends.lock().expect("no panic").len();
    let mut ended = (is_over(), Instant::now());
    while ended.1.elapsed() < Duration::from_secs(5) {
        sleep(PACE).await;
        if is_over() != ended.0 {
            ended = (is_over(), Instant::now());
        }
    }
    for program in members.into_iter().chain(callers) {
        program.kill().await;
    }
    let runs = tally.runs.lock().expect("no panic");
    let ends = tally.ends.lock().expect("no panic");
    let mut counts: BTreeMap<End, u64> = BTreeMap::new();
    for (number, end) in &*ends {
        *counts.entry(*end).or_default() += 1;
        let ran = runs.get(number).copied().unwrap_or(0);
        match end {
            End::Done => assert_eq!(ran, 1, "task {number}"),
            End::NotRun => assert_eq!(ran, 0, "task {number}"),
            End::Unknown => {}
        }
    }
    let twice: Vec<_> = runs.iter().filter(|(_, runs)| **runs > 1).collect();
    assert!(twice.is_empty(), "ran more than once: {twice:?}");
    let unheard = count - ends.len() as u64;
    let [members, callers, leaders] = kills;
    println!(
        "{count} executions in {:?}: {counts:?}, {unheard} of callers that were killed",
        began.elapsed()
    );
    println!("killed: {members} members, {callers} callers, {leaders} leaders");
    assert!(members > 0 && callers > 0 && leaders > 0, "the tasks have ended before the kills");
    assert!(unheard <= (callers * OUTSTANDING) as u64, "{unheard} calls have not ended");
    assert!(counts[&End::Done] > count / 2, "most tasks run");
}
