//! [`Invariant::NoVoteDuringRepair`]: a server that lost data doesn't take part in elections until it has
//! repaired its log.
//!
//! This is why the copies that the server lost can still count toward committing an entry. The quorum that
//! stored a committed entry and the quorum that elects a later leader always have a server in common. That
//! server voted, so it either never lost the entry or has already recovered it.

use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{EntryId, Index};
use atomix_raft::Role;

use crate::sim::checks::{Check, Invariant};
use crate::sim::history::History;
use crate::sim::history::logs::LogImage;

/// Before a server votes again, it has all committed data that it had acknowledged.
pub(crate) fn check_repair_ends(history: &History, server: usize) -> Check {
    let disk = history.disk(server);
    check_has_everything(history, server, &disk.durable, disk.snapshot)
}

pub(crate) fn check_has_everything(
    history: &History,
    server: usize,
    log: &LogImage,
    snapshot: EntryId,
) -> Check {
    for (lost_snapshot, lost) in &history.disk(server).lost {
        let committed = |index: Index| history.ledger.chain_at(index);
        let mut last = lost.last().index.min(history.ledger.last());
        while last > lost.base.index && lost.at(last).map(|(_, chain)| chain) != committed(last) {
            last = Index(last.0 - 1);
        }
        let last = last.max(lost_snapshot.index);
        let held = snapshot.index >= last
            || log.base.index >= last
            || log.at(last).is_some_and(|(_, chain)| Some(chain) == committed(last));
        let has = log.last();
        check!(
            Invariant::NoVoteDuringRepair,
            held,
            "votes again with {has} behind {snapshot}, but acknowledged {last}"
        )?;
    }
    Ok(())
}

/// A repairing server stays a follower.
pub(crate) fn check_role(history: &History, server: usize, role: Option<Role>) -> Check {
    let until = history.disk(server).repair_until;
    let follows = role.is_none_or(|role| role == Role::Follower);
    check!(
        Invariant::NoVoteDuringRepair,
        until.is_none() || follows,
        "must not vote until {until:?}, and is {role:?}"
    )
}

/// A repairing server requests no votes and gives none.
pub(crate) fn check_message(history: &History, server: usize, message: &PeerMessage) -> Check {
    let takes_part = match message {
        PeerMessage::PreVote(_) | PeerMessage::RequestVote(_) => true,
        PeerMessage::PreVoteReply(reply) => reply.granted,
        PeerMessage::RequestVoteReply(reply) => reply.granted,
        _ => false,
    };
    let until = history.disk(server).repair_until;
    check!(
        Invariant::NoVoteDuringRepair,
        !takes_part || until.is_none(),
        "must not vote until {until:?}, and says {message:?}"
    )
}
