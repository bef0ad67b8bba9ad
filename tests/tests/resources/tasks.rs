//! Workers of a task queue, while workers and the leader are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix::collections::queue::{QueueSettings, Returned};
use atomix::collections::{DistributedQueue, DistributedTaskQueue};
use atomix::{Atomix, Cluster, Error, QueueError, ResourceError};
use atomix_tests::ClusterExt as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::support::Program;

const QUEUE: &str = "/tasks";
const WORKERS: usize = 8;
/// How many tasks a worker does at the same time, and how many are submitted at the same time.
const OUTSTANDING: usize = 16;
/// How long a task takes. The work must outlast many kills, or else these hit only idle workers.
const WORK: Duration = Duration::from_millis(300);
/// Between two kills.
const PACE: Duration = Duration::from_millis(400);

/// Tasks by their numbers.
#[derive(Default)]
struct Tally {
    next: AtomicU64,
    /// Those whose submission was answered.
    submitted: Mutex<Vec<u64>>,
    /// Those whose work a worker has completed.
    done: Mutex<BTreeSet<u64>>,
    /// Why each task was handed out: `None` for the first time.
    runs: Mutex<BTreeMap<u64, Vec<Option<Returned>>>>,
}

async fn open(client: &Atomix) -> DistributedTaskQueue<u64> {
    loop {
        match client.task_queue(QUEUE, QueueSettings::default().attempts(50)).await {
            Ok(queue) => return queue,
            Err(Error::Resource(error @ ResourceError::OtherConfiguration { .. })) => panic!("{error}"),
            Err(_) => {}
        }
    }
}

async fn submit(client: Atomix, tally: Arc<Tally>, count: u64) {
    let queue = open(&client).await;
    let submitters: JoinSet<_> = (0..OUTSTANDING)
        .map(|_| {
            let queue = queue.clone();
            let tally = tally.clone();
            async move {
                loop {
                    let task = tally.next.fetch_add(1, Ordering::Relaxed);
                    if task >= count {
                        return;
                    }
                    // After *not done*, it retries. After *unknown*, the task may be there.
                    let mut submitted = queue.submit(&task).await;
                    while matches!(&submitted, Err(QueueError::Resource(error)) if error.is_not_done()) {
                        sleep(Duration::from_millis(10)).await;
                        submitted = queue.submit(&task).await;
                    }
                    if submitted.is_ok() {
                        tally.submitted.lock().expect("no panic").push(task);
                    }
                }
            }
        })
        .collect();
    submitters.join_all().await;
    std::future::pending().await
}

async fn work(client: Atomix, tally: Arc<Tally>) {
    // An unused queue loses its settings. The next call would then create it with others, and `open` would
    // never succeed again.
    let _configured = open(&client).await;
    let queue: DistributedQueue<u64> = loop {
        if let Ok(queue) = client.queue(QUEUE).await {
            break queue;
        }
    };
    let mut takers = JoinSet::<()>::new();
    for _ in 0..OUTSTANDING {
        let queue = queue.clone();
        let tally = tally.clone();
        takers.spawn(async move {
            loop {
                let Ok(task) = queue.take().await else {
                    sleep(Duration::from_millis(10)).await;
                    continue;
                };
                tally.runs.lock().expect("no panic").entry(*task).or_default().push(task.returned());
                sleep(WORK).await;
                tally.done.lock().expect("no panic").insert(*task);
                let _ = task.done().await;
            }
        });
    }
    takers.join_all().await;
}

/// `ATOMIX_TASKS` sets their number.
#[tokio::test(start_paused = true)]
async fn each_task_is_done_and_again_only_for_a_reason() {
    let count = env::var("ATOMIX_TASKS").map_or(3_000, |count| count.parse().expect("a number"));
    let mut cluster = Cluster::dev(3).await.expect("the cluster starts");
    let tally = Arc::new(Tally::default());
    let worker = |cluster: &Cluster| {
        let tally = tally.clone();
        Program::start(cluster, |client| work(client, tally))
    };
    let mut workers: Vec<Program> = (0..WORKERS).map(|_| worker(&cluster)).collect();
    let submitted = tally.clone();
    let submitter = Program::start(&cluster, move |client| submit(client, submitted, count));
    let client = cluster.client_builder().recover().connect(cluster.addresses()).await.expect("connected");
    let queue = open(&client).await;
    let began = Instant::now();
    let mut kills = [0; 2];
    for turn in 0_usize.. {
        sleep(PACE).await;
        let is_empty = async || {
            let found = queue.inspect().await;
            found.is_ok_and(|found| found.ready + found.in_hand == 0)
        };
        if tally.next.load(Ordering::Relaxed) >= count + OUTSTANDING as u64 && is_empty().await {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(900), "{:?} are left", queue.inspect().await);
        if turn.is_multiple_of(3) {
            let leader = cluster.leader().await.expect("a leader");
            cluster.kill(leader).await.expect("there is such a server");
            cluster.start_stopped().await;
            kills[1] += 1;
        } else {
            std::mem::replace(&mut workers[turn % WORKERS], worker(&cluster)).kill().await;
            kills[0] += 1;
        }
    }
    let dead = queue.dead().await.expect("answered");
    let dead: Vec<u64> = dead.into_iter().map(|dead| dead.task.expect("a number")).collect();
    for program in workers.into_iter().chain([submitter]) {
        program.kill().await;
    }
    let submitted = tally.submitted.lock().expect("no panic");
    let runs = tally.runs.lock().expect("no panic");
    let mut reasons: BTreeMap<String, u64> = BTreeMap::new();
    for (task, runs) in &*runs {
        for again in &runs[1..] {
            let because =
                again.unwrap_or_else(|| panic!("task {task} was handed out again without a reason"));
            *reasons.entry(format!("{because:?}")).or_default() += 1;
        }
    }
    let done = tally.done.lock().expect("no panic");
    let lost: Vec<_> = submitted.iter().filter(|task| !done.contains(task) && !dead.contains(task)).collect();
    let twice = runs.values().filter(|runs| runs.len() > 1).count();
    println!(
        "{count} tasks in {:?}: {} submitted for certain, {} done",
        began.elapsed(),
        submitted.len(),
        done.len()
    );
    println!(
        "killed: {} workers, {} leaders; {twice} tasks run again: {reasons:?}; dead: {dead:?}",
        kills[0], kills[1]
    );
    assert!(kills[0] > 0 && kills[1] > 0 && twice > 0, "the kills have hit nothing");
    assert!(lost.is_empty(), "tasks are lost: {lost:?}");
    assert!(submitted.len() as u64 > count * 9 / 10, "most submissions are answered");
}
