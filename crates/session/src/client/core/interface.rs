//! What the driver and the core exchange: settings, inputs and outputs.

use std::time::Duration;

use atomix_protocol::status::Status;
use atomix_protocol::{
    Address, ClientId, ClusterId, Index, InstanceId, LinkId, Sequence, SessionId, SessionKey,
};
use bytes::Bytes;

use crate::client::outcome::{Outcome, SessionError};
use crate::client::session::SessionState;

/// Settings of a client.
#[derive(Clone, Debug)]
pub struct Options {
    /// The client's id, drawn by the driver or set by the user.
    pub client: ClientId,
    /// Secret of the session, drawn by the driver.
    pub key: SessionKey,
    /// Random number of this attempt to open a session, drawn by the driver.
    pub attempt: u64,
    /// Addresses of servers.
    pub servers: Vec<Address>,
    /// Requested session timeout (τ). The cluster may change it.
    pub session_timeout: Duration,
    /// Timeout for a connection attempt.
    pub connect_timeout: Duration,
    /// Timeout for a handshake, and for opening or attaching the session.
    pub handshake_timeout: Duration,
    /// Maximum number of commands in flight.
    pub window: u64,
    /// Additional commands in flight, reserved for those that the library sends by itself.
    pub reserve: u64,
    /// Maximum bytes of one command.
    pub command_bytes: usize,
    /// Bound on clock drift (ρ).
    pub clock_drift: f64,
    /// Server for reads. `None`: the leader.
    pub read_from: Option<Address>,
    /// The cluster, if the client has had a session before. Servers of other clusters are refused.
    pub cluster: Option<ClusterId>,
}

/// An input of the core.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// The dialled link is connected.
    Dialed(LinkId),
    /// The link could not be dialled, or it has closed.
    Closed(LinkId),
    /// A frame has arrived on the link.
    Frame(LinkId, Bytes),
}

/// An output of the core. The driver carries outputs out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a status is rare, and a box would be part of every match")]
pub enum Output {
    /// Open a link, and report [`Input::Dialed`] or [`Input::Closed`].
    Dial(LinkId, Address),
    /// Send a frame.
    Send(LinkId, Bytes),
    /// Close the link. The driver reports nothing more about it.
    Close(LinkId),
    /// A command has ended.
    Completed(Sequence, Result<Outcome, SessionError>),
    /// A query has ended.
    Answered(u64, Result<Outcome, SessionError>),
    /// An event has arrived. The core counts it as acknowledged from here on, so the driver delivers it
    /// before any later output.
    Event {
        /// The instance that the event is for.
        instance: InstanceId,
        /// Index at which it was published.
        index: Index,
        /// Body of the event.
        body: Bytes,
    },
    /// The session is open and has its id and timeout.
    Opened(SessionId),
    /// The session's state has changed.
    State(SessionState),
    /// A requested status has arrived.
    Status(Status),
    /// A server has refused this client. The driver reports the reason if no other server accepts it.
    Refused(String),
}
