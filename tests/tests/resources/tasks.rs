//! Workers of a task queue, while workers and the leader are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix::collections::queue::{QueueSettings, Returned};
use atomix::collections::{DistributedQueue, DistributedTaskQueue};
use atomix::{Atomix, Error, QueueError, ResourceError};
use atomix_tests::Cluster;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use crate::support::{kill, start};

const QUEUE: &str = "/tasks";
const WORKERS: usize = 8;
/// How many tasks a worker does at the same time, and how many are submitted at the same time.
const OUTSTANDING: usize = 16;
/// How long a task takes.
const WORK: Duration = Duration::from_millis(20);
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
    let submitters: Vec<_> = (0..OUTSTANDING)
        .map(|_| {
            let queue = queue.clone();
            let tally = tally.clone();
            tokio::spawn(async move {
                loop {
                    let task = tally.next.fetch_add(1, Ordering::Relaxed);
                    if task >= count {
                        return;
                    }
                    // After *not done*, it tries again. After *unknown*, the task may be there.
                    let mut submitted = queue.submit(&task).await;
                    while matches!(&submitted, Err(QueueError::Resource(error)) if error.is_not_done()) {
                        sleep(Duration::from_millis(10)).await;
                        submitted = queue.submit(&task).await;
                    }
                    if submitted.is_ok() {
                        tally.submitted.lock().expect("no panic").push(task);
                    }
                }
            })
        })
        .collect();
    for submitter in submitters {
        submitter.await.expect("no panic");
    }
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
    for _ in 0..OUTSTANDING {
        let queue = queue.clone();
        let tally = tally.clone();
        tokio::spawn(async move {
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
    std::future::pending().await
}

/// `ATOMIX_TASKS` sets their number.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_task_is_done_and_again_only_for_a_reason() {
    let count = env::var("ATOMIX_TASKS").map_or(10_000, |count| count.parse().expect("a number"));
    let mut cluster = Cluster::in_memory(3).await;
    let transport = cluster.transport();
    let addresses: Vec<String> = cluster.addresses().into_iter().map(Into::into).collect();
    let tally = Arc::new(Tally::default());
    let worker = || {
        let tally = tally.clone();
        start(&transport, &addresses, |client| work(client, tally))
    };
    let mut workers: Vec<Runtime> = (0..WORKERS).map(|_| worker()).collect();
    let submitted = tally.clone();
    let submitter = start(&transport, &addresses, move |client| submit(client, submitted, count));
    let client = Atomix::builder().transport(transport.clone()).recover();
    let client = client.connect(addresses.iter().map(String::as_str)).await.expect("connected");
    let queue = open(&client).await;
    let began = Instant::now();
    let mut kills = [0; 2];
    for turn in 0_u64.. {
        sleep(PACE).await;
        let is_empty = async || {
            let found = queue.inspect().await;
            found.is_ok_and(|found| found.ready + found.in_hand == 0)
        };
        if tally.next.load(Ordering::Relaxed) >= count + OUTSTANDING as u64 && is_empty().await {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(900), "{:?} are left", queue.inspect().await);
        let drawn = RandomState::new().hash_one(turn) as usize;
        if drawn.is_multiple_of(3) {
            let leader = cluster.leader().await;
            cluster.kill(leader);
            cluster.start_those_down().await;
            kills[1] += 1;
        } else {
            kill(std::mem::replace(&mut workers[drawn / 3 % WORKERS], worker()));
            kills[0] += 1;
        }
    }
    let dead = queue.dead().await.expect("answered");
    let dead: Vec<u64> = dead.into_iter().map(|dead| dead.task.expect("a number")).collect();
    workers.into_iter().chain([submitter]).for_each(Runtime::shutdown_background);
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
    assert!(lost.is_empty(), "tasks are lost: {lost:?}");
    assert!(submitted.len() as u64 > count * 9 / 10, "most submissions are answered");
}
