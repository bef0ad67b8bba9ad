//! Frame layout and encoding.
//!
//! A frame is the unit that a transport delivers: `kind u8 | group u32 LE | header length u32 LE | header |
//! tail`. The header is encoded by postcard. The tail holds opaque bytes, such as payloads, and is never
//! copied when a frame is decoded.
//!
//! Decoders accept any input: they check lengths before they allocate, and reject left-over bytes.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::access::AccessToken;
use crate::bootstrap::BootstrapMessage;
use crate::client::{ClientRequest, ClientResponse};
use crate::digest::DigestReport;
use crate::entry::{Entry, EntryId, EntryKind};
use crate::handshake::{Hello, Refusal};
use crate::ids::{GroupId, Index, Round, Term};
use crate::kinds::*;
use crate::peer::{AppendEntries, InstallSnapshot, PeerMessage, SnapshotMeta};
use crate::time::ClusterTime;

pub use crate::parts::{put_part, take_part};

/// Why bytes from outside were rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input is shorter than its layout requires.
    #[error("the input is truncated")]
    Truncated,
    /// This version does not know the kind.
    #[error("this version does not know kind {0}")]
    UnknownKind(u8),
    /// A header does not decode, or bytes are left over.
    #[error("the input is malformed")]
    Malformed,
    /// The frame belongs to another Raft group.
    #[error("unknown Raft group {0}")]
    UnknownGroup(u32),
}

/// Encodes a value by postcard.
///
/// # Panics
/// Never for the types of this crate: encoding into memory can't fail.
#[must_use]
pub fn to_bytes<T: Serialize + ?Sized>(value: &T) -> Bytes {
    // Most values are small. They get one allocation of their exact length, where a growing vector needs
    // several.
    if let Ok(small) = postcard::to_slice(value, &mut [0; 1_024]) {
        return Bytes::copy_from_slice(small);
    }
    Bytes::from(postcard::to_allocvec(value).expect("encoding into memory can't fail"))
}

/// Decodes a value that must fill `bytes`.
///
/// # Errors
/// If the bytes are not exactly one such value.
pub fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(DecodeError::Malformed),
    }
}

/// Decodes a value from the front and returns it with the remaining bytes, which share `bytes`.
///
/// # Errors
/// If `bytes` does not begin with such a value.
pub fn take_from_bytes<T: DeserializeOwned>(bytes: &Bytes) -> Result<(T, Bytes), DecodeError> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|_| DecodeError::Malformed)?;
    let used = bytes.len() - rest.len();
    Ok((value, bytes.slice(used..)))
}

/// Encodes `tag | header | tail` into one buffer.
#[must_use]
pub fn tagged<T: Serialize + ?Sized>(tag: u8, header: &T, tail: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(64 + tail.len());
    out.push(tag);
    let mut out = postcard::to_extend(header, out).expect("encoding into memory can't fail");
    out.extend_from_slice(tail);
    Bytes::from(out)
}

/// Splits the tag from the bytes after it.
///
/// # Errors
/// If `bytes` is empty.
pub fn split_tag(bytes: &Bytes) -> Result<(u8, Bytes), DecodeError> {
    match bytes.first() {
        Some(tag) => Ok((*tag, bytes.slice(1..))),
        None => Err(DecodeError::Truncated),
    }
}

/// Any frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The first frame in each direction.
    Hello(Hello),
    /// Sent instead of a [`Hello`] to reject the connection.
    Refusal(Refusal),
    /// Asks for a [`Pong`](Frame::Pong) with the same number, to see whether the other end is alive.
    Ping(u64),
    /// Answer to [`Ping`](Frame::Ping).
    Pong(u64),
    /// Forms a cluster, or requests membership.
    Bootstrap(BootstrapMessage),
    /// Resource kinds that the sender's binary supports, each with its highest operation. The first frame
    /// after the handshake between servers.
    Kinds(Vec<(String, u16)>),
    /// Hashes of a follower's state machine, for its leader.
    Traces(DigestReport),
    /// From a leader: the receiver's state differs from that of most servers, and a snapshot will replace it.
    /// Repeated until that is done.
    Replace,
    /// Names the sender. It precedes the [`Hello`] of the end that has dialled.
    Token(AccessToken),
    /// A message between servers.
    Peer(PeerMessage),
    /// A frame from a client.
    Request(ClientRequest),
    /// A frame to a client.
    Response(ClientResponse),
}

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

/// The entry's index follows from its position in the list.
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
        match self {
            Frame::Hello(hello) => frame(HELLO, group, hello, &[]),
            Frame::Refusal(refusal) => frame(REFUSAL, group, refusal, &[]),
            Frame::Ping(token) => frame(PING, group, token, &[]),
            Frame::Pong(token) => frame(PONG, group, token, &[]),
            Frame::Bootstrap(message) => frame(BOOTSTRAP, group, message, &[]),
            Frame::Kinds(kinds) => frame(KINDS, group, kinds, &[]),
            Frame::Traces(report) => frame(DIGEST_REPORT, group, report, &[]),
            Frame::Replace => frame(REPLACE, group, &(), &[]),
            Frame::Token(token) => frame(TOKEN, group, token, &[]),
            Frame::Peer(message) => encode_peer(group, message),
            Frame::Request(request) => encode_request(group, request),
            Frame::Response(response) => encode_response(group, response),
        }
    }

    /// Decodes the first frame of a link, which must be a token, a handshake or its refusal. The bytes of any
    /// other frame are not parsed.
    ///
    /// # Errors
    /// If the bytes are not exactly one such frame in the default group.
    pub fn decode_first(bytes: &Bytes) -> Result<Frame, DecodeError> {
        match bytes.first() {
            Some(&(HELLO | REFUSAL | TOKEN)) => Frame::decode(bytes),
            Some(&other) => Err(DecodeError::UnknownKind(other)),
            None => Err(DecodeError::Truncated),
        }
    }

    /// Decodes a frame. Payloads share `bytes`.
    ///
    /// # Errors
    /// If the bytes are not exactly one frame of a kind that this version knows, in the default group.
    pub fn decode(bytes: &Bytes) -> Result<Frame, DecodeError> {
        let fixed = bytes.get(..FIXED).ok_or(DecodeError::Truncated)?;
        let kind = fixed[0];
        let group = u32::from_le_bytes([fixed[1], fixed[2], fixed[3], fixed[4]]);
        let length = u32::from_le_bytes([fixed[5], fixed[6], fixed[7], fixed[8]]) as usize;
        if group != GroupId::DEFAULT.0 {
            return Err(DecodeError::UnknownGroup(group));
        }
        let end =
            FIXED.checked_add(length).filter(|end| *end <= bytes.len()).ok_or(DecodeError::Truncated)?;
        let raw = Raw { kind, header: &bytes[FIXED..end], tail: bytes.slice(end..) };
        match kind {
            HELLO => raw.only(Frame::Hello),
            REFUSAL => raw.only(Frame::Refusal),
            PING => raw.only(Frame::Ping),
            PONG => raw.only(Frame::Pong),
            BOOTSTRAP => raw.only(Frame::Bootstrap),
            KINDS => raw.only(Frame::Kinds),
            DIGEST_REPORT => raw.only(Frame::Traces),
            REPLACE => raw.only(|()| Frame::Replace),
            TOKEN => raw.only(Frame::Token),
            PRE_VOTE..=CONFIGURE => decode_peer(raw).map(Frame::Peer),
            OPEN..=COUNTERS_REQUEST => decode_request(raw).map(Frame::Request),
            OPENED..=DENIED => decode_response(raw).map(Frame::Response),
            other => Err(DecodeError::UnknownKind(other)),
        }
    }
}

struct Raw<'a> {
    kind: u8,
    header: &'a [u8],
    tail: Bytes,
}

impl Raw<'_> {
    fn only<T: DeserializeOwned, F>(self, wrap: impl FnOnce(T) -> F) -> Result<F, DecodeError> {
        if !self.tail.is_empty() {
            return Err(DecodeError::Malformed);
        }
        from_bytes(self.header).map(wrap)
    }

    fn with_tail<T: DeserializeOwned, F>(self, wrap: impl FnOnce(T, Bytes) -> F) -> Result<F, DecodeError> {
        Ok(wrap(from_bytes(self.header)?, self.tail))
    }
}

/// Decodes a frame of this kind, for which [`Frame`] has no variant. Later versions may add fields at its end.
pub(crate) fn later_frame<T: DeserializeOwned>(kind: u8, frame: &Bytes) -> Option<(T, Bytes)> {
    if frame.first() != Some(&kind) || frame.len() < FIXED {
        return None;
    }
    take_from_bytes(&frame.slice(FIXED..)).ok()
}

pub(crate) fn frame<T: Serialize + ?Sized>(kind: u8, group: GroupId, header: &T, tail: &[&[u8]]) -> Bytes {
    let tail_length: usize = tail.iter().map(|part| part.len()).sum();
    let mut out = Vec::with_capacity(FIXED + 96 + tail_length);
    out.push(kind);
    out.extend_from_slice(&group.0.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    let mut out = postcard::to_extend(header, out).expect("encoding into memory can't fail");
    let length = u32::try_from(out.len() - FIXED).expect("headers are far below 4 GiB");
    out[5..FIXED].copy_from_slice(&length.to_le_bytes());
    for part in tail {
        out.extend_from_slice(part);
    }
    Bytes::from(out)
}

fn encode_peer(group: GroupId, message: &PeerMessage) -> Bytes {
    match message {
        PeerMessage::PreVote(m) => frame(PRE_VOTE, group, m, &[]),
        PeerMessage::PreVoteReply(m) => frame(PRE_VOTE_REPLY, group, m, &[]),
        PeerMessage::RequestVote(m) => frame(REQUEST_VOTE, group, m, &[]),
        PeerMessage::RequestVoteReply(m) => frame(REQUEST_VOTE_REPLY, group, m, &[]),
        PeerMessage::AppendEntries(m) => encode_append_entries(group, m),
        PeerMessage::AppendEntriesReply(m) => frame(APPEND_ENTRIES_REPLY, group, m, &[]),
        PeerMessage::InstallSnapshot(m) => {
            let InstallSnapshot { term, offset, done, time, round, .. } = *m;
            let header = InstallSnapshotHeader { term, meta: m.meta.clone(), offset, done, time, round };
            frame(INSTALL_SNAPSHOT, group, &header, &[&m.data])
        }
        PeerMessage::InstallSnapshotReply(m) => frame(INSTALL_SNAPSHOT_REPLY, group, m, &[]),
        PeerMessage::TimeoutNow(m) => frame(TIMEOUT_NOW, group, m, &[]),
        PeerMessage::Configure(m) => frame(CONFIGURE, group, m, &[]),
    }
}

fn encode_append_entries(group: GroupId, m: &AppendEntries) -> Bytes {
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
    frame(APPEND_ENTRIES, group, &header, &payloads)
}

fn decode_peer(raw: Raw<'_>) -> Result<PeerMessage, DecodeError> {
    match raw.kind {
        PRE_VOTE => raw.only(PeerMessage::PreVote),
        PRE_VOTE_REPLY => raw.only(PeerMessage::PreVoteReply),
        REQUEST_VOTE => raw.only(PeerMessage::RequestVote),
        REQUEST_VOTE_REPLY => raw.only(PeerMessage::RequestVoteReply),
        APPEND_ENTRIES => decode_append_entries(&raw),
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

fn decode_append_entries(raw: &Raw<'_>) -> Result<PeerMessage, DecodeError> {
    let header: AppendEntriesHeader = from_bytes(raw.header)?;
    let mut entries = Vec::with_capacity(header.entries.len());
    let mut at = 0usize;
    let mut index = header.prev.index;
    for entry in &header.entries {
        let end = at.checked_add(entry.length as usize).filter(|end| *end <= raw.tail.len());
        let end = end.ok_or(DecodeError::Truncated)?;
        if index.0 == u64::MAX {
            return Err(DecodeError::Malformed);
        }
        index = index.next();
        entries.push(Entry {
            id: EntryId::new(entry.term, index),
            time: entry.time,
            kind: EntryKind::from_number(entry.kind).ok_or(DecodeError::UnknownKind(entry.kind))?,
            payload: raw.tail.slice(at..end),
        });
        at = end;
    }
    if at != raw.tail.len() {
        return Err(DecodeError::Malformed);
    }
    let AppendEntriesHeader { term, prev, leader_commit, last_index, time, promise_ms, round, .. } = header;
    let message = AppendEntries { term, prev, leader_commit, last_index, time, promise_ms, round, entries };
    Ok(PeerMessage::AppendEntries(message))
}

fn encode_request(group: GroupId, request: &ClientRequest) -> Bytes {
    match request {
        ClientRequest::Open(open) => frame(OPEN, group, open, &[]),
        ClientRequest::Attach(attach) => frame(ATTACH, group, attach, &[]),
        ClientRequest::Command(entry) => frame(COMMAND, group, &(), &[entry]),
        ClientRequest::Query(header, body) => frame(QUERY, group, header, &[body]),
        ClientRequest::KeepAlive(keep_alive) => frame(KEEP_ALIVE, group, keep_alive, &[]),
        ClientRequest::Acknowledge { event } => frame(ACKNOWLEDGE, group, event, &[]),
        ClientRequest::Close => frame(CLOSE, group, &(), &[]),
        ClientRequest::Status => frame(STATUS_REQUEST, group, &(), &[]),
        ClientRequest::Manage(manage) => frame(MANAGE, group, manage, &[]),
        ClientRequest::Seen(seen) => frame(SEEN, group, seen, &[]),
        ClientRequest::Counters => frame(COUNTERS_REQUEST, group, &(), &[]),
        ClientRequest::Backup(asked) => frame(BACKUP_REQUEST, group, asked, &[]),
    }
}

fn decode_request(raw: Raw<'_>) -> Result<ClientRequest, DecodeError> {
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
        other => Err(DecodeError::UnknownKind(other)),
    }
}

fn encode_response(group: GroupId, response: &ClientResponse) -> Bytes {
    match response {
        ClientResponse::Opened(opened) => frame(OPENED, group, opened, &[]),
        ClientResponse::Attached(attached) => frame(ATTACHED, group, attached, &[]),
        ClientResponse::Reply(header, body) => frame(REPLY, group, header, &[body]),
        ClientResponse::NotLogged { sequence, reason } => frame(NOT_LOGGED, group, &(sequence, reason), &[]),
        ClientResponse::Gap { expected } => frame(GAP, group, expected, &[]),
        ClientResponse::Answer(header, body) => frame(ANSWER, group, header, &[body]),
        ClientResponse::NotAnswered { ticket, reason } => frame(NOT_ANSWERED, group, &(ticket, reason), &[]),
        ClientResponse::Confirmed { contact } => frame(CONFIRMED, group, contact, &[]),
        ClientResponse::Event(header, bodies) => frame(EVENT, group, header, &[bodies]),
        ClientResponse::NotLeader { leader, term } => frame(NOT_LEADER, group, &(leader, term), &[]),
        ClientResponse::Ended { session, reason } => frame(ENDED, group, &(session, reason), &[]),
        ClientResponse::Status(status) => frame(STATUS, group, &**status, &[]),
        ClientResponse::Refused { detail } => frame(REFUSED, group, detail, &[]),
        ClientResponse::Managed(managed) => frame(MANAGED, group, managed, &[]),
        ClientResponse::Servers(servers) => frame(SERVERS, group, servers, &[]),
        ClientResponse::History(history) => frame(HISTORY, group, history, &[]),
        ClientResponse::Counters(counters) => frame(COUNTERS, group, counters, &[]),
        ClientResponse::Denied(denial) => frame(DENIED, group, denial, &[]),
        ClientResponse::Backup(answer, bytes) => frame(BACKUP, group, answer, &[bytes]),
    }
}

fn decode_response(raw: Raw<'_>) -> Result<ClientResponse, DecodeError> {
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
        other => Err(DecodeError::UnknownKind(other)),
    }
}
