//! A child process that runs some or all of the clients in a crowd.
//!
//! The process reads one [`Order`] per line from standard input. It responds to every order except `Elected`
//! by printing a line with a [`Report`].

use std::time::Duration;

use harness::task::{Context as _, Result};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::{in_time, now};
use crate::measure::workers::for_each;
use crate::peers::client::{self, Holder, Operator};
use crate::peers::system::Kind;

#[derive(clap::Args)]
pub(crate) struct Options {
    system: Kind,
    /// Number of the first client
    first: usize,
    clients: usize,
    /// Clients that start at the same time
    outstanding: usize,
    #[arg(required = true)]
    members: Vec<String>,
    /// Session timeout in seconds
    #[arg(long)]
    timeout: Option<u64>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Order {
    /// Only report.
    Look,
    /// Each client writes its key.
    Write,
    /// Another member leads now. This order has no report.
    Elected,
    /// Each client waits for the event of its write.
    Confirm,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// For each client that has carried the order out or has failed, when that was.
    pub(super) ends: Vec<Duration>,
    /// Why clients have failed.
    pub(super) problems: Vec<String>,
    /// Clients that can no longer rely on their lock.
    pub(super) lapsed: usize,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    match options.system {
        Kind::Atomix | Kind::Threads => serve::<client::atomix::Atomix>(options).await,
        Kind::Secure => serve::<client::atomix::Atomix<true>>(options).await,
        #[cfg(feature = "others")]
        Kind::Etcd => serve::<client::etcd::Etcd>(options).await,
        #[cfg(feature = "others")]
        Kind::SecureEtcd => serve::<client::etcd::Etcd<true>>(options).await,
        _ => Err("this system has no crowd".into()),
    }
}

async fn serve<C: Operator>(options: &Options) -> Result<()> {
    let members = options.members.clone();
    let timeout = options.timeout.map(Duration::from_secs);
    let join = move |number: usize| {
        let mut members = members.clone();
        let first = number % members.len();
        members.rotate_left(first);
        async move {
            let holder = C::Holder::join(members, format!("holder-{number}"), timeout).await;
            holder.context(format!("client {number} can't start"))
        }
    };
    let mut holders =
        for_each(options.first..options.first + options.clients, options.outstanding, join).await?;

    let (elected, election) = watch::channel(false);
    let (orders, mut queued) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut lines = BufReader::new(stdin()).lines();
        while let Ok(Some(line)) = lines.next_line().await
            && let Ok(order) = serde_json::from_str(&line)
        {
            elected.send_replace(matches!(order, Order::Elected));
            let _ = orders.send(order);
        }
    });
    while let Some(order) = queued.recv().await {
        let mut report = Report::default();
        let mut tasks = JoinSet::new();
        match order {
            Order::Elected => continue,
            Order::Look => {}
            Order::Write | Order::Confirm => tasks.extend(holders.drain(..).map(|mut holder| {
                let election = election.clone();
                async move {
                    let done = match order {
                        Order::Write => in_time(holder.write(election)).await,
                        _ => in_time(holder.confirm()).await,
                    };
                    (done, now(), holder)
                }
            })),
        }
        for (done, end, holder) in tasks.join_all().await {
            report.ends.push(end);
            match done {
                Ok(()) => holders.push(holder),
                Err(problem) => report.problems.push(problem.to_string()),
            }
        }
        report.lapsed = holders.iter_mut().map(Holder::has_lost).filter(|has_lost| *has_lost).count();
        println!("{}", serde_json::to_string(&report)?);
    }
    Ok(())
}
