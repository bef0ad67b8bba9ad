//! Shorthand for constructing and filtering messages and entries in tests.

use atomix_protocol::peer::{
    AppendEntries, AppendEntriesReply, AppendOutcome, PeerMessage, PreVote, PreVoteReply, RequestVote,
    RequestVoteReply,
};
use atomix_protocol::{
    ClusterTime, Configuration, Entry, EntryId, EntryKind, Index, Member, MemberKind, Round, ServerId, Term,
};
use atomix_raft::Output;
use bytes::Bytes;

use super::members::member;

/// A server's id.
pub(crate) fn server(id: u64) -> ServerId {
    ServerId(id)
}

/// An entry id.
pub(crate) fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}

/// A command with this term and index.
pub(crate) fn entry(term: u64, index: u64) -> Entry {
    let time = ClusterTime(index.saturating_mul(10));
    Entry { id: id(term, index), time, kind: EntryKind::Session, payload: Bytes::from_static(b"entry") }
}

/// Log entries with these terms.
pub(crate) fn log(terms: &[u64]) -> Vec<Entry> {
    terms.iter().zip(1..).map(|(term, index)| entry(*term, index)).collect()
}

/// A configuration with the voters `1..=voters`, followed by learners.
pub(crate) fn configuration(voters: u64, learners: u64) -> Configuration {
    let mut members: Vec<Member> = (1..=voters).map(|id| member(id, MemberKind::Voter)).collect();
    members.extend((1..=learners).map(|id| member(voters + id, MemberKind::Learner)));
    Configuration { members, next_server_id: 10, ..Configuration::default() }
}

/// An AppendEntries message of the first round of this term.
pub(crate) fn append(term: u64, prev: EntryId, entries: Vec<Entry>, leader_commit: u64) -> PeerMessage {
    PeerMessage::AppendEntries(AppendEntries {
        term: Term(term),
        prev,
        leader_commit: Index(leader_commit),
        last_index: Index(prev.index.0.saturating_add(entries.len() as u64)),
        time: ClusterTime(1_000),
        promise_ms: 0,
        round: Round(1),
        entries,
    })
}

/// A vote request of a candidate whose log has this last entry.
pub(crate) fn request_vote(term: u64, last: EntryId) -> PeerMessage {
    PeerMessage::RequestVote(RequestVote { term: Term(term), last, transfer: None })
}

/// A pre-vote request of a server whose log has this last entry.
pub(crate) fn pre_vote(term: u64, last: EntryId) -> PeerMessage {
    PeerMessage::PreVote(PreVote { term: Term(term), last })
}

/// A granted pre-vote for the term `asked`, from a server in the term `current`.
pub(crate) fn pre_vote_granted(asked: u64, current: u64) -> PeerMessage {
    let reply = PreVoteReply { asked: Term(asked), granted: true, current: Term(current), sticky: false };
    PeerMessage::PreVoteReply(reply)
}

/// A granted vote.
pub(crate) fn vote_granted(term: u64) -> PeerMessage {
    let reply = RequestVoteReply { term: Term(term), asked: Term(term), granted: true };
    PeerMessage::RequestVoteReply(reply)
}

fn append_reply(term: u64, round: u64, outcome: AppendOutcome) -> PeerMessage {
    PeerMessage::AppendEntriesReply(AppendEntriesReply {
        term: Term(term),
        round: Round(round),
        room: true,
        abstains: false,
        outcome,
    })
}

/// The acknowledgement of a follower that has stored all entries up to `index`.
pub(crate) fn durable(term: u64, round: u64, index: u64) -> PeerMessage {
    append_reply(term, round, AppendOutcome::Durable(Index(index)))
}

/// The reply of a follower that lacks the entry `prev`.
pub(crate) fn mismatch(term: u64, round: u64, prev: EntryId, hint: EntryId) -> PeerMessage {
    append_reply(term, round, AppendOutcome::Mismatch { prev, hint })
}

/// Returns the sent messages in order.
pub(crate) fn said(outputs: &[Output]) -> Vec<PeerMessage> {
    let sent = outputs.iter().filter_map(|output| match output {
        Output::Send { message, .. } => Some(message.clone()),
        _ => None,
    });
    sent.collect()
}

/// Returns the AppendEntries messages.
pub(crate) fn appends(messages: &[PeerMessage]) -> Vec<AppendEntries> {
    let appends = messages.iter().filter_map(|message| match message {
        PeerMessage::AppendEntries(message) => Some(message.clone()),
        _ => None,
    });
    appends.collect()
}

/// Returns the replies to AppendEntries.
pub(crate) fn append_replies(messages: &[PeerMessage]) -> Vec<AppendEntriesReply> {
    let replies = messages.iter().filter_map(|message| match message {
        PeerMessage::AppendEntriesReply(reply) => Some(reply.clone()),
        _ => None,
    });
    replies.collect()
}

/// Returns whether a vote was granted. `None` if there is no reply to a vote request.
pub(crate) fn vote(messages: &[PeerMessage]) -> Option<bool> {
    messages.iter().find_map(|message| match message {
        PeerMessage::RequestVoteReply(reply) => Some(reply.granted),
        _ => None,
    })
}

/// Returns the reply to a pre-vote request.
///
/// # Panics
/// If there is none.
pub(crate) fn pre_vote_reply(messages: &[PeerMessage]) -> PreVoteReply {
    let reply = messages.iter().find_map(|message| match message {
        PeerMessage::PreVoteReply(reply) => Some(reply.clone()),
        _ => None,
    });
    reply.expect("a pre-vote is answered")
}
