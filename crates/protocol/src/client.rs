//! Frames between clients and servers after the handshake. Each link carries one session.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::{Denial, Limit};
use crate::change::{Change, ChangeRefused, Plan, TransferRefused};
use crate::entry::EntryId;
use crate::ids::{Address, ClientId, Index, InstanceId, Sequence, ServerId, SessionId, SessionKey, Term};
use crate::member::Configuration;
use crate::peer::SnapshotMeta;
use crate::status::Status;

/// A leadership, identified by its no-op. If two histories of a cluster differ, no later leadership is in
/// both (S12).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    /// Index of the no-op.
    pub since: Index,
    /// Random number that the leader's process drew.
    pub nonce: u64,
}

/// How much of the cluster's history a client has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// Highest index in any reply, answer or event that the client has received.
    pub index: Index,
    /// Latest leadership that a server has reported to the client.
    pub leadership: Option<Leadership>,
}

/// A frame from a client to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientRequest {
    /// States what the client has seen. It precedes [`Open`](ClientRequest::Open) and
    /// [`Attach`](ClientRequest::Attach). Only servers from feature level
    /// [`LEADERSHIPS`](crate::handshake::LEADERSHIPS) on understand it.
    Seen(Seen),
    /// Opens a session. The leader logs it. A retry with the same attempt returns the same session.
    Open(OpenSession),
    /// Attaches this link to an open session.
    Attach(Attach),
    /// An encoded [`SessionEntry`](crate::session::SessionEntry) of kind command or skip, as it goes into the
    /// log.
    Command(Bytes),
    /// A query and its body.
    Query(QueryHeader, Bytes),
    /// Keeps the session alive.
    KeepAlive(KeepAlive),
    /// Acknowledges events in a frame of its own, for events that must be confirmed at once.
    Acknowledge {
        /// The last event acknowledged.
        event: Index,
    },
    /// Closes the session of this link.
    Close,
    /// Requests the server's [`Status`]. Needs no session.
    Status,
    /// A request of an operator that only the leader can serve.
    Manage(Manage),
    /// Requests a part of the server's snapshot for a backup. Needs no session. Earlier servers close the
    /// link.
    Backup(BackupRequest),
    /// Requests the counters that [`Status`] lacks. Needs no session. Only servers from feature level
    /// [`ACCESS`](crate::handshake::ACCESS) on understand it.
    Counters,
}

/// The part of a backup that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Describe a snapshot that ends at this index or later. The client repeats the request until there is
    /// one.
    Begin(Index),
    /// Return bytes of that snapshot from this offset on.
    Read(EntryId, u64),
}

/// The answer to a [`BackupRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupAnswer {
    /// No such snapshot exists yet.
    NotYet,
    /// Describes the snapshot.
    Begins(SnapshotMeta),
    /// The bytes after the header begin at this offset.
    Part(u64),
    /// A newer snapshot has replaced it.
    Gone,
}

/// Opens a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// The client's id.
    pub client: ClientId,
    /// Random number of this attempt. A retry repeats it.
    pub attempt: u64,
    /// Secret of the new session.
    pub key: SessionKey,
    /// Requested session timeout in milliseconds. The server limits it to its own range.
    pub timeout_ms: u64,
}

/// Attaches a link to a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// The session.
    pub session: SessionId,
    /// Secret of the session.
    pub key: SessionKey,
    /// Index of the last event that the client has.
    pub last_event: Index,
    /// Whether the link is only for queries. Then the server need not be the leader.
    pub read_only: bool,
}

/// The consistency level of a read, which determines how recent the data must be and which servers can
/// answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The read sees every write that any client completed before the read started. This is the default.
    #[default]
    Linearizable,
    /// The read sees every earlier write of its own session, including writes that are still in flight, but
    /// may miss recent writes by other clients.
    ///
    /// A read never sees older data than a previous read did.
    Sequential,
    /// The read sees everything that its session has already observed in responses and events, but may miss
    /// writes that are still in flight.
    ///
    /// A read never sees older data than a previous read did.
    Causal,
}

/// Header of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryHeader {
    /// Number chosen by the client, unique on this link.
    pub ticket: u64,
    /// Consistency of the read.
    pub consistency: Consistency,
    /// The server must have applied this index before it answers.
    pub after_index: Index,
    /// The server must have applied this command of the session before it answers.
    pub after_sequence: Sequence,
}

/// A keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepAlive {
    /// Ascending number chosen by the client.
    pub contact: u64,
    /// Index of the last event that the client acknowledges.
    pub acknowledged_event: Index,
    /// Lowest sequence without a reply at the client.
    pub lowest_unanswered: Sequence,
}

/// A frame from a server to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientResponse {
    /// The session is open, and this link is attached to it.
    Opened(Opened),
    /// This link is attached to the session.
    Attached(Attached),
    /// The reply to a command.
    Reply(ReplyHeader, Bytes),
    /// The server refused a command before it reached the log. The client sends its sequence again as a skip.
    NotLogged {
        /// Sequence of the command.
        sequence: Sequence,
        /// The reason.
        reason: NotLogged,
    },
    /// A command arrived out of sequence, and no sequence was consumed. The client sends its commands again
    /// from `expected` on.
    Gap {
        /// The next sequence that the server accepts.
        expected: Sequence,
    },
    /// The answer to a query.
    Answer(AnswerHeader, Bytes),
    /// The server did not answer a query.
    NotAnswered {
        /// Ticket of the query.
        ticket: u64,
        /// The reason.
        reason: NotAnswered,
    },
    /// The leader has confirmed all keep-alives up to this one.
    Confirmed {
        /// Number of the last confirmed keep-alive.
        contact: u64,
    },
    /// Events of one index. Their distinct bodies follow the header, one after the other.
    Event(EventHeader, Bytes),
    /// This server is not the leader.
    NotLeader {
        /// Client address of the presumed leader.
        leader: Option<Address>,
        /// Term of the presumed leader.
        term: Term,
    },
    /// The session has ended.
    Ended {
        /// The session.
        session: SessionId,
        /// The reason.
        reason: EndReason,
    },
    /// The status of this server.
    Status(Box<Status>),
    /// The server refuses the request and closes the link.
    Refused {
        /// The reason in words, for operators.
        detail: String,
    },
    /// Result of a [`Manage`].
    Managed(Managed),
    /// Current addresses of the cluster. Sent after the handshake, and when they change.
    Servers(Servers),
    /// Current state of the cluster's history. Sent only to clients that have sent [`Seen`].
    History(History),
    /// A part of the server's snapshot.
    Backup(BackupAnswer, Bytes),
    /// Names and values of counters.
    Counters(Vec<(String, u64)>),
    /// The server does not serve this client, and closes the link. It can take the place of the server's
    /// handshake. Sent only to clients from feature level [`ACCESS`](crate::handshake::ACCESS) on.
    Denied(Denial),
}

/// State of the cluster's history as one server knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Latest leadership that the server has applied. The server sends it before any answer that shows
    /// entries of that leadership.
    pub leadership: Option<Leadership>,
    /// Remaining milliseconds in which clients may still rely on sessions that a restored backup has undone.
    /// Zero if there are none (S13).
    pub settled_in_ms: u64,
}

/// Client addresses of the members that know the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Servers {
    /// Index of the committed configuration that has these addresses. The greatest index is the latest.
    pub configuration: Index,
    /// The addresses, voters first. A client keeps the first [`MEMBERS`](crate::limits::MEMBERS).
    pub addresses: Vec<Address>,
}

/// A request of an operator to the leader. Needs no session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manage {
    /// Number that identifies the request on its link.
    pub ticket: u64,
    /// The requested action.
    pub action: ManageAction,
}

/// A request from an operator to change the cluster's membership or its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManageAction {
    /// Previews a membership change without applying it.
    Plan(Change),
    /// Applies a membership change. The leader responds once the whole change is committed.
    Change(Change),
    /// Transfers leadership to the given server, or to the best candidate if the server is `None`. The old
    /// leader responds once it knows who the new leader is.
    Transfer(Option<ServerId>),
}

/// Result of a [`Manage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Managed {
    /// The ticket of the request.
    pub ticket: u64,
    /// The result.
    pub outcome: ManageOutcome,
}

/// The result of a [`ManageAction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManageOutcome {
    /// The requested preview of a membership change.
    Planned(Box<Plan>),
    /// The membership change is complete. Contains the committed configuration.
    Changed(Configuration),
    /// Leadership was transferred. Contains the ID of the new leader.
    Transferred(ServerId),
    /// The leader rejected the membership change.
    ChangeRefused(ChangeRefused),
    /// The leadership transfer failed. After [`TransferRefused::TimedOut`], the transfer may still happen.
    TransferRefused(TransferRefused),
    /// The leader lost its leadership before the membership change was complete. To find out whether the
    /// change took effect, check the latest configuration.
    Unknown,
}

/// Reports an open session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    /// The attempt of the request.
    pub attempt: u64,
    /// The session.
    pub session: SessionId,
    /// Session timeout as committed, in milliseconds (τ).
    pub timeout_ms: u64,
}

/// Reports an attached link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attached {
    /// The session.
    pub session: SessionId,
    /// Session timeout as committed, in milliseconds (τ).
    pub timeout_ms: u64,
    /// Last sequence applied at this server. The client sends its commands again from the next one on.
    pub last_sequence: Sequence,
}

/// Header of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyHeader {
    /// Sequence of the command.
    pub sequence: Sequence,
    /// Index at which the command took effect.
    pub index: Index,
    /// Index of the session's last event at or before `index`. The client delivers that event before the
    /// reply.
    pub event_index: Index,
    /// Result of the command.
    pub outcome: ReplyOutcome,
}

/// Result of a command that reached the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplyOutcome {
    /// The command was applied. The body is the state machine's reply.
    Applied,
    /// The command was applied before, and its reply is no longer kept.
    ReplyGone,
    /// A skip has consumed the sequence: the command was not applied and never will be.
    Skipped,
}

/// Why a server refused a command before it reached the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotLogged {
    /// The server has reached a limit. The client may retry later.
    Busy,
    /// The command is larger than [`COMMAND_BYTES`](crate::limits::COMMAND_BYTES).
    TooLarge,
    /// The client's principal may not do this.
    Forbidden,
    /// The command does not decode.
    Malformed,
    /// The command would create a resource of a kind that not all servers are known to support. The client
    /// may retry later.
    Level,
    /// The leader's disk has only its reserve left, and no other server could take over. The client may retry
    /// later.
    Full,
    /// The client has reached this limit. Earlier clients get [`NotLogged::Busy`].
    Limit(Limit),
}

/// Header of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerHeader {
    /// Ticket of the query.
    pub ticket: u64,
    /// Index of the state that was read.
    pub index: Index,
    /// Index of the session's last event at or before `index`. The client delivers that event before the
    /// answer.
    pub event_index: Index,
}

/// Why a server did not answer a query. The client repeats the query, elsewhere or later, unless it is
/// forbidden.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotAnswered {
    /// This server can't serve the requested consistency now. The address, if any, is that of a server that
    /// may.
    Redirect(Option<Address>),
    /// The server did not apply the required index or command in time.
    TimedOut,
    /// The server has reached a limit.
    Busy,
    /// No rule allows the query. Earlier clients get [`NotAnswered::Busy`].
    Forbidden,
}

/// Header of the events of one index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventHeader {
    /// Index at which the events were published.
    pub index: Index,
    /// Index of this session's previous events; zero if there are none. A client finds gaps by it.
    pub previous: Index,
    /// Whether a command or query waits for the acknowledgement. The client then acknowledges at once, in a
    /// frame of its own.
    pub atomic: bool,
    /// Length of each body.
    pub bodies: Vec<u32>,
    /// The events in order: the instance and the position of its body in `bodies`. Several events may share a
    /// body.
    pub parts: Vec<(InstanceId, u32)>,
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndReason {
    /// The leader received no keep-alive for the session timeout.
    Expired,
    /// The client closed it.
    Closed,
    /// The cluster has no such session.
    Unknown,
    /// A later session with the same client id took over.
    TakenOver,
    /// The client presented a wrong key.
    WrongKey,
    /// The client has seen more of the history than the cluster has: all servers were restored from an older
    /// copy.
    Restored,
}
