//! The settings, inputs and outputs through which the driver communicates with the core.

use std::time::Duration;

use atomix_protocol::status::Status;
use atomix_protocol::{
    Address, ClientId, ClusterId, Index, InstanceId, LinkId, Sequence, SessionId, SessionKey,
};
use bytes::Bytes;

use crate::client::outcome::{Outcome, SessionError};
use crate::client::session::SessionState;

/// The settings of a client core.
#[derive(Clone, Debug)]
pub struct Options {
    /// The client's ID, which is either chosen randomly by the driver or set by the application.
    pub client: ClientId,
    /// The session's secret key, which the driver chooses randomly.
    pub key: SessionKey,
    /// A random number that identifies this attempt to open a session. The driver chooses it.
    pub attempt: u64,
    /// The addresses of the servers to contact.
    pub servers: Vec<Address>,
    /// The session timeout to request. The cluster may choose a different one.
    pub session_timeout: Duration,
    /// The timeout for a connection attempt.
    pub connect_timeout: Duration,
    /// The timeout for a handshake, and for opening the session or attaching a connection to it.
    pub handshake_timeout: Duration,
    /// The maximum number of commands in flight. The same limit applies separately to queries.
    pub window: u64,
    /// The number of additional in-flight commands that are reserved for commands that the library sends on
    /// its own initiative.
    pub reserve: u64,
    /// The maximum size of a command, in bytes.
    pub command_bytes: usize,
    /// The largest fraction by which any clock is assumed to run faster or slower than real time.
    pub clock_drift: f64,
    /// The server to send reads to, or `None` to send them to the leader.
    pub read_from: Option<Address>,
    /// The ID of the cluster, if the client knows it from a previous session. The client then rejects servers
    /// of other clusters.
    pub cluster: Option<ClusterId>,
}

/// An input that the driver passes to the core.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time has passed, so the core should check its deadlines.
    Tick,
    /// A connection that the core asked for was established.
    Dialed(LinkId),
    /// A connection couldn't be established, or was closed.
    Closed(LinkId),
    /// A frame arrived on a connection.
    Frame(LinkId, Bytes),
}

/// An instruction or notification from the core to its driver. The driver must handle outputs in order.
///
/// Every command and query produces two outputs, which are moved several times, so large variants are boxed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The driver should open a connection to the address, and report the result as [`Input::Dialed`] or
    /// [`Input::Closed`].
    Dial(LinkId, Address),
    /// The driver should send the frame on the connection.
    Send(LinkId, Bytes),
    /// The driver should close the connection, and report nothing more about it.
    Close(LinkId),
    /// The command with the given sequence number succeeded or failed.
    Completed(Sequence, Result<Outcome, SessionError>),
    /// The query with the given number succeeded or failed.
    Answered(u64, Result<Outcome, SessionError>),
    /// An event arrived.
    ///
    /// The core now considers the event acknowledged, so the driver must deliver it before handling any later
    /// output.
    Event {
        /// The resource instance that the event is for.
        instance: InstanceId,
        /// The entry number at which the event was published.
        index: Index,
        /// The body of the event.
        body: Bytes,
    },
    /// The session was opened with the given ID, and its timeout is now known.
    Opened(SessionId),
    /// The session's state changed.
    State(SessionState),
    /// The response to a status request arrived.
    Status(Box<Status>),
    /// A server rejected this client for the given reason. The driver should report the reason if no other
    /// server accepts the client.
    Refused(String),
}

const _: () = assert!(size_of::<Output>() <= 56, "box the large variant");
