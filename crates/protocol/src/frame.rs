//! Encoding and decoding of the `Frame` type. [`codec`](crate::codec) describes the layout.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Buf, Bytes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::access::AccessToken;
use crate::bootstrap::BootstrapMessage;
use crate::client::{ClientRequest, ClientResponse};
use crate::codec::{DecodeError, FrameBuffer, from_bytes, take_from_bytes};
use crate::digest::DigestReport;
use crate::entry::{Entry, EntryId, EntryKind};
use crate::handshake::{Hello, Refusal};
use crate::ids::{GroupId, Index, Round, Term};
use crate::introduction::Introduction;
use crate::kinds::*;
use crate::nameplate::Nameplate;
use crate::peer::{AppendEntries, InstallSnapshot, PeerMessage, SnapshotMeta};
use crate::relay::RelayedClient;
use crate::server_message::ServerMessage;
use crate::setup::Setup;
use crate::time::ClusterTime;

/// A message on a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The handshake, which each side of a connection sends before any requests or Raft messages.
    Hello(Hello),
    /// Sent instead of a [`Hello`] to reject the connection.
    Refusal(Refusal),
    /// Reports the name of the sender's cluster before the handshake, and asks for the receiver's.
    Nameplate(Nameplate),
    /// The handshake that a [relay](crate::relay) and its destination send to each other.
    RelayHello(Hello),
    /// A relay's notice to its destination that, from now on, the connection belongs to the given client.
    RelayedClient(RelayedClient),
    /// Checks whether the other side is alive, by asking for a [`Pong`](Frame::Pong) with the same number.
    Ping(u64),
    /// The response to [`Ping`](Frame::Ping).
    Pong(u64),
    /// A message for forming or joining a cluster.
    Bootstrap(BootstrapMessage),
    /// The resource types and features that the sender's binary supports, each with its highest version. A
    /// server sends this to its peers soon after the handshake.
    Kinds(Vec<(String, u16)>),
    /// A follower's digests, which the leader compares with its own.
    Digests(DigestReport),
    /// Tells the receiver that its state differs from that of most servers, and will be replaced by a
    /// snapshot. No supported version sends this frame.
    Replace,
    /// The access token of the side that opened the connection, which it sends before its [`Hello`].
    Token(AccessToken),
    /// A Raft message.
    Peer(PeerMessage),
    /// Any other message between servers.
    Server(ServerMessage),
    /// A frame from a client.
    Request(ClientRequest),
    /// A frame to a client.
    Response(ClientResponse),
}

/// The size of the fixed fields at the start of every frame: its type, group ID and header length.
pub(crate) const FIXED: usize = 9;

#[derive(Serialize, Deserialize)]
struct AppendEntriesHeader {
    term: Term,
    prev: EntryId,
    leader_commit: Index,
    last_index: Index,
    time: ClusterTime,
    promise_ms: u32,
    round: Round,
    entries: Vec<EntryHeader>,
}

/// The header of one entry in an `AppendEntries` frame. The entry's index is implied by its position in the
/// list.
#[derive(Serialize, Deserialize)]
struct EntryHeader {
    term: Term,
    time: ClusterTime,
    kind: u8,
    length: u32,
}

#[derive(Serialize, Deserialize)]
struct InstallSnapshotHeader {
    term: Term,
    meta: SnapshotMeta,
    offset: u64,
    done: bool,
    time: ClusterTime,
    round: Round,
}

impl Frame {
    /// Encodes the frame for the transport.
    #[must_use]
    pub fn encode(&self, group: GroupId) -> Bytes {
        self.encode_in(&mut FrameBuffer::default(), group)
    }

    pub(crate) fn encode_in(&self, out: &mut FrameBuffer, group: GroupId) -> Bytes {
        match self {
            Frame::Hello(hello) => out.frame(HELLO, group, hello, &[]),
            Frame::Refusal(refusal) => out.frame(REFUSAL, group, refusal, &[]),
            Frame::Nameplate(plate) => out.frame(NAMEPLATE, group, plate, &[]),
            Frame::RelayHello(hello) => out.frame(RELAY_HELLO, group, hello, &[]),
            Frame::RelayedClient(client) => out.frame(RELAYED_CLIENT, group, client, &[]),
            Frame::Ping(token) => out.frame(PING, group, token, &[]),
            Frame::Pong(token) => out.frame(PONG, group, token, &[]),
            Frame::Bootstrap(message) => out.frame(BOOTSTRAP, group, message, &[]),
            Frame::Kinds(kinds) => out.frame(KINDS, group, kinds, &[]),
            Frame::Digests(report) => out.frame(DIGEST_REPORT, group, report, &[]),
            Frame::Replace => out.frame(REPLACE, group, &(), &[]),
            Frame::Token(token) => out.frame(TOKEN, group, token, &[]),
            Frame::Peer(message) => encode_peer(out, group, message),
            Frame::Server(message) => message.encode_in(out, group),
            Frame::Request(request) => encode_request(out, group, request),
            Frame::Response(response) => encode_response(out, group, response),
        }
    }

    /// Decodes the first frame of a connection, which must be an access token, a nameplate, a handshake or the
    /// rejection of a handshake. Any other frame is rejected without being parsed.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't exactly one such frame for the default group.
    pub fn decode_first(bytes: &Bytes) -> Result<Frame, DecodeError> {
        match bytes.first() {
            Some(&(HELLO | REFUSAL | TOKEN | NAMEPLATE | RELAY_HELLO)) => Frame::decode(bytes),
            Some(&other) => Err(DecodeError::UnknownKind(other)),
            None => Err(DecodeError::Truncated),
        }
    }

    /// Decodes a frame. Payloads are slices of `bytes` rather than copies.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't exactly one frame of a known type for the default group.
    pub fn decode(bytes: &Bytes) -> Result<Frame, DecodeError> {
        let raw = Raw::new(bytes.clone())?;
        match raw.kind {
            HELLO => raw.only(Frame::Hello),
            REFUSAL => raw.only(Frame::Refusal),
            NAMEPLATE => {
                let (plate, _): (Nameplate, _) = raw.start_of_header()?;
                plate.is_valid().then_some(Frame::Nameplate(plate)).ok_or(DecodeError::Malformed)
            }
            RELAY_HELLO => raw.only(Frame::RelayHello),
            RELAYED_CLIENT => raw.only(Frame::RelayedClient),
            PING => raw.only(Frame::Ping),
            PONG => raw.only(Frame::Pong),
            BOOTSTRAP => raw.only(Frame::Bootstrap),
            KINDS => raw.only(Frame::Kinds),
            DIGEST_REPORT => raw.only(Frame::Digests),
            REPLACE => raw.only(|()| Frame::Replace),
            TOKEN => raw.only(Frame::Token),
            PRE_VOTE..=CONFIGURE => decode_peer(raw).map(Frame::Peer),
            RESIGNATION | QUERY_COUNT | CHECKSUM_REQUEST..=READ_INDEX_REPLY | ADDRESS_REPORT => {
                ServerMessage::from_raw(raw).map(Frame::Server)
            }
            OPEN..=RELAY_REQUEST | SETUP_REQUEST | UPGRADE_REQUEST | BACKUP_REPORT | SPARE | SKIP => {
                decode_request(raw).map(Frame::Request)
            }
            OPENED..=DENIED
            | RELAY_GRANTED..=EXPELLED
            | UPGRADE_STATUS
            | SPARE_INVITATION
            | LEADER_ANNOUNCEMENT => decode_response(raw).map(Frame::Response),
            other => Err(DecodeError::UnknownKind(other)),
        }
    }
}

/// Returns `true` if an encoded frame carries a command or a query.
#[doc(hidden)]
#[inline]
#[must_use]
pub fn is_call(frame: &[u8]) -> bool {
    matches!(frame.first(), Some(&(COMMAND | QUERY)))
}

impl ClientRequest {
    /// Like [`Frame::decode`], but only accepts a client's request.
    #[doc(hidden)]
    pub fn decode(frame: Bytes) -> Result<Self, DecodeError> {
        decode_request(Raw::new(frame)?)
    }
}

/// A frame whose group and header length have been validated, but whose header isn't decoded yet.
pub(crate) struct Raw {
    pub(crate) kind: u8,
    frame: Bytes,
    /// The offset at which the header ends and the tail starts.
    end: usize,
}

impl Raw {
    #[inline]
    fn new(frame: Bytes) -> Result<Self, DecodeError> {
        let fixed = frame.get(..FIXED).ok_or(DecodeError::Truncated)?;
        let group = u32::from_le_bytes([fixed[1], fixed[2], fixed[3], fixed[4]]);
        let length = u32::from_le_bytes([fixed[5], fixed[6], fixed[7], fixed[8]]) as usize;
        if group != GroupId::DEFAULT.0 {
            return Err(DecodeError::UnknownGroup(group));
        }
        let end = FIXED.checked_add(length).filter(|end| *end <= frame.len());
        Ok(Raw { kind: fixed[0], end: end.ok_or(DecodeError::Truncated)?, frame })
    }

    /// Decodes a frame that consists of exactly one value in its header.
    pub(crate) fn only<T: DeserializeOwned, F>(self, wrap: impl FnOnce(T) -> F) -> Result<F, DecodeError> {
        if self.end < self.frame.len() {
            return Err(DecodeError::Malformed);
        }
        from_bytes(&self.frame[FIXED..]).map(wrap)
    }

    fn with_tail<T: DeserializeOwned, F>(
        mut self,
        wrap: impl FnOnce(T, Bytes) -> F,
    ) -> Result<F, DecodeError> {
        let header = from_bytes(&self.frame[FIXED..self.end])?;
        self.frame.advance(self.end);
        Ok(wrap(header, self.frame))
    }

    /// Decodes a frame to which newer versions may append fields, by ignoring everything after the value.
    pub(crate) fn extensible<T: DeserializeOwned, F>(
        &self,
        wrap: impl FnOnce(T) -> F,
    ) -> Result<F, DecodeError> {
        self.start_of_header().map(|(value, _)| wrap(value))
    }

    /// Decodes the value at the start of the header, and returns it along with the rest of the header.
    pub(crate) fn start_of_header<T: DeserializeOwned>(&self) -> Result<(T, Bytes), DecodeError> {
        take_from_bytes(&self.frame.slice(FIXED..self.end))
    }

    pub(crate) fn tail(&self) -> &[u8] {
        &self.frame[self.end..]
    }
}

fn encode_peer(out: &mut FrameBuffer, group: GroupId, message: &PeerMessage) -> Bytes {
    match message {
        PeerMessage::PreVote(m) => out.frame(PRE_VOTE, group, m, &[]),
        PeerMessage::PreVoteReply(m) => out.frame(PRE_VOTE_REPLY, group, m, &[]),
        PeerMessage::RequestVote(m) => out.frame(REQUEST_VOTE, group, m, &[]),
        PeerMessage::RequestVoteReply(m) => out.frame(REQUEST_VOTE_REPLY, group, m, &[]),
        PeerMessage::AppendEntries(m) => encode_append_entries(out, group, m),
        PeerMessage::AppendEntriesReply(m) => out.frame(APPEND_ENTRIES_REPLY, group, m, &[]),
        PeerMessage::InstallSnapshot(m) => {
            let InstallSnapshot { term, offset, done, time, round, .. } = *m;
            let header = InstallSnapshotHeader { term, meta: m.meta.clone(), offset, done, time, round };
            out.frame(INSTALL_SNAPSHOT, group, &header, &[&m.data])
        }
        PeerMessage::InstallSnapshotReply(m) => out.frame(INSTALL_SNAPSHOT_REPLY, group, m, &[]),
        PeerMessage::TimeoutNow(m) => out.frame(TIMEOUT_NOW, group, m, &[]),
        PeerMessage::Configure(m) => out.frame(CONFIGURE, group, m, &[]),
    }
}

fn encode_append_entries(out: &mut FrameBuffer, group: GroupId, m: &AppendEntries) -> Bytes {
    let entries = m.entries.iter().map(|entry| EntryHeader {
        term: entry.id.term,
        time: entry.time,
        kind: entry.kind as u8,
        length: u32::try_from(entry.payload.len()).expect("payloads are bounded far below 4 GiB"),
    });
    let AppendEntries { term, prev, leader_commit, last_index, time, promise_ms, round, .. } = *m;
    let entries = entries.collect();
    let header =
        AppendEntriesHeader { term, prev, leader_commit, last_index, time, promise_ms, round, entries };
    let payloads: Vec<&[u8]> = m.entries.iter().map(|entry| &entry.payload[..]).collect();
    out.frame(APPEND_ENTRIES, group, &header, &payloads)
}

fn decode_peer(raw: Raw) -> Result<PeerMessage, DecodeError> {
    match raw.kind {
        PRE_VOTE => raw.only(PeerMessage::PreVote),
        PRE_VOTE_REPLY => raw.only(PeerMessage::PreVoteReply),
        REQUEST_VOTE => raw.only(PeerMessage::RequestVote),
        REQUEST_VOTE_REPLY => raw.only(PeerMessage::RequestVoteReply),
        APPEND_ENTRIES => decode_append_entries(raw),
        APPEND_ENTRIES_REPLY => raw.only(PeerMessage::AppendEntriesReply),
        INSTALL_SNAPSHOT => raw.with_tail(|header, data| {
            let InstallSnapshotHeader { term, meta, offset, done, time, round } = header;
            PeerMessage::InstallSnapshot(InstallSnapshot { term, meta, offset, data, done, time, round })
        }),
        INSTALL_SNAPSHOT_REPLY => raw.only(PeerMessage::InstallSnapshotReply),
        TIMEOUT_NOW => raw.only(PeerMessage::TimeoutNow),
        CONFIGURE => raw.only(PeerMessage::Configure),
        other => Err(DecodeError::UnknownKind(other)),
    }
}

fn decode_append_entries(raw: Raw) -> Result<PeerMessage, DecodeError> {
    let (header, tail): (AppendEntriesHeader, _) = raw.with_tail(|header, tail| (header, tail))?;
    let mut entries = Vec::with_capacity(header.entries.len());
    let mut at = 0usize;
    let mut index = header.prev.index;
    for entry in &header.entries {
        let end = at.checked_add(entry.length as usize).filter(|end| *end <= tail.len());
        let end = end.ok_or(DecodeError::Truncated)?;
        if index.0 == u64::MAX {
            return Err(DecodeError::Malformed);
        }
        index = index.next();
        entries.push(Entry {
            id: EntryId::new(entry.term, index),
            time: entry.time,
            kind: EntryKind::from_number(entry.kind).ok_or(DecodeError::UnknownKind(entry.kind))?,
            payload: tail.slice(at..end),
        });
        at = end;
    }
    if at != tail.len() {
        return Err(DecodeError::Malformed);
    }
    let AppendEntriesHeader { term, prev, leader_commit, last_index, time, promise_ms, round, .. } = header;
    let message = AppendEntries { term, prev, leader_commit, last_index, time, promise_ms, round, entries };
    Ok(PeerMessage::AppendEntries(message))
}

fn encode_request(out: &mut FrameBuffer, group: GroupId, request: &ClientRequest) -> Bytes {
    match request {
        ClientRequest::Open(open) => out.frame(OPEN, group, open, &[]),
        ClientRequest::Attach(attach) => out.frame(ATTACH, group, attach, &[]),
        ClientRequest::Command(entry) => out.frame(COMMAND, group, &(), &[entry]),
        ClientRequest::Query(header, body) => out.frame(QUERY, group, header, &[body]),
        ClientRequest::KeepAlive(keep_alive) => out.frame(KEEP_ALIVE, group, keep_alive, &[]),
        ClientRequest::Acknowledge { event } => out.frame(ACKNOWLEDGE, group, event, &[]),
        ClientRequest::Close => out.frame(CLOSE, group, &(), &[]),
        ClientRequest::Status => out.frame(STATUS_REQUEST, group, &(), &[]),
        ClientRequest::Manage(manage) => out.frame(MANAGE, group, manage, &[]),
        ClientRequest::Seen(seen) => out.frame(SEEN, group, seen, &[]),
        ClientRequest::Counters => out.frame(COUNTERS_REQUEST, group, &(), &[]),
        ClientRequest::Backup(asked) => out.frame(BACKUP_REQUEST, group, asked, &[]),
        ClientRequest::Introduction(introduction) => out.frame(INTRODUCTION, group, introduction, &[]),
        ClientRequest::Relay(destination) => out.frame(RELAY_REQUEST, group, destination, &[]),
        ClientRequest::Spare => out.frame(SPARE, group, &(), &[]),
        ClientRequest::Setup => out.frame(SETUP_REQUEST, group, &(), &[]),
        ClientRequest::Upgrade(action) => out.frame(UPGRADE_REQUEST, group, action, &[]),
        ClientRequest::BackupReport => out.frame(BACKUP_REPORT, group, &(), &[]),
        ClientRequest::Skip(past) => out.frame(SKIP, group, past, &[]),
    }
}

fn decode_request(raw: Raw) -> Result<ClientRequest, DecodeError> {
    match raw.kind {
        OPEN => raw.only(ClientRequest::Open),
        ATTACH => raw.only(ClientRequest::Attach),
        COMMAND => raw.with_tail(|(), tail| ClientRequest::Command(tail)),
        QUERY => raw.with_tail(ClientRequest::Query),
        KEEP_ALIVE => raw.only(ClientRequest::KeepAlive),
        ACKNOWLEDGE => raw.only(|event| ClientRequest::Acknowledge { event }),
        CLOSE => raw.only(|()| ClientRequest::Close),
        STATUS_REQUEST => raw.only(|()| ClientRequest::Status),
        MANAGE => raw.only(ClientRequest::Manage),
        SEEN => raw.only(ClientRequest::Seen),
        COUNTERS_REQUEST => raw.only(|()| ClientRequest::Counters),
        BACKUP_REQUEST => raw.only(ClientRequest::Backup),
        INTRODUCTION => raw.only(|sent: Introduction| ClientRequest::Introduction(sent.bounded().into())),
        RELAY_REQUEST => raw.only(ClientRequest::Relay),
        SPARE => raw.only(|()| ClientRequest::Spare),
        SETUP_REQUEST => raw.only(|()| ClientRequest::Setup),
        UPGRADE_REQUEST => raw.extensible(ClientRequest::Upgrade),
        BACKUP_REPORT => raw.only(|()| ClientRequest::BackupReport),
        SKIP => raw.extensible(ClientRequest::Skip),
        other => Err(DecodeError::UnknownKind(other)),
    }
}

pub(crate) fn encode_response(out: &mut FrameBuffer, group: GroupId, response: &ClientResponse) -> Bytes {
    match response {
        ClientResponse::Opened(opened) => out.frame(OPENED, group, opened, &[]),
        ClientResponse::Attached(attached) => out.frame(ATTACHED, group, attached, &[]),
        ClientResponse::Reply(header, body) => out.frame(REPLY, group, header, &[body]),
        ClientResponse::NotLogged { sequence, reason } => {
            out.frame(NOT_LOGGED, group, &(sequence, reason), &[])
        }
        ClientResponse::Gap { expected } => out.frame(GAP, group, expected, &[]),
        ClientResponse::Answer(header, body) => out.frame(ANSWER, group, header, &[body]),
        ClientResponse::NotAnswered { ticket, reason } => {
            out.frame(NOT_ANSWERED, group, &(ticket, reason), &[])
        }
        ClientResponse::Confirmed { contact } => out.frame(CONFIRMED, group, contact, &[]),
        ClientResponse::Event(header, bodies) => out.frame(EVENT, group, header, &[bodies]),
        ClientResponse::NotLeader { leader, term } => out.frame(NOT_LEADER, group, &(leader, term), &[]),
        ClientResponse::Ended { session, reason } => out.frame(ENDED, group, &(session, reason), &[]),
        ClientResponse::Status(status) => out.frame(STATUS, group, &**status, &[]),
        ClientResponse::Refused { detail } => out.frame(REFUSED, group, detail, &[]),
        ClientResponse::Managed(managed) => out.frame(MANAGED, group, managed, &[]),
        ClientResponse::Servers(servers) => out.frame(SERVERS, group, servers, &[]),
        ClientResponse::History(history) => out.frame(HISTORY, group, history, &[]),
        ClientResponse::Counters(counters) => out.frame(COUNTERS, group, counters, &[]),
        ClientResponse::Denied(denial) => out.frame(DENIED, group, denial, &[]),
        ClientResponse::Backup(answer, bytes) => out.frame(BACKUP, group, answer, &[bytes]),
        ClientResponse::MissingRight(missing) => out.frame(MISSING_RIGHT, group, missing, &[]),
        ClientResponse::Expelled(expelled) => out.frame(EXPELLED, group, expelled, &[]),
        ClientResponse::RelayGranted => out.frame(RELAY_GRANTED, group, &(), &[]),
        ClientResponse::Invitation(invitation) => out.frame(SPARE_INVITATION, group, invitation, &[]),
        ClientResponse::Announcement(leader) => out.frame(LEADER_ANNOUNCEMENT, group, leader, &[]),
        ClientResponse::Setup(setup) => setup.encode_in(out, group),
        ClientResponse::Upgrade(status) => out.frame(UPGRADE_STATUS, group, status, &[]),
    }
}

fn decode_response(raw: Raw) -> Result<ClientResponse, DecodeError> {
    match raw.kind {
        OPENED => raw.only(ClientResponse::Opened),
        ATTACHED => raw.only(ClientResponse::Attached),
        REPLY => raw.with_tail(ClientResponse::Reply),
        NOT_LOGGED => raw.only(|(sequence, reason)| ClientResponse::NotLogged { sequence, reason }),
        GAP => raw.only(|expected| ClientResponse::Gap { expected }),
        ANSWER => raw.with_tail(ClientResponse::Answer),
        NOT_ANSWERED => raw.only(|(ticket, reason)| ClientResponse::NotAnswered { ticket, reason }),
        CONFIRMED => raw.only(|contact| ClientResponse::Confirmed { contact }),
        EVENT => raw.with_tail(ClientResponse::Event),
        NOT_LEADER => raw.only(|(leader, term)| ClientResponse::NotLeader { leader, term }),
        ENDED => raw.only(|(session, reason)| ClientResponse::Ended { session, reason }),
        STATUS => raw.only(ClientResponse::Status),
        REFUSED => raw.only(|detail| ClientResponse::Refused { detail }),
        MANAGED => raw.only(ClientResponse::Managed),
        SERVERS => raw.only(ClientResponse::Servers),
        HISTORY => raw.only(ClientResponse::History),
        COUNTERS => raw.only(ClientResponse::Counters),
        DENIED => raw.only(ClientResponse::Denied),
        BACKUP => raw.with_tail(ClientResponse::Backup),
        MISSING_RIGHT => raw.extensible(ClientResponse::MissingRight),
        EXPELLED => raw.with_tail(|expelled, _| ClientResponse::Expelled(expelled)),
        RELAY_GRANTED => raw.only(|()| ClientResponse::RelayGranted),
        SPARE_INVITATION => raw.with_tail(|invitation, _| ClientResponse::Invitation(invitation)),
        LEADER_ANNOUNCEMENT => raw.with_tail(|leader, _| ClientResponse::Announcement(leader)),
        SETUP => {
            let (setup, rest): (Setup, _) = raw.start_of_header()?;
            Ok(ClientResponse::Setup(setup.with_added_fields(&rest).into()))
        }
        UPGRADE_STATUS => raw.extensible(ClientResponse::Upgrade),
        other => Err(DecodeError::UnknownKind(other)),
    }
}
