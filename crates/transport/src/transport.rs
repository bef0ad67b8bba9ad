//! The transport traits.

use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::watch;

use crate::{Allowance, TransportError};

/// Connects and listens. All tasks of a process share one instance.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Connects to `address`. To limit the wait, drop the future.
    ///
    /// # Errors
    /// If no server answers at the address.
    async fn connect(&self, address: &str) -> Result<Connection, TransportError>;

    /// Listens at `address`. Connections that arrive before the first [`Listener::accept`] wait.
    ///
    /// # Errors
    /// If the address is in use or can't be used.
    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError>;

    /// Parses a list of addresses that a person wrote. An implementation may repair mistakes whose meaning is
    /// clear, and refuses other ones. The default takes each text as an address.
    ///
    /// # Errors
    /// [`TransportError::BadAddress`] if a text can't be an address.
    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        Ok(written.to_vec())
    }

    /// Returns whether an address stands for several servers, as a host name can. The default is `false`,
    /// also if that is unknown.
    ///
    /// One answer from such an address says nothing about the other servers behind it.
    async fn is_shared(&self, _address: &str) -> bool {
        false
    }

    /// Looks up the servers that an address stands for now, and returns an address for each. A server that has
    /// started from seeds calls this every few seconds. By default an address stands for one server.
    ///
    /// A transport that wraps another one should pass on that one's answer.
    ///
    /// # Errors
    /// [`TransportError::Unreachable`] if the lookup fails.
    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        Ok(vec![address.into()])
    }

    /// Returns the maximum size of a frame that the connections carry; 4 MiB by default. A server sends
    /// no longer reply.
    fn frame_bytes(&self) -> usize {
        4 << 20
    }

    /// Returns whether [`Transport::connect`] and [`Transport::listen`] work on any tokio runtime, and in real
    /// time. A server then runs on threads of its own, where nothing that the program does on its runtime
    /// delays it. By default `false`: the server runs on the runtime that starts it.
    ///
    /// A transport that wraps another one should pass on that one's answer.
    fn suits_any_runtime(&self) -> bool {
        false
    }

    /// Returns the transport for direct connections between clients (the message bus), if it differs from
    /// this one.
    fn between_clients(&self) -> Option<Arc<dyn Transport>> {
        None
    }
}

/// Accepts connections. One task owns it.
#[async_trait]
pub trait Listener: Send {
    /// Waits for the next connection. Cancel-safe. Failures of single connections are not reported.
    ///
    /// A listener with expensive handshakes adds their time to the [`AcceptBacklog`](crate::AcceptBacklog).
    ///
    /// # Errors
    /// If no more connections can arrive.
    async fn accept(&mut self) -> Result<Connection, TransportError>;

    /// Address at which it listens. If port zero was requested, this is the port that the system chose.
    fn address(&self) -> String;

    /// Whether other machines can connect without authentication. `None`, the default, if that is unknown.
    fn is_exposed(&self) -> Option<bool> {
        None
    }

    /// Authenticated name of this end, as other ends find it in [`Connection::peer`]. `None`, the default, if
    /// it has none.
    fn authenticated_name(&self) -> Option<String> {
        None
    }

    /// Earliest end in the chain of this end's certificate. It is sent again whenever the certificate or the
    /// trusted CAs are replaced. `None`, the default, if there is no certificate.
    fn certificate_expiry(&self) -> Option<watch::Receiver<SystemTime>> {
        None
    }
}

/// One connection. Two tasks may use its two halves.
///
/// Dropping the sender ends the connection in order: the other end receives all frames, then the end.
/// Dropping both halves releases the connection. Frames that were sent last may then be lost if the other end
/// was still sending. To make sure that a last frame arrives, keep receiving for a moment. The other end may
/// not notice that only the receiver was dropped.
pub struct Connection {
    /// Authenticated name of the other end, if the transport authenticates.
    pub peer: Option<String>,
    /// Address of the other end, for logs.
    pub remote: String,
    /// Sends to the other end.
    pub sender: Box<dyn FrameSender>,
    /// Receives from the other end.
    pub receiver: Box<dyn FrameReceiver>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection")
            .field("peer", &self.peer)
            .field("remote", &self.remote)
            .finish_non_exhaustive()
    }
}

/// The sending half of a connection.
#[async_trait]
pub trait FrameSender: Send {
    /// Sends `frames` in order with one flush, and leaves the vector empty. A frame may be empty, and as long
    /// as the transport's limit.
    ///
    /// Returns when the frames are on their way, which does not mean that they arrive. Waits while the other
    /// end does not read. Not cancel-safe: a dropped call may have sent part of a frame, so the connection
    /// must be dropped too.
    ///
    /// # Errors
    /// If the connection is lost. Also if a frame is above the transport's limit; then nothing was sent.
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError>;
}

/// The receiving half of a connection.
#[async_trait]
pub trait FrameReceiver: Send {
    /// Waits for at least one frame, and appends all frames that have arrived completely. Returns `false`,
    /// without appending, when the other end has closed. Cancel-safe.
    ///
    /// # Errors
    /// If the connection is lost, or carries bytes that are not a frame. Complete frames that arrived earlier
    /// are returned first.
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError>;

    /// Bounds the memory for incomplete frames. From now on, the receiver calls [`Allowance::hold`] before it
    /// waits for more bytes. The default ignores the bound.
    fn limit(&mut self, _allowance: Allowance) {}
}
