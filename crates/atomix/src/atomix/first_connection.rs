//! Opening a client's first session.
//!
//! An ordinary client gives up after its connect timeout. A replica's client keeps trying for as long as the
//! embedded server isn't ready. Otherwise, the application might exit because the cluster isn't up yet, and
//! take down a server that the cluster needs.

use std::sync::atomic::Ordering;
use std::time::Duration;

use atomix_client::{Client, OwnServer};
use atomix_protocol::status::Status;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{Atomix, Inner};
use crate::{Error, NotDone, join};

/// The interval between checks of the server's status, and between connection attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a client tries to open its first session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstConnection {
    /// The client tries until the connect timeout expires.
    Timed,
    /// The client tries for at least the connect timeout, and keeps trying while the replica's server is
    /// running but not ready.
    WaitsForServer,
}

impl Atomix {
    /// Returns the underlying client, connecting it first if necessary.
    pub(crate) async fn client(&self) -> Result<&Client, Error> {
        let Inner { options, client, first_connection, .. } = &*self.inner;
        if let Some(client) = client.get() {
            return Ok(client);
        }
        match &options.own_server {
            Some(server) if *first_connection == FirstConnection::WaitsForServer => {
                // Box this rarely used future so that it doesn't enlarge the future of every call.
                Box::pin(self.connect_with(server)).await
            }
            _ => self.connect_once().await,
        }
    }

    /// Keeps trying to connect until the client opens a session, is rejected or is closed. Also gives up if
    /// `end_of_wait` decides that the client has waited long enough for the embedded server.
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
                    warn!(
                        server = %(server.read_status)().address,
                        "the replica's client hasn't opened a session yet: {reason}"
                    );
                }
                last_reason = Some(reason);
                sleep(POLL_INTERVAL).await;
            }
        };
        // Concurrent calls take turns attempting to connect. Each call therefore monitors the server's status
        // independently, so that it can give up while it is still waiting for its turn.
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
                // While it connects, the client spawns its background tasks on the current runtime. Inside a
                // blocking `join` call, enter the runtime that is dedicated to those tasks.
                let _entered = runtime.map(tokio::runtime::Handle::enter);
                connecting.as_mut().poll(cx)
            })
        };
        Ok(client.get_or_try_init(connect).await?)
    }
}

/// Waits until a replica's client should stop trying to open its first session, and returns the embedded
/// server's latest status.
///
/// The client gives up once the server has been ready for `timeout`. If the server has stopped or the
/// application is stopping, `timeout` counts from the start of this call instead. The client doesn't give up
/// immediately in that case, because other members may still be able to serve it.
async fn end_of_wait(server: &OwnServer, timeout: Duration) -> Status {
    let begun = Instant::now();
    let mut last_unready = begun;
    loop {
        sleep(POLL_INTERVAL).await;
        let status = (server.read_status)();
        if !status.is_ready() {
            last_unready = Instant::now();
        }
        let is_ending = has_ended(&status) || server.is_stopping.load(Ordering::Relaxed);
        let since = if is_ending { begun } else { last_unready };
        // Wait slightly longer than `timeout`, so that a connection attempt can first fail with its own, more
        // specific error, such as a denial.
        if since.elapsed() >= timeout + POLL_INTERVAL {
            return status;
        }
    }
}

fn has_ended(status: &Status) -> bool {
    matches!(status.role.as_str(), "stopped" | "failed" | "removed")
}
