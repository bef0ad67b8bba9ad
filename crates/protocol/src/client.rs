//! The frames that clients and servers exchange after the handshake. Each connection carries one session.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::{Denial, Limit};
use crate::change::{Change, ChangeRefused, Plan, TransferRefused};
use crate::entry::EntryId;
use crate::expulsion::Expelled;
use crate::ids::{
    Address, ClientId, EntryNumber, Index, InstanceId, Sequence, ServerId, SessionId, SessionKey, Term,
};
use crate::introduction::Introduction;
use crate::member::Configuration;
use crate::missing_right::MissingRight;
use crate::peer::SnapshotMeta;
use crate::relay::Destination;
use crate::setup::Setup;
use crate::spares::{Announcement, Invitation};
use crate::status::Status;
use crate::upgrade::{UpgradeAction, UpgradeStatus};

/// One server's period as the Raft leader, identified by the no-op entry that it appended when it was
/// elected.
///
/// Once two histories of a cluster have diverged, they have no later leadership in common. Clients use this
/// to detect a cluster that was reset to older data (S12).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    /// The number of the leader's no-op entry.
    pub since: EntryNumber,
    /// The random number that identifies the leader's process.
    pub nonce: u64,
}

/// How much of the cluster's history a client has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The highest entry number in any response or event that the client has received.
    pub index: EntryNumber,
    /// Identifies the most recent Raft leader that a server told the client about.
    pub leadership: Option<Leadership>,
}

/// A frame from a client to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientRequest {
    /// Tells the server how much of the cluster's history the client has seen.
    ///
    /// The client sends this before [`Open`](ClientRequest::Open) or [`Attach`](ClientRequest::Attach).
    Seen(Seen),
    /// Asks the leader to open a session. A retry with the same attempt number returns the same session.
    Open(OpenSession),
    /// Attaches an open session to this connection.
    Attach(Attach),
    /// A command, or a skip that uses up a command's sequence number without running anything. It is encoded
    /// as a [`SessionEntry`](crate::session::SessionEntry) so that the leader can append the bytes to its log
    /// unchanged.
    Command(Bytes),
    /// A query and its body.
    Query(QueryHeader, Bytes),
    /// Keeps the session alive.
    KeepAlive(KeepAlive),
    /// Acknowledges events without waiting for the next command or keep-alive. The client uses this for
    /// events that require an immediate acknowledgment.
    Acknowledge {
        /// The entry number of the last event to acknowledge.
        event: EntryNumber,
    },
    /// Closes the session that is attached to this connection.
    Close,
    /// Requests the server's [`Status`]. This request doesn't need a session.
    Status,
    /// An operator's request, which only the leader can carry out.
    Manage(Manage),
    /// Requests part of the server's snapshot for a backup. This request doesn't need a session.
    Backup(BackupRequest),
    /// Requests the counters that aren't included in [`Status`]. This request doesn't need a session.
    Counters,
    /// Describes the client for operators.
    Introduction(Box<Introduction>),
    /// Asks the server to act as the client's [relay](crate::relay). The connection must not have a session.
    Relay(Destination),
    /// Marks the connection as a spare. The server sends an [`Announcement`] on it if it becomes the leader,
    /// and may close it at any time to free up capacity.
    Spare,
    /// Requests the server's version and settings.
    Setup,
    /// Asks the leader to inspect, hold or finish an upgrade.
    Upgrade(UpgradeAction),
    /// Reports a completed backup, because only the client knows whether the backup reached its disk. The
    /// leader responds with the same frame.
    BackupReport,
    /// Asks the leader to give all later entries [numbers](crate::skip) above the given one. The request is
    /// safe to retry.
    ///
    /// The leader responds with the same frame once it has proposed the skip, or if none is needed. If the
    /// cluster can't skip that far, the response contains [`EntryNumber::ZERO`] instead.
    Skip(EntryNumber),
}

/// One step in downloading a backup from a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Requests the metadata of a snapshot that includes the entry with this number. The client repeats this
    /// request until such a snapshot exists.
    Begin(EntryNumber),
    /// Requests the data at the given offset of a snapshot, which is identified by its last entry.
    Read(EntryId, u64),
}

/// The response to a [`BackupRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupAnswer {
    /// The server can't provide a suitable snapshot yet.
    NotYet,
    /// The metadata of the snapshot that the client should download.
    Begins(SnapshotMeta),
    /// The frame contains the snapshot's data, starting at the given offset.
    Part(u64),
    /// The snapshot is no longer available, because it was replaced by a newer one or is corrupt.
    Gone,
}

/// A request to open a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// The client's ID.
    pub client: ClientId,
    /// A random number that identifies this attempt to open a session. Retries use the same number.
    pub attempt: u64,
    /// The secret key of the new session.
    pub key: SessionKey,
    /// The requested session timeout, in milliseconds. The server clamps it to the range that it allows.
    pub timeout_ms: u64,
}

/// A request to attach an existing session to a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// The ID of the session.
    pub session: SessionId,
    /// The session's secret key.
    pub key: SessionKey,
    /// The entry number of the last event that the client received.
    pub last_event: EntryNumber,
    /// Whether the connection is only used for queries, in which case the server doesn't have to be the
    /// leader.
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

/// The header of a query, which states how recent the result must be (Q1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryHeader {
    /// A number that matches the response to this query. The client chooses it, and it is unique on the
    /// connection.
    pub ticket: u64,
    /// The consistency level of the read.
    pub consistency: Consistency,
    /// The entry number that the server must have applied before it responds.
    pub after_index: EntryNumber,
    /// The sequence number of the session's command that the server must have applied before it responds.
    pub after_sequence: Sequence,
}

/// A message that keeps a session open, and that acknowledges the events and responses received so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepAlive {
    /// The number of this keep-alive. The client increases it each time, and the leader's confirmation refers
    /// to it.
    pub contact: u64,
    /// The entry number of the last event that the client acknowledges.
    pub acknowledged_event: EntryNumber,
    /// The lowest sequence number for which the client hasn't received a response.
    pub lowest_unanswered: Sequence,
}

/// A frame from a server to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientResponse {
    /// The session is open, and is attached to this connection.
    Opened(Opened),
    /// The session is now attached to this connection.
    Attached(Attached),
    /// The response to a command.
    Reply(ReplyHeader, Bytes),
    /// The server rejected a command without adding it to the log. The client must still fill the command's
    /// sequence number, either by retrying the command or by sending a skip (S4).
    NotLogged {
        /// The sequence number of the command.
        sequence: Sequence,
        /// The reason why the command was rejected.
        reason: NotLogged,
    },
    /// A command arrived out of order, and didn't use up its sequence number. The client must resend its
    /// commands, starting at `expected`.
    Gap {
        /// The next sequence number that the server will accept.
        expected: Sequence,
    },
    /// The response to a query.
    Answer(AnswerHeader, Bytes),
    /// The server couldn't evaluate a query.
    NotAnswered {
        /// The ticket from the query's header.
        ticket: u64,
        /// The reason why the query wasn't evaluated.
        reason: NotAnswered,
    },
    /// The leader confirms all keep-alives up to and including the given one (S6).
    Confirmed {
        /// The number of the last confirmed keep-alive.
        contact: u64,
    },
    /// The events that one log entry published to the session. The bytes are the distinct event bodies,
    /// concatenated.
    Event(EventHeader, Bytes),
    /// This server is not the leader.
    NotLeader {
        /// The client address of the server that is believed to be the leader, if known.
        leader: Option<Address>,
        /// The term of that leader.
        term: Term,
    },
    /// The session has ended.
    Ended {
        /// The ID of the session.
        session: SessionId,
        /// The reason why the session ended.
        reason: EndReason,
    },
    /// The status of this server.
    Status(Box<Status>),
    /// The server rejected the request, and is closing the connection.
    Refused {
        /// A human-readable explanation for operators.
        detail: String,
    },
    /// The result of a [`Manage`] request.
    Managed(Managed),
    /// The current addresses of the cluster's servers. A server sends them after the handshake, and again
    /// when a new configuration is committed.
    Servers(Servers),
    /// Identifies the history of the server's log. A server only sends this to clients that sent [`Seen`].
    History(History),
    /// The response to a backup request, followed by any snapshot data.
    Backup(BackupAnswer, Bytes),
    /// The name and value of each counter.
    Counters(Vec<(String, u64)>),
    /// The server won't serve this client, and is closing the connection.
    ///
    /// A server may send this instead of its handshake.
    Denied(Denial),
    /// The permission that a request was missing. This frame comes just before the rejection.
    MissingRight(Box<MissingRight>),
    /// The cluster is ending the session by force.
    Expelled(Expelled),
    /// The relay confirms that the client's next frame will reach the destination.
    RelayGranted,
    /// The leader tells the client which servers to keep spare connections to.
    Invitation(Invitation),
    /// A new leader tells the client to attach its session to this spare connection.
    Announcement(Announcement),
    /// The server's version and settings.
    Setup(Box<Setup>),
    /// The status of an upgrade.
    Upgrade(Box<UpgradeStatus>),
}

/// Information about a server's log that lets clients detect and handle a cluster that was restored from
/// older data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Identifies the most recent leader whose no-op entry the server has applied. The server reports this
    /// before it sends any response that depends on that leader's entries.
    pub leadership: Option<Leadership>,
    /// The time until no client can still be relying on a session that was lost in a restore, in
    /// milliseconds. Newly granted locks aren't valid until then (S13). Zero if there are no such sessions.
    pub settled_in_ms: u64,
}

/// The addresses at which a client can look for the leader. Reserve members are omitted, because they may not
/// know the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Servers {
    /// The index of the committed configuration that the addresses come from. A higher index means a more
    /// recent list.
    pub configuration: Index,
    /// The client addresses of the voters, followed by those of the standbys. A client keeps only the first
    /// [`MEMBERS`](crate::limits::MEMBERS) addresses.
    pub addresses: Vec<Address>,
}

/// An operator's request to the leader. The request doesn't need a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manage {
    /// A number that identifies the request on its connection.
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

/// The response to a [`Manage`] request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Managed {
    /// The ticket of the request.
    pub ticket: u64,
    /// The result of the requested action.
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

/// The response to a request to open a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    /// The attempt number from the request.
    pub attempt: u64,
    /// The ID of the session.
    pub session: SessionId,
    /// The session timeout that the client may rely on, in milliseconds.
    ///
    /// This is the committed timeout, unless the leader lowered it because the session has a resource open
    /// that it can only read (A5).
    pub timeout_ms: u64,
}

/// The response to a request to attach a session to a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attached {
    /// The ID of the session.
    pub session: SessionId,
    /// The session timeout that the client may rely on, in milliseconds.
    ///
    /// This is the committed timeout, unless the leader lowered it because the session has a resource open
    /// that it can only read (A5).
    pub timeout_ms: u64,
    /// The sequence number of the session's last command that this server has applied.
    ///
    /// The client uses this to tell whether a command's response could be what keeps breaking its connections
    /// (S4).
    pub last_sequence: Sequence,
}

/// The header of the response to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyHeader {
    /// The sequence number of the command.
    pub sequence: Sequence,
    /// The entry number at which the command was applied or skipped. Zero for `ReplyOutcome::ReplyGone`.
    pub index: EntryNumber,
    /// The entry number of the event that the client must deliver before it delivers the response.
    ///
    /// This is normally the session's last event at or before `index`. For `ReplyOutcome::ReplyGone`, it is
    /// the session's latest event. If the cluster abandoned the session, it is the highest possible number,
    /// so the response is never delivered.
    pub event_index: EntryNumber,
    /// Whether the command was applied.
    pub outcome: ReplyOutcome,
}

/// The outcome of a command that reached the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplyOutcome {
    /// The command was applied, and the body is the state machine's response.
    Applied,
    /// The command was applied earlier, but its response has been discarded.
    ReplyGone,
    /// A skip used up the command's sequence number, so the command wasn't applied and never will be.
    Skipped,
}

/// The reason why a server rejected a command without adding it to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotLogged {
    /// The server has reached a limit. The client may retry later.
    Busy,
    /// The command exceeds the server's configured size limit. The setting defaults to
    /// [`COMMAND_BYTES`](crate::limits::COMMAND_BYTES).
    TooLarge,
    /// The client doesn't have permission to run the command.
    Forbidden,
    /// The command can't be decoded.
    Malformed,
    /// The command opens a resource whose type isn't enabled yet, or the connected voters that support the
    /// command don't form a majority. The client may retry later.
    Level,
    /// The leader's disk is full except for its reserved space, or too many other voters have full disks. The
    /// client may retry later.
    Full,
    /// The client reached the given limit.
    Limit(Limit),
    /// The command requests a lock or other grant, and would time out during the waiting period after a
    /// restore (S13). Only clients with feature level 11 or higher get this reason.
    WaitingPeriod {
        /// The time until the period ends, rounded up.
        seconds_left: u32,
    },
}

/// The header of the response to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerHeader {
    /// The ticket from the query's header.
    pub ticket: u64,
    /// The entry number of the state that the query read.
    pub index: EntryNumber,
    /// The entry number of the event that the client must deliver before it delivers the response.
    ///
    /// This is normally the session's last event at or before `index`. If the cluster abandoned the session,
    /// it is the highest possible number, so the response is never delivered.
    pub event_index: EntryNumber,
}

/// The reason why a server didn't evaluate a query. Unless the query is forbidden, the client retries it
/// later or on another server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotAnswered {
    /// This server can't provide the requested consistency right now. Contains the address of a server that
    /// might be able to, if one is known.
    Redirect(Option<Address>),
    /// The server did not apply the required entry number or command in time.
    TimedOut,
    /// The server has reached a limit.
    Busy,
    /// No ACL rule allows the query.
    Forbidden,
}

/// The header of a frame that carries the events that one log entry published to a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventHeader {
    /// The entry number at which the events were published.
    pub index: EntryNumber,
    /// The entry number of the session's previous events, or zero if there are none. The client uses this to
    /// detect missing events.
    pub previous: EntryNumber,
    /// Whether a command or query is waiting for these events to be acknowledged. If so, the client
    /// acknowledges them immediately in a separate frame.
    pub atomic: bool,
    /// The length of each body, in bytes.
    pub bodies: Vec<u32>,
    /// The events in order, each as a resource instance and the position of its body in `bodies`. Several
    /// events may share a body.
    pub parts: Vec<(InstanceId, u32)>,
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndReason {
    /// The leader didn't hear from the client within the session timeout, or the cluster abandoned the
    /// session and stopped counting its keep-alives.
    Expired,
    /// The client closed the session.
    Closed,
    /// The cluster has no such session.
    Unknown,
    /// The session was replaced by a newer session with the same client ID.
    TakenOver,
    /// The client presented a wrong key.
    WrongKey,
    /// The client has seen history that the cluster doesn't have, because all servers were restored from
    /// older copies of their data.
    Restored,
}
