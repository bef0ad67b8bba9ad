//! Checks a server's separate certificate files regularly, and reports their state in metrics and to the
//! doctor.
//!
//! Each handshake also reloads the files, but a server may go a long time without one.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use atomix::tls::{Https, HttpsFiles};
use metrics::{describe_gauge, gauge};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

const EXPIRY: &str = "atomix_http_certificate_expiry_timestamp_seconds";
const REJECTED: &str = "atomix_http_certificate_rejected";
const INTERVAL: Duration = Duration::from_secs(5);

/// The arguments of [`Server::report_certificate`](super::Server::report_certificate).
#[derive(Clone)]
pub(super) struct Reporter {
    pub(super) names: [&'static str; 2],
    pub(super) set_gauge: Arc<dyn Fn(&'static str, u64) + Send + Sync>,
}

impl fmt::Debug for Reporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reporter").field("names", &self.names).finish_non_exhaustive()
    }
}

/// Runs until the sender of `reporters` is dropped. Returns immediately if `https` has no separate files.
pub(super) async fn follow(https: Https, listener: String, mut reporters: watch::Receiver<Option<Reporter>>) {
    loop {
        let https = https.clone();
        let checked = spawn_blocking(move || https.check_files()).await;
        let Ok(Some(HttpsFiles { expires_at, is_rejected })) = checked else { return };
        let expiry = expires_at.map(|end| end.duration_since(UNIX_EPOCH).unwrap_or_default());
        if let Some(expiry) = expiry {
            describe_gauge!(EXPIRY, "Expiration time of --http-cert or --etcd-cert, in Unix seconds.");
            gauge!(EXPIRY, "listener" => listener.clone()).set(expiry);
        }
        describe_gauge!(REJECTED, "1 if the listener can't use its changed certificate files.");
        gauge!(REJECTED, "listener" => listener.clone()).set(u8::from(is_rejected));
        let reporter = reporters.borrow_and_update().clone();
        if let Some(Reporter { names: [expiry_name, rejected_name], set_gauge }) = reporter {
            if let Some(expiry) = expiry {
                set_gauge(expiry_name, expiry.as_secs());
            }
            set_gauge(rejected_name, is_rejected.into());
        }
        if let Ok(Err(_)) = timeout(INTERVAL, reporters.changed()).await {
            return;
        }
    }
}
