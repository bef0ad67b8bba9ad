//! Connects and listens over TCP.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use atomix_transport::{Connection, Listener, Transport, TransportError};
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream, lookup_host};

use crate::address::addresses;
use crate::listener::TcpFrameListener;
use crate::loopback::warn_of_loopback_name;
use crate::names::Names;
use crate::receiver::TcpReceiver;
use crate::sender::TcpSender;

/// The maximum number of connections that can wait to be accepted. The operating system may impose a lower
/// limit.
const BACKLOG: i32 = 4_096;

/// Settings for a [`TcpTransport`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TcpOptions {
    /// The maximum size in bytes of a frame that is sent or received. The default is 4 MiB.
    pub frame_bytes: usize,
    /// How long a connection can be idle before the operating system starts sending TCP keep-alive probes.
    /// The default is 15 seconds, and `None` disables the probes.
    ///
    /// The system sends three probes over another period of the same length, and closes the connection if
    /// none of them is answered.
    pub keepalive: Option<Duration>,
}

impl Default for TcpOptions {
    fn default() -> Self {
        TcpOptions { frame_bytes: 4 << 20, keepalive: Some(Duration::from_secs(15)) }
    }
}

/// A transport that sends frames over TCP.
///
/// Addresses have the form `host:port`. If you listen on port 0, the operating system chooses a free port.
///
/// A host name can resolve to several servers. Successive connections to such a name rotate through its
/// addresses, so a caller that reconnects reaches a different server. If an address rejects the connection or
/// doesn't respond within 100 ms, the transport also tries the next address.
///
/// ```
/// use atomix_transport::Transport;
/// use atomix_transport_tcp::TcpTransport;
///
/// # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
/// let tcp = TcpTransport::default();
/// let mut listener = tcp.listen("127.0.0.1:0").await?;
/// let mut near = tcp.connect(&listener.address()).await?;
/// let mut far = listener.accept().await?;
///
/// near.sender.send(&mut vec!["hello".into()]).await?;
/// let mut frames = Vec::new();
/// far.receiver.receive(&mut frames).await?;
/// assert_eq!(frames, ["hello"]);
/// # Ok::<(), atomix_transport::TransportError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct TcpTransport {
    options: TcpOptions,
    names: Arc<Names>,
}

impl TcpTransport {
    /// Creates a TCP transport with the given options.
    #[must_use]
    pub fn new(options: TcpOptions) -> Self {
        TcpTransport { options, names: Arc::default() }
    }
}

#[async_trait]
impl Transport for TcpTransport {
    fn frame_bytes(&self) -> usize {
        self.options.frame_bytes
    }

    fn suits_any_runtime(&self) -> bool {
        true
    }

    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let unreachable = |reason: String| TransportError::Unreachable { address: address.into(), reason };
        let stream = match address.parse::<SocketAddr>() {
            Ok(address) => TcpStream::connect(address).await,
            Err(_) => self.names.connect(address, look_up, TcpStream::connect).await,
        };
        let stream = stream.map_err(|error| unreachable(error.to_string()))?;
        // When nothing is listening on a local port, the operating system may choose that same port as the
        // source port. The socket is then connected to itself.
        if matches!((stream.local_addr(), stream.peer_addr()), (Ok(local), Ok(peer)) if local == peer) {
            return Err(unreachable("no server listens there".into()));
        }
        connection(stream, address.into(), &self.options).map_err(|error| unreachable(error.to_string()))
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        let cannot = |error: io::Error| TransportError::CannotListen {
            address: address.into(),
            reason: why_not_listening(&error),
        };
        // On Unix, tokio sets `SO_REUSEADDR`, so binding succeeds even while old connections on this address
        // are still closing.
        let socket = TcpListener::bind(address).await.map_err(cannot)?;
        // Enlarge the accept queue, because all clients connect at the same time when a leader fails. A
        // client that finds the queue full has to wait a second for TCP to retry.
        rustix::net::listen(&socket, BACKLOG).map_err(|error| cannot(error.into()))?;
        let bound = socket.local_addr().map_err(cannot)?;
        warn_of_loopback_name(address, bound);
        let address = match address.rsplit_once(':') {
            Some((host, "0")) => format!("{host}:{}", bound.port()),
            _ => address.into(),
        };
        Ok(Box::new(TcpFrameListener { socket, address, options: self.options.clone(), warned: None }))
    }

    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        if address.parse::<SocketAddr>().is_ok() {
            return Ok(vec![address.into()]);
        }
        match self.names.find(address, look_up).await {
            Ok(found) => Ok(found.iter().map(ToString::to_string).collect()),
            Err(error) => {
                Err(TransportError::Unreachable { address: address.into(), reason: error.to_string() })
            }
        }
    }

    async fn is_shared(&self, address: &str) -> bool {
        if address.parse::<SocketAddr>().is_ok() {
            return false;
        }
        let found = BTreeSet::from_iter(self.names.find(address, look_up).await.unwrap_or_default());
        // Count each address family separately, because a single server often has both an IPv4 and an IPv6
        // address, as `localhost` does.
        let ipv4 = found.iter().filter(|address| address.is_ipv4()).count();
        ipv4 > 1 || found.len() - ipv4 > 1
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        addresses(written)
    }
}

async fn look_up(address: String) -> io::Result<Vec<SocketAddr>> {
    Ok(lookup_host(address).await?.collect())
}

pub(crate) fn connection(stream: TcpStream, remote: String, options: &TcpOptions) -> io::Result<Connection> {
    // Disable Nagle's algorithm. Frames are already batched, so waiting for more data would only add latency.
    stream.set_nodelay(true)?;
    if let Some(keepalive) = options.keepalive {
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, keepalive.max(Duration::from_secs(1)))?;
        sockopt::set_tcp_keepintvl(&stream, (keepalive / 3).max(Duration::from_secs(1)))?;
        sockopt::set_tcp_keepcnt(&stream, 3)?;
    }
    // A payload's size must fit in the header's 32-bit length field.
    let limit = options.frame_bytes.min(u32::MAX as usize);
    let (receiver, sender) = stream.into_split();
    Ok(Connection {
        peer: None,
        remote,
        sender: Box::new(TcpSender { socket: sender, limit }),
        receiver: Box::new(TcpReceiver::new(receiver, limit)),
    })
}

/// Returns the message of an error from listening, followed by its usual cause.
fn why_not_listening(error: &io::Error) -> String {
    let cause = match error.kind() {
        io::ErrorKind::PermissionDenied => "ports below 1024 require root or CAP_NET_BIND_SERVICE",
        io::ErrorKind::AddrNotAvailable => "that address doesn't belong to this machine",
        io::ErrorKind::AddrInUse => "another process may be using that address",
        _ => return error.to_string(),
    };
    format!("{error}; {cause}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_failure_to_listen_names_its_usual_cause() {
        use rustix::io::Errno;
        for (code, cause) in [
            (Errno::ACCESS, "below 1024"),
            (Errno::ADDRNOTAVAIL, "this machine"),
            (Errno::ADDRINUSE, "another process"),
        ] {
            let said = super::why_not_listening(&code.into());
            assert!(said.contains("os error") && said.contains(cause), "{said}");
        }
    }
}
