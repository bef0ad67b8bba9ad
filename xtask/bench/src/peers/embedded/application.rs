//! The application that the `embedded` benchmark measures. Each instance is a child process.
//!
//! An instance reads one [`Order`] per line from its standard input, and responds with one line of JSON.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use atomix::Replica;
use harness::task::{Context as _, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines, stdin};
use tokio::process::{ChildStdin, ChildStdout};
use tokio::time::timeout;

use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::client::atomix::Atomix;
use crate::peers::load::{ClosedLoop, KEYS, VALUE_BYTES};

const WARM_UP: Duration = Duration::from_secs(1);

/// How an instance uses Atomix.
#[derive(clap::Subcommand)]
pub(crate) enum Setup {
    /// Embed a server, and use its client
    Server { address: String, data: PathBuf, seeds: String },
    /// Connect to a server in another process
    Client { server: String },
    /// Don't start any part of Atomix
    Bare,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Operation {
    Write,
    Read,
}

/// Operations that an instance repeats in a closed loop.
#[derive(Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) operation: Operation,
    pub(super) outstanding: usize,
    pub(super) length: Duration,
    /// The IDs of the processes that embed the servers.
    pub(super) servers: Vec<u32>,
}

#[derive(Serialize, Deserialize)]
enum Order {
    /// Respond with `null`, which shows that the instance has started.
    Ping,
    /// Run a load, and respond with a [`Report`].
    Run(Load),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) rate: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) details: String,
}

/// Runs an instance in this process until its standard input closes.
pub(crate) async fn run(setup: Setup) -> Result<()> {
    let (_replica, client) = match setup {
        Setup::Server { address, data, seeds } => {
            let replica = Replica::builder(address.as_str()).data_dir(data).start(seeds.as_str()).await?;
            replica.ready().await?;
            let client = replica.atomix();
            (Some(replica), Some(client))
        }
        Setup::Client { server } => (None, Some(atomix::Atomix::connect([server]).await?)),
        Setup::Bare => (None, None),
    };
    let client = match client {
        Some(client) => Some(Arc::new(<Atomix>::using(client).await?)),
        None => None,
    };
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let report = match serde_json::from_str(&line)? {
            Order::Ping => None,
            Order::Run(load) => {
                Some(measure(client.clone().ok_or("this instance has no client")?, load).await?)
            }
        };
        println!("{}", serde_json::to_string(&report)?);
    }
    Ok(())
}

async fn measure(client: Arc<Atomix>, load: Load) -> Result<Report> {
    let Load { operation, outstanding, length, servers } = load;
    let load = ClosedLoop { workers: outstanding, warm_up: WARM_UP.min(length), length, servers };
    let measured = match operation {
        Operation::Write => load.writes(&[client], KEYS, VALUE_BYTES).await?,
        Operation::Read => load.reads(&[client]).await?,
    };
    Ok(Report {
        rate: measured.figures.rate(),
        p50_ms: measured.figures.milliseconds(0.5),
        p99_ms: measured.figures.milliseconds(0.99),
        details: measured.to_string(),
    })
}

/// The benchmark's handle to an instance. Dropping the handle kills the instance.
pub(super) struct Instance {
    process: Child,
    orders: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

impl Instance {
    /// Starts an instance without waiting for it. `setup` is the command line of a [`Setup`].
    pub(super) fn spawn(setup: &[&str]) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("application").args(setup).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn()?;
        let orders = ChildStdin::from_std(process.stdin.take().ok_or("the instance has no input")?)?;
        let output = ChildStdout::from_std(process.stdout.take().ok_or("the instance has no output")?)?;
        Ok(Instance { process, orders, responses: BufReader::new(output).lines() })
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Waits until the instance's server is ready and its client has a session, if it has those.
    pub(super) async fn started(&mut self) -> Result<()> {
        self.ask(&Order::Ping, OPERATION_TIMEOUT).await
    }

    pub(super) async fn run(&mut self, load: Load) -> Result<Report> {
        let limit = WARM_UP + load.length + OPERATION_TIMEOUT;
        self.ask(&Order::Run(load), limit).await
    }

    async fn ask<T: DeserializeOwned>(&mut self, order: &Order, limit: Duration) -> Result<T> {
        self.orders.write_all(format!("{}\n", serde_json::to_string(order)?).as_bytes()).await?;
        let line = timeout(limit, self.responses.next_line()).await.context("an instance didn't respond")?;
        Ok(serde_json::from_str(&line?.ok_or("an instance exited")?)?)
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
