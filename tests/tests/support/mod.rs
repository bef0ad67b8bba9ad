//! Clients that a test can kill. The other fixtures are in the library of this package.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use atomix::{Atomix, Transport};
use tokio::runtime::{Builder, Runtime};

/// A client in a runtime of its own.
pub(crate) fn start<F: Future<Output = ()> + Send + 'static>(
    transport: &Arc<dyn Transport>,
    addresses: &[String],
    run: impl FnOnce(Atomix) -> F + Send + 'static,
) -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let transport = transport.clone();
    let addresses = addresses.to_vec();
    runtime.spawn(async move {
        loop {
            let builder = Atomix::builder().transport(transport.clone()).recover();
            let builder = builder.session_timeout(Duration::from_secs(1));
            // There may be no leader now.
            if let Ok(client) = builder.connect(addresses.iter().map(String::as_str)).await {
                return run(client).await;
            }
        }
    });
    runtime
}

/// Stops a client without a word, as when its machine loses power. A runtime that only ends tells the
/// cluster.
pub(crate) fn kill(client: Runtime) {
    let (stopped, stops) = mpsc::channel();
    client.spawn(async move {
        let _ = stopped.send(());
        loop {
            thread::park();
        }
    });
    let _ = stops.recv();
    client.shutdown_background();
}
