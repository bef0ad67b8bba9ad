//! Shortcuts that provide a real client or cluster in virtual time, without a full simulation.

use atomix::{Atomix, Cluster, ClusterBuilder};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

/// Starts an in-memory server on the current runtime and returns a client that is connected to it.
///
/// Use this function for tests that need a real client but no faults. Neither the server nor the client uses
/// ports, files or threads. The server runs until the test ends.
///
/// This function pauses tokio's clock. Whenever all tasks are waiting, the clock jumps ahead to the next
/// timer, so a test can sleep for hours without taking hours to run.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), atomix::Error> {
/// let atomix = atomix_sim::atomix().await;
/// let ages = atomix.map::<String, u32>("/ages").await?;
/// ages.put(&"ada".to_owned(), &36).await?;
/// assert_eq!(ages.len().await?, 1);
/// # Ok(()) }
/// ```
///
/// # Panics
/// Panics on a multi-threaded runtime, because tokio can't pause that runtime's clock.
pub async fn atomix() -> Atomix {
    let cluster = cluster(1).await.expect("the in-memory server should start");
    let atomix =
        cluster.client().await.expect("the client should be able to connect to the in-memory server");
    tokio::spawn(async move {
        let _running = cluster;
        std::future::pending::<()>().await;
    });
    atomix
}

/// Pauses tokio's clock and returns a builder for an in-memory cluster with the given number of servers.
///
/// Use this function instead of [`atomix()`] if your test needs several clients, uses custom resources or
/// stops a server.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), atomix::Error> {
/// let mut cluster = atomix_sim::cluster(3).await?;
/// let count = cluster.client().await?.long("/count").await?;
/// cluster.isolate(cluster.leader().await?)?;
/// assert_eq!(count.increment_and_get().await?, 1);
/// # Ok(()) }
/// ```
///
/// # Panics
/// Panics if called outside a tokio runtime, or on a multi-threaded runtime, whose clock tokio can't pause.
#[track_caller]
pub fn cluster(servers: usize) -> ClusterBuilder {
    assert!(
        Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread,
        "virtual time needs a single-threaded runtime; use plain `#[tokio::test]`, or use \
         `atomix::Cluster::dev` to run in real time"
    );
    // Tokio has no way to query whether its clock is paused, and panics if it is paused twice. Check whether
    // the clock advances in real time instead.
    let before = Instant::now();
    std::thread::sleep(std::time::Duration::from_micros(10));
    if Instant::now() != before {
        tokio::time::pause();
    }
    Cluster::dev(servers)
}
