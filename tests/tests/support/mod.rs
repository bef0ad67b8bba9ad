//! Clients that a test can kill. The other fixtures are in the library of this package.

use std::sync::Arc;
use std::time::Duration;

use atomix::{Atomix, Cluster};
use atomix_tests::Cable;
use tokio::task::JoinHandle;

/// Time of a frame between a client and a server. Kills hit requests that are in progress.
const LATENCY: Duration = Duration::from_millis(20);

/// A program with a client.
pub(crate) struct Program {
    cable: Cable,
    task: JoinHandle<()>,
}

impl Program {
    /// Starts a program. Its own tasks must end with the future of `run`.
    pub(crate) fn start<F: Future<Output = ()> + Send + 'static>(
        cluster: &Cluster,
        run: impl FnOnce(Atomix) -> F + Send + 'static,
    ) -> Self {
        let cable = Cable::new(cluster.transport()).with_latency(LATENCY);
        let transport = Arc::new(cable.clone());
        let host = cluster.host();
        let addresses = cluster.addresses();
        let task = tokio::spawn(async move {
            loop {
                let builder = Atomix::builder().transport(transport.clone()).host(host.clone()).recover();
                // There may be no leader now.
                if let Ok(client) = builder.session_timeout(Duration::from_secs(1)).connect(&addresses).await
                {
                    return run(client).await;
                }
            }
        });
        Program { cable, task }
    }

    /// Stops the program without a word to the cluster, as when its machine loses power. Fails if the program
    /// has panicked.
    pub(crate) async fn kill(mut self) {
        self.cable.cut();
        self.task.abort();
        if let Err(error) = (&mut self.task).await {
            assert!(error.is_cancelled(), "{error}");
        }
    }
}
