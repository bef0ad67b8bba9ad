//! The transport traits.

use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::watch;

use crate::{Allowance, TransportError};

/// A way to open and accept connections, such as TCP or TLS.
///
/// All tasks in a process share one instance of the transport.
///
/// # For implementers
///
/// A transport must deliver each frame whole and in order until the connection closes. It doesn't need to
/// reconnect or retry, because Atomix does that. Addresses are strings, and your transport decides what they
/// mean. Implement this trait, [`Listener`], [`FrameSender`] and [`FrameReceiver`] with `#[async_trait]`.
/// `crates/atomix/examples/unix_transport.rs` is a complete example.
///
/// You must pass your transport to the `transport` method of every replica's builder and every client's
/// builder. The standard `atomix` command supports only TCP, so it can't connect to such a cluster.
///
/// You should override [`suits_any_runtime`](Transport::suits_any_runtime) if you can. Otherwise, the server
/// shares the application's runtime, where blocking code or a slow resource can cause a leader election.
///
/// # Testing
///
/// Enable the `transport` feature of `atomix-testkit`, and run
/// `atomix_testkit::conformance::transport::suite`. Its largest frame is 1 MiB, so you need your own test
/// that the receiver accepts frames up to [`frame_bytes`](Transport::frame_bytes) and rejects larger ones.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Opens a connection to `address`.
    ///
    /// To time out a connection attempt, the caller drops the future.
    ///
    /// # Errors
    /// Returns an error if no server responds at the address.
    async fn connect(&self, address: &str) -> Result<Connection, TransportError>;

    /// Starts listening for connections at `address`.
    ///
    /// Connections that arrive before the first call to [`Listener::accept`] wait until they are accepted.
    ///
    /// # Errors
    /// Returns an error if the address is already in use or can't be used.
    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError>;

    /// Parses and validates a list of addresses that a user entered.
    ///
    /// An implementation may correct mistakes whose intent is clear, and should reject any others. The
    /// default implementation treats each string as one address.
    ///
    /// # Errors
    /// Returns [`TransportError::BadAddress`] if a string isn't a valid address.
    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        Ok(written.to_vec())
    }

    /// Returns `true` if the address refers to several servers, as a host name can.
    ///
    /// A response from one server at such an address says nothing about the other servers behind it. If you
    /// can't tell whether an address is shared, return `false`, as the default implementation does.
    async fn is_shared(&self, _address: &str) -> bool {
        false
    }

    /// Looks up the servers that `address` currently refers to, and returns one address for each.
    ///
    /// A server that was started from seeds calls this method every few seconds. The default implementation
    /// returns `address` itself. A transport that wraps another transport should forward this call to the
    /// inner one.
    ///
    /// # Errors
    /// Returns [`TransportError::Unreachable`] if the lookup fails.
    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        Ok(vec![address.into()])
    }

    /// Returns the maximum size in bytes of a frame on this transport's connections.
    ///
    /// A server never sends a response that is larger than this. The default implementation returns 4 MiB.
    fn frame_bytes(&self) -> usize {
        4 << 20
    }

    /// Returns `true` if [`Transport::connect`] and [`Transport::listen`] work on any tokio runtime, and in
    /// real time.
    ///
    /// If they do, a server runs on dedicated threads, where work on the application's runtime can't delay
    /// it. Otherwise, the server runs on the runtime that started it.
    ///
    /// The default implementation returns `false`. A transport that wraps another transport should forward
    /// this call to the inner one.
    fn suits_any_runtime(&self) -> bool {
        false
    }

    /// Returns the transport to use for the message bus, whose connections go directly from client to client.
    ///
    /// The default implementation returns `None`, which means that the message bus uses this transport.
    fn between_clients(&self) -> Option<Arc<dyn Transport>> {
        None
    }
}

/// A source of incoming connections, created by [`Transport::listen`]. A single task owns the listener.
#[async_trait]
pub trait Listener: Send {
    /// Waits for the next incoming connection.
    ///
    /// This method must be cancel safe, and it doesn't report failures that affect only one connection. If
    /// your listener performs expensive handshakes, you must add their time to the
    /// [`AcceptBacklog`](crate::AcceptBacklog).
    ///
    /// # Errors
    /// Returns an error if no more connections can arrive.
    async fn accept(&mut self) -> Result<Connection, TransportError>;

    /// Returns the address at which this listener accepts connections.
    ///
    /// If port 0 was requested, the address contains the port that the operating system chose.
    fn address(&self) -> String;

    /// Returns whether other machines can connect to this listener without authenticating, or `None` if that
    /// is unknown.
    ///
    /// A server refuses to start if its listener returns `Some(true)`, unless it is configured as insecure.
    /// The default implementation returns `None`.
    fn is_exposed(&self) -> Option<bool> {
        None
    }

    /// Tells the listener how its server is reached, before the server accepts or opens any connection.
    ///
    /// `own` contains the server's own addresses, starting with the advertised one. `shared` contains
    /// addresses that may lead to this server or to others, such as its seeds. A listener that issues its own
    /// certificate needs both. The default implementation does nothing.
    ///
    /// # Errors
    /// Returns [`TransportError::CannotListen`] if the listener can't serve these addresses.
    fn set_addresses(&mut self, _own: &[String], _shared: &[String]) -> Result<(), TransportError> {
        Ok(())
    }

    /// Returns this listener's own authenticated name, which the other end of a connection sees in
    /// [`Connection::peer`].
    ///
    /// The default implementation returns `None`, which means that the listener has no such name.
    fn authenticated_name(&self) -> Option<String> {
        None
    }

    /// Returns a channel that holds the earliest expiration time in this listener's certificate chain.
    ///
    /// The listener must send the time again whenever its certificate or its trusted CAs are replaced. The
    /// default implementation returns `None`, which means that the listener has no certificate.
    fn certificate_expiry(&self) -> Option<watch::Receiver<SystemTime>> {
        None
    }

    /// Returns a channel that holds `true` while this listener can't use its changed certificate files, and
    /// therefore keeps the previous ones.
    ///
    /// The default implementation returns `None`, which means that the listener has no certificate.
    fn certificate_rejected(&self) -> Option<watch::Receiver<bool>> {
        None
    }
}

/// An established connection, split into a sending half and a receiving half that separate tasks can use.
///
/// How the connection closes depends on what you drop:
///
/// - Dropping the sender closes the connection gracefully. The other end receives all frames, followed by the
///   end of the stream.
/// - Dropping both halves releases the connection. If the other end was still sending, the last frames that
///   you sent may be lost. To make sure that they arrive, keep receiving for a moment.
/// - Dropping only the receiver may go unnoticed by the other end.
pub struct Connection {
    /// The authenticated name of the other end, or `None` if the transport doesn't authenticate.
    pub peer: Option<String>,
    /// The address of the other end. It is used in log messages, and its host part is used for per-host
    /// limits.
    pub remote: String,
    /// The half that sends frames to the other end.
    pub sender: Box<dyn FrameSender>,
    /// The half that receives frames from the other end.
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
    /// Sends `frames` in order with a single flush, and leaves the vector empty.
    ///
    /// A frame can have any length from zero up to the transport's limit. This method waits while the other
    /// end isn't reading. It returns once the frames are sent, which doesn't guarantee that they will arrive.
    ///
    /// This method isn't cancel safe. A canceled call may have sent part of a frame, so you must drop the
    /// connection afterward.
    ///
    /// # Errors
    /// Returns an error if the connection is lost. Also returns an error if a frame exceeds the transport's
    /// limit, in which case nothing is sent.
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError>;
}

/// The receiving half of a connection.
#[async_trait]
pub trait FrameReceiver: Send {
    /// Waits until at least one frame is available, and appends all completely received frames to `frames`.
    ///
    /// Returns `true` if it appended frames. Returns `false`, without appending anything, if the other end
    /// closed the connection. This method must be cancel safe.
    ///
    /// # Errors
    /// Returns an error if the connection is lost or the other end sent an invalid frame. Any complete frames
    /// that arrived earlier are returned before the error.
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError>;

    /// Limits the memory that this receiver may use for partially received frames.
    ///
    /// After this call, your receiver should call [`Allowance::hold`] each time before it waits for more
    /// bytes. The default implementation ignores the limit.
    fn limit(&mut self, _allowance: Allowance) {}
}
