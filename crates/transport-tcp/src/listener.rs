//! The TCP listener, which keeps accepting connections after an error.

use std::io;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use atomix_transport::{Connection, Listener, TransportError};
use tokio::net::TcpListener;
use tracing::{debug, warn};

use crate::loopback::is_loopback;
use crate::transport::{TcpOptions, connection};

/// How long to wait after an error such as running out of file descriptors or memory. Without the pause, the
/// listener would retry in a busy loop.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(50);
/// The minimum time between two warnings about failing to accept connections.
const WARNING_PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct TcpFrameListener {
    pub(crate) socket: TcpListener,
    pub(crate) address: String,
    pub(crate) options: TcpOptions,
    /// The time when the listener last warned that it can't accept connections.
    pub(crate) warned: Option<Instant>,
}

#[async_trait]
impl Listener for TcpFrameListener {
    async fn accept(&mut self) -> Result<Connection, TransportError> {
        loop {
            match self.socket.accept().await {
                Ok((stream, remote)) => match connection(stream, remote.to_string(), &self.options) {
                    Ok(connection) => return Ok(connection),
                    Err(error) => debug!(%remote, %error, "connection failed while it was being accepted"),
                },
                Err(error) if concerns_one_connection(&error) => {
                    debug!(%error, "connection failed before it was accepted");
                }
                Err(error) => {
                    if self.warned.is_none_or(|at| at.elapsed() >= WARNING_PAUSE) {
                        self.warned = Some(Instant::now());
                        warn!(address = %self.address, %error, "can't accept connections; retrying. If \
                             this continues, raise the open file limit");
                    }
                    tokio::time::sleep(EXHAUSTED_PAUSE).await;
                }
            }
        }
    }

    fn address(&self) -> String {
        self.address.clone()
    }

    fn is_exposed(&self) -> Option<bool> {
        Some(!self.socket.local_addr().is_ok_and(is_loopback))
    }
}

fn concerns_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted, TimedOut};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted | TimedOut)
}

#[cfg(test)]
mod tests {
    use atomix_transport::Transport;

    use super::*;
    use crate::TcpTransport;

    #[tokio::test]
    async fn only_loopback_is_not_exposed() {
        for address in ["127.0.0.1:1", "127.8.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert!(is_loopback(address.parse().unwrap()), "{address}");
        }
        for address in ["0.0.0.0:1", "192.0.2.1:1", "[::]:1", "[::ffff:192.0.2.1]:1"] {
            assert!(!is_loopback(address.parse().unwrap()), "{address}");
        }
        assert_eq!(TcpTransport::default().listen("127.0.0.1:0").await.unwrap().is_exposed(), Some(false));
    }
}
