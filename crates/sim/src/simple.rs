//! A real client for tests without faults.

use atomix::{Atomix, Cluster, ClusterBuilder};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

/// Starts a server on the present runtime, and returns a client of it. Neither uses ports, files or threads.
///
/// The call pauses tokio's clock. Time then jumps to the next timer whenever all tasks wait, so a test may
/// sleep for hours. The server runs until the test ends.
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
/// On a runtime with several threads, whose clock tokio can't pause.
pub async fn atomix() -> Atomix {
    let cluster = cluster(1).await.expect("a server in memory starts");
    let atomix = cluster.client().await.expect("a client reaches a server in memory");
    tokio::spawn(async move {
        let _running = cluster;
        std::future::pending::<()>().await;
    });
    atomix
}

/// As [`atomix()`], but returns a builder for a whole cluster. Use it for several clients, for resources of
/// your own, or to stop a server.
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
/// As [`atomix()`], and outside a runtime.
#[track_caller]
pub fn cluster(servers: usize) -> ClusterBuilder {
    assert!(
        Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread,
        "virtual time needs a runtime with one thread: use plain `#[tokio::test]`, or `atomix::Cluster::dev` for real time"
    );
    // Tokio does not tell whether its clock is paused, and panics if it is paused twice.
    let before = Instant::now();
    std::thread::sleep(std::time::Duration::from_micros(10));
    if Instant::now() != before {
        tokio::time::pause();
    }
    Cluster::dev(servers)
}
