//! `atomix serve`.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use atomix::{Error, ReplicaBuilder};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::EnvFilter;

use crate::args::Serve;
use crate::exit::Result;
use crate::signals;

/// Longest time of a clean end, which needs the rest of the cluster.
const SHUTDOWN: Duration = Duration::from_secs(5);

/// Runs a server until a signal ends it, or until it can't continue. The builder has the address and the storage already.
pub(crate) async fn run(builder: ReplicaBuilder, args: Serve) -> Result {
    let _log = log();
    allow_many_files();
    let advertised = args.advertise.as_ref().unwrap_or(&args.listen);
    if advertised.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
        tracing::warn!(
            "other machines can't reach this server at {advertised}: use --advertise with its address"
        );
    }
    let builder = set(builder, args.advertise, ReplicaBuilder::advertise);
    let builder = set(builder, args.heartbeat, ReplicaBuilder::heartbeat);
    let builder = set(builder, args.election_timeout, |builder, (shortest, longest)| {
        builder.election_timeout(shortest, longest)
    });
    let builder = set(builder, args.lease, ReplicaBuilder::lease_reads);
    let builder = set(builder, args.longest_session_timeout, ReplicaBuilder::longest_session_timeout);
    let builder = set(builder, args.snapshot_log_bytes, ReplicaBuilder::snapshot_log_bytes);
    let builder = set(builder, args.segment_bytes, ReplicaBuilder::segment_bytes);
    let builder = set(builder, args.wanted, ReplicaBuilder::member_kind);
    let builder = set(builder, args.priority, ReplicaBuilder::priority);
    let replica = if args.join.is_empty() {
        builder.bootstrap(args.bootstrap.iter().map(String::as_str)).await?
    } else {
        builder.join(args.join.iter().map(String::as_str)).await?
    };
    tracing::info!(listen = %replica.address(), data = %args.data_dir.display(), "serving");
    let mut end = pin!(async {
        tokio::select! {
            signal = signals::interrupted() => signal,
            _ = signals::parent_ended(args.exit_with_stdin) => Ok(()),
        }
    });
    let result = tokio::select! {
        error = replica.failed() => Err(error),
        ended = &mut end => Ok(ended?),
    };
    match result {
        // The server has logged the cause, and reports it in its status until the process ends.
        Err(Error::DiskFailed(_)) => end.await?,
        Err(error) => {
            tracing::error!("{error}");
            return Err(error.into());
        }
        Ok(()) => {}
    }
    tracing::info!("stopping");
    Ok(tokio::time::timeout(SHUTDOWN, replica.shutdown()).await.unwrap_or_else(|_| {
        tracing::warn!("the server did not stop in {} s: it ends without a hand-over", SHUTDOWN.as_secs());
        result
    })?)
}

/// Applies a setting if the command line has it.
fn set<B, T>(builder: B, value: Option<T>, apply: impl FnOnce(B, T) -> B) -> B {
    match value {
        Some(value) => apply(builder, value),
        None => builder,
    }
}

/// Raises the limit of open files, since each client takes one. The default limit suits programs that use `select`.
fn allow_many_files() {
    let limit = getrlimit(Resource::Nofile);
    // If the system refuses, the server continues with the present limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// Sends the log to standard error until the guard is dropped. A blocked reader loses lines, and never blocks the server.
fn log() -> WorkerGuard {
    let filter = EnvFilter::try_from_env("ATOMIX_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let ansi = io::IsTerminal::is_terminal(&io::stderr());
    let (writer, guard) = tracing_appender::non_blocking(io::stderr());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).with_ansi(ansi).init();
    guard
}
