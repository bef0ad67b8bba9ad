//! Compares the task queue with BullMQ on Redis. The two systems take turns within each round.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use atomix::queue::Attempt;
use atomix::{Atomix, QueueSettings, cluster_status};
use harness::task::{Context as _, Result};
use serde::Deserialize;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::measure::rounds::{median, ratios};
use crate::measure::text::{self, cell, integer};
use crate::measure::workers::{OPERATION_TIMEOUT, for_each};
use crate::peers::cluster::Cluster;
use crate::peers::outage::ready;
use crate::peers::redis::Redis;
use crate::peers::system::System;
use crate::peers::{client, machine};

const PAYLOAD_BYTES: usize = 256;
/// Tasks and handlers of each backlog. The first is a warm-up, in which Node.js compiles BullMQ's code.
const BACKLOGS: [(usize, usize); 3] = [(10_000, 64), (20_000, 64), (3_000, 1)];
/// Tasks that go to a waiting worker, one at a time.
const STARTS: usize = 300;
/// Pause before each of them, so that the worker waits again.
const PAUSE: Duration = Duration::from_millis(10);
/// Maximum time of one round of one system.
const ROUND_TIMEOUT: Duration = Duration::from_secs(300);
const ROWS: [&str; 3] = [
    "completed tasks, 64 handlers, /s",
    "completed tasks, 1 handler, /s",
    "submission to the start in a waiting worker, p50 ms",
];
/// The files of `xtask/bullmq` that a round needs.
const BULLMQ: [(&str, &str); 3] = [
    ("package.json", include_str!("../../../bullmq/package.json")),
    ("package-lock.json", include_str!("../../../bullmq/package-lock.json")),
    ("round.js", include_str!("../../../bullmq/src/round.js")),
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Rounds, each on fresh servers
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Server binary [default: beside this program]
    #[arg(long, value_name = "PATH")]
    atomix: Option<PathBuf>,
    /// Binary of Redis
    #[arg(long, value_name = "PATH", default_value = "redis-server")]
    redis: PathBuf,
    /// Folder on a disk for the servers' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

/// The results of one round of one system.
#[derive(Deserialize)]
struct Measured {
    /// Completed tasks per second, for each of [`BACKLOGS`].
    rates: Vec<f64>,
    /// Milliseconds from each submission to its start.
    delays: Vec<f64>,
}

impl Measured {
    /// Returns the figures in the order of [`ROWS`].
    fn figures(&self) -> Vec<f64> {
        self.rates.iter().skip(1).copied().chain([median(&self.delays)]).collect()
    }
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let atomix = System::atomix(options.atomix.as_ref())?;
    let advice = "run `apt install redis-server nodejs npm`";
    let versions = [
        machine::describe()?,
        atomix.installed_version()?,
        output(Command::new(&options.redis).arg("--version")).await.context(advice)?,
        format!("Node.js {}", output(Command::new("node").arg("--version")).await.context(advice)?),
    ];
    let package = TempDir::with_prefix_in("bullmq-", &options.data)?;
    for (name, content) in BULLMQ {
        fs::write(package.path().join(name), content)?;
    }
    let install = ["ci", "--omit=dev", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund"];
    output(Command::new("npm").args(install).current_dir(&package)).await?;

    let mut rows = ROWS.map(|_| [Vec::new(), Vec::new()]);
    for number in 1..=options.rounds {
        let ours = timeout(ROUND_TIMEOUT, atomix_round(&atomix, &options.data)).await.context("Atomix")??;
        let theirs =
            timeout(ROUND_TIMEOUT, bullmq_round(package.path(), options)).await.context("BullMQ")??;
        eprintln!("round {number}: Atomix {:.2?}, BullMQ {:.2?}", ours.figures(), theirs.figures());
        for (column, measured) in [ours, theirs].iter().enumerate() {
            rows.iter_mut().zip(measured.figures()).for_each(|(row, figure)| row[column].push(figure));
        }
    }
    let head = ["row", "Atomix", "BullMQ", "Atomix ÷ BullMQ"].map(String::from);
    let row = |(name, [ours, theirs]): (&str, [Vec<f64>; 2])| {
        vec![name.into(), cell(&ours), cell(&theirs), cell(&ratios(&ours, &theirs))]
    };
    println!("\n{}", text::table(&head, &Vec::from_iter(ROWS.into_iter().zip(rows).map(row))));
    println!("- {}", versions.join("\n- "));
    println!("- Median (minimum–maximum) of {} rounds; tasks of {PAYLOAD_BYTES} bytes", options.rounds);
    println!(
        "- Atomix syncs three copies and has a client in Rust. Redis syncs one, and BullMQ runs in Node.js"
    );
    Ok(())
}

/// Runs a program, and returns what it has printed. Its errors go to the terminal.
pub(super) async fn output(command: &mut Command) -> Result<String> {
    let program = command.as_std().get_program().display().to_string();
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let output = child.context(format!("`{program}` can't start"))?.wait_with_output().await?;
    ensure!(output.status.success(), "`{program}` has failed: {}", output.status);
    Ok(String::from_utf8(output.stdout)?.trim().into())
}

fn payload() -> String {
    "x".repeat(PAYLOAD_BYTES)
}

async fn bullmq_round(package: &Path, options: &Options) -> Result<Measured> {
    let mut redis = Redis::start(&options.redis, &options.data).await?;
    let plan = serde_json::json!({
        "port": redis.port, "payload": payload(), "backlogs": BACKLOGS, "starts": STARTS, "pause_ms": PAUSE.as_millis(),
    });
    let printed = output(Command::new("node").arg(package.join("round.js")).arg(plan.to_string())).await?;
    redis.process.kill().await?;
    Ok(serde_json::from_str(&printed)?)
}

async fn atomix_round(system: &System, data: &Path) -> Result<Measured> {
    let mut cluster = Cluster::start(system, 3, data)?;
    let leader = ready::<client::atomix::Atomix>(&mut cluster).await?;
    let sessions = Sessions {
        leader: cluster.addresses().swap_remove(leader),
        producer: Atomix::connect(cluster.addresses()).await?,
        worker: Atomix::connect(cluster.addresses()).await?,
    };
    let mut rates = Vec::new();
    for (number, (tasks, handlers)) in BACKLOGS.into_iter().enumerate() {
        rates.push(sessions.drain(&format!("/backlog-{number}"), tasks, handlers).await?);
    }
    let delays = sessions.starts().await?;
    sessions.producer.close().await?;
    sessions.worker.close().await?;
    cluster.check()?;
    Ok(Measured { rates, delays })
}

/// As in BullMQ, the producer and the worker have separate connections.
struct Sessions {
    leader: String,
    producer: Atomix,
    worker: Atomix,
}

impl Sessions {
    /// Fills a queue, and returns the tasks per second that one worker then completes.
    async fn drain(&self, path: &str, tasks: usize, handlers: usize) -> Result<f64> {
        let queue = self.producer.task_queue::<String>(path, QueueSettings::default()).await?;
        let filled = queue.clone();
        let submit = move |_| {
            let submitted = filled.submit(&payload());
            async move { Ok(submitted.await?) }
        };
        for_each(0..tasks, 256, submit).await?;

        let worker = self.worker.task_queue::<String>(path, QueueSettings::default()).await?.worker();
        let (handled, mut count) = watch::channel(0);
        let handler = move |task: String, _: Attempt| async move {
            assert_eq!(task.len(), PAYLOAD_BYTES);
            handled.send_if_modified(|count| {
                *count += 1;
                *count == tasks
            });
            Ok(())
        };
        let syncs =
            async || Ok::<_, atomix::Error>(cluster_status(self.leader.as_str()).await?.counters.syncs);
        let before = syncs().await?;
        let begin = Instant::now();
        // The worker returns after the servers have confirmed its last completion.
        let stop = async { count.changed().await.is_ok() };
        worker.concurrency(handlers).run_spawned_until(stop, handler).await?;
        let seconds = begin.elapsed().as_secs_f64();
        let per_task = (syncs().await? - before) as f64 / tasks as f64;
        eprintln!("handlers: {handlers}, the leader's syncs per task: {per_task:.3}");
        let counts = queue.counts().await?;
        ensure!(counts == Default::default(), "of {} tasks, some are left: {counts:?}", integer(tasks));
        Ok(tasks as f64 / seconds)
    }

    /// Returns the milliseconds from each submission to the start of its handler, in a worker that waits.
    async fn starts(&self) -> Result<Vec<f64>> {
        let queue = self.producer.task_queue::<String>("/starts", QueueSettings::default()).await?;
        let worker = self.worker.task_queue::<String>("/starts", QueueSettings::default()).await?.worker();
        let (started, mut starts) = mpsc::unbounded_channel();
        let handler = move |_: String, _: Attempt| async move { Ok(started.send(Instant::now())?) };
        let (stop, stopped) = oneshot::channel::<()>();
        let worker = tokio::spawn(worker.run_spawned_until(stopped, handler));
        let mut delays = Vec::new();
        while delays.len() < STARTS {
            sleep(PAUSE).await;
            let begin = Instant::now();
            queue.submit(&payload()).await?;
            let start = timeout(OPERATION_TIMEOUT, starts.recv()).await?.ok_or("the worker has ended")?;
            delays.push((start - begin).as_secs_f64() * 1e3);
        }
        drop(stop);
        worker.await??;
        Ok(delays)
    }
}
