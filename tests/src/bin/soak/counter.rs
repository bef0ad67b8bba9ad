//! Tasks that each raise a counter in the transaction that completes them. Workers and leaders are killed.
//!
//! Each task also adds its number to a sum. So a lost task and a repeated one can't hide each other.

use std::path::Path;
use std::time::{Duration, Instant};

use atomix::queue::Attempt;
use atomix::{Atomix, DistributedLong, DistributedTaskQueue, Transaction};
use atomix_cli::cluster::Cluster;
use tokio::time::sleep;

use crate::Result;
use crate::clients::{Clients, STALL, connect, kill_leader};

const WORKERS: usize = 3;
/// Tasks that one worker has in hand.
const CONCURRENCY: usize = 16;
/// Kills follow the progress, so that a fast machine has as many as a slow one.
const WORKER_KILLS: i64 = 50;
const LEADER_KILLS: i64 = 10;
/// Tasks in one submission.
const BATCH: usize = 1_000;

struct Resources {
    tasks: DistributedTaskQueue<i64>,
    counter: DistributedLong,
    sum: DistributedLong,
    /// Number of the tasks that were handed out more than once.
    repeated: DistributedLong,
}

impl Resources {
    async fn open(client: &Atomix) -> Result<Self> {
        Ok(Resources {
            tasks: client.get("/tasks").await?,
            counter: client.long("/counter").await?,
            sum: client.long("/sum").await?,
            repeated: client.long("/repeated").await?,
        })
    }
}

/// Runs a worker until it is killed.
pub(crate) async fn worker(servers: &str) -> Result {
    let Resources { tasks, counter, sum, repeated } = Resources::open(&connect(servers).await?).await?;
    let complete = async |number: i64, attempt: Attempt| {
        let txn = Transaction::new();
        counter.within(&txn).add(1);
        sum.within(&txn).add(number);
        if attempt.number() > 1 {
            repeated.within(&txn).add(1);
        }
        attempt.within(&txn).done();
        txn.commit().await?;
        Ok(())
    };
    match tasks.worker().concurrency(CONCURRENCY).run(complete).await? {}
}

pub(crate) async fn run(binary: &Path, count: i64) -> Result {
    let mut cluster = Cluster::start(binary, 3, &["--snapshot-log-bytes", "4MiB"])?;
    let servers = cluster.addresses().join(",");
    let Resources { tasks, counter, sum, repeated } = Resources::open(&connect(&servers).await?).await?;
    for batch in Vec::from_iter(1..=count).chunks(BATCH) {
        tasks.submit_all(batch).await?;
    }
    let begin = Instant::now();
    let mut workers = Clients::start(WORKERS, &["worker", &servers])?;
    let mut leaders = 0;
    let mut progress = (0, begin);
    loop {
        sleep(Duration::from_millis(20)).await;
        workers.check()?;
        let queue = tasks.inspect().await?;
        let done = count - (queue.ready + queue.in_hand).cast_signed();
        if done == count {
            break;
        } else if done > progress.0 {
            progress = (done, Instant::now());
        } else if progress.1.elapsed() > STALL {
            return Err(format!("the workers make no progress: {queue:?}").into());
        }
        if done * (WORKER_KILLS + 1) / count > workers.kills.cast_signed() {
            workers.replace_oldest()?;
        }
        if done * (LEADER_KILLS + 1) / count > leaders {
            kill_leader(&mut cluster).await?;
            leaders += 1;
            println!("{:4} s: {done} tasks are done", begin.elapsed().as_secs());
        }
    }
    let killed = workers.kills;
    workers.kill_all()?;
    let [counter, sum, repeated] = [counter.get().await?, sum.get().await?, repeated.get().await?];
    println!(
        "{count} tasks in {} s: the counter is {counter}, and the sum {sum}; \
         {repeated} tasks were handed out again; killed {killed} workers and {leaders} leaders",
        begin.elapsed().as_secs()
    );
    if (counter, sum) != (count, count * (count + 1) / 2) {
        return Err("a task was lost, or counted twice".into());
    }
    Ok(cluster.stop().await?)
}
