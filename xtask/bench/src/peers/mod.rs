//! Benchmarks that compare Atomix with other systems, and with the minimal baseline in `floor`.

mod client;
mod cluster;
pub(crate) mod comparison;
pub(crate) mod crowd;
pub(crate) mod embedded;
pub(crate) mod floor;
pub(crate) mod http;
pub(crate) mod journal;
mod large;
mod load;
mod machine;
mod nats;
mod outage;
mod python;
pub(crate) mod rate_limiter;
mod redis;
mod security;
pub(crate) mod slow;
mod system;
pub(crate) mod tasks;
#[cfg(feature = "others")]
pub(crate) mod width;

use harness::task::Result;
use tokio::signal::unix::{SignalKind, signal};

/// Runs a benchmark on two threads. A signal drops the benchmark, which kills its servers.
pub(crate) fn drive(benchmark: impl Future<Output = Result<()>>) -> Result<()> {
    crate::measure::machine::allow_connections()?;
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            result = benchmark => result,
            _ = interrupt.recv() => Err("interrupted".into()),
            _ = terminate.recv() => Err("terminated".into()),
        }
    })
}
