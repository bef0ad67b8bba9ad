//! The first connection of a client. That of a replica waits for the replica's server, because a program that
//! exits for lack of a cluster takes away a server that the cluster needs.

use std::sync::atomic::Ordering;
use std::time::Duration;

use atomix_client::{Client, OwnServer};
use atomix_protocol::status::Status;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{Atomix, Inner};
use crate::{Error, NotDone, join};

/// Pause between two looks at the server's status, and between two attempts to connect.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a client tries to open its first session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstConnection {
    /// For the connect timeout.
    Timed,
    /// Also for as long as the replica's server runs without being ready.
    WaitsForServer,
}

impl Atomix {
    /// Returns the client, and connects it first if necessary.
    pub(crate) async fn client(&self) -> Result<&Client, Error> {
        let Inner { options, client, first_connection, .. } = &*self.inner;
        if let Some(client) = client.get() {
            return Ok(client);
        }
        match &options.own_server {
            Some(server) if *first_connection == FirstConnection::WaitsForServer => {
                // Without the box, the future of each later call would be larger.
                Box::pin(self.connect_with(server)).await
            }
            _ => self.connect_once().await,
        }
    }

    async fn connect_with(&self, server: &OwnServer) -> Result<&Client, Error> {
        let options = &self.inner.options;
        let mut last_reason = None;
        let attempts = async {
            loop {
                let reason = match self.connect_once().await {
                    Err(Error::Unreachable { reason, .. }) => reason,
                    decided => return decided,
                };
                if last_reason.as_ref() != Some(&reason) {
                    warn!(server = %(server.read_status)().address, "the replica's client has no session yet: {reason}");
                }
                last_reason = Some(reason);
                sleep(POLL_INTERVAL).await;
            }
        };
        // Concurrent calls take turns at connecting, so each call watches the server by itself.
        let status = tokio::select! {
            biased;
            () = self.inner.closing.notified() => return Err(NotDone::SessionEnded.into()),
            decided = attempts => return decided,
            status = end_of_wait(server, options.connect_timeout) => status,
        };
        let reason = if has_ended(&status) {
            format!("this replica's server has stopped: {}", status.notice)
        } else {
            last_reason.unwrap_or_else(|| "the cluster has not opened a session".into())
        };
        let tried = options.with_present_members().servers.iter().map(ToString::to_string).collect();
        Err(Error::Unreachable { tried, reason })
    }

    async fn connect_once(&self) -> Result<&Client, Error> {
        let Inner { options, transport, client, states, .. } = &*self.inner;
        let connect = || {
            let mut options = options.clone();
            let runtime = join::client_runtime();
            options.flush_on_drop = runtime.is_some();
            let mut connecting =
                Box::pin(Client::connect_reporting(options, transport.clone(), states.clone()));
            std::future::poll_fn(move |cx| {
                // A client spawns its tasks on the runtime in which it connects.
                let _entered = runtime.map(tokio::runtime::Handle::enter);
                connecting.as_mut().poll(cx)
            })
        };
        Ok(client.get_or_try_init(connect).await?)
    }
}

/// Waits until the server has been ready for `timeout`, or has ended, or the program stops. Returns the server's
/// status. The wait is always longer than `timeout`, because the other members may still serve the client.
async fn end_of_wait(server: &OwnServer, timeout: Duration) -> Status {
    let begun = Instant::now();
    let mut last_unready = begun;
    loop {
        sleep(POLL_INTERVAL).await;
        let status = (server.read_status)();
        if !status.is_ready() {
            last_unready = Instant::now();
        }
        let has_ended_permanently = has_ended(&status) || server.is_stopping.load(Ordering::Relaxed);
        let since = if has_ended_permanently { begun } else { last_unready };
        // The margin lets an attempt report its own failure first, which may be a denial.
        if since.elapsed() >= timeout + POLL_INTERVAL {
            return status;
        }
    }
}

fn has_ended(status: &Status) -> bool {
    matches!(status.role.as_str(), "stopped" | "failed" | "removed")
}
