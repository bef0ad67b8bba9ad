//! [`Invariant::CommitDurability`]: a committed entry is stored durably on a quorum, and never changes.

use atomix_protocol::peer::{AppendOutcome, PeerMessage};
use atomix_protocol::{EntryId, Index, ServerId};
use atomix_raft::Raft;

use crate::sim::checks::{Check, Failure, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::history::History;
use crate::sim::history::logs::{CommittedEntry, DiskRecord, chain};
use crate::sim::history::server_view::ServerView;
use crate::sim::trace::wording;

/// A follower acknowledges only entries that are on its disk.
pub(crate) fn check_acknowledgement(disk: &DiskRecord, message: &PeerMessage) -> Check {
    let PeerMessage::AppendEntriesReply(reply) = message else { return Ok(()) };
    let AppendOutcome::Durable(through) = reply.outcome else { return Ok(()) };
    let held = disk.durable.last().index.max(disk.snapshot.index);
    check!(
        Invariant::CommitDurability,
        held >= through,
        "acknowledges index {through} while its disk ends at {held}"
    )
}

/// A snapshot ends with a committed entry.
pub(crate) fn check_snapshot(history: &History, last: EntryId) -> Check {
    let committed = history.ledger.id_at(last.index);
    check!(
        Invariant::CommitDurability,
        committed == Some(last),
        "snapshot of {last}, committed is {committed:?}"
    )
}

/// A leader only counts copies that exist. A follower in a later term may have lost the copy since.
pub(crate) fn check_matches(history: &History, raft: &Raft, before: &[(ServerId, Index)]) -> Check {
    for (id, index) in raft.matches() {
        let is_old = before.iter().any(|(other, before)| *other == id && *before >= index);
        let disk = raft.configuration().member(id).and_then(|member| history.disk_of(member));
        // An entry that a full disk has refused exists only in the leader's memory.
        let entry = raft.entry_term(index).and_then(|term| history.known.find(EntryId::new(term, index)));
        let (Some(disk), Some((chain, _))) = (disk, entry) else { continue };
        let may_lack = is_old || disk.durable_hard_state.term > raft.term();
        check!(
            Invariant::CommitDurability,
            may_lack || disk.answers_for(index, *chain),
            "counts a copy of index {index} that member {id} lacks"
        )?;
    }
    Ok(())
}

/// A leader counts copies only of entries of its own term. Earlier ones are committed with them (§3.6.2).
pub(crate) fn check_own_term(history: &History, server: Node, raft: &Raft) -> Check {
    let Some(id) = history.id_at(server, raft, raft.commit_index()) else { return Ok(()) };
    let term = raft.term();
    check!(
        Invariant::CommitDurability,
        id.term == term,
        "leads term {term}, and commits {id} by counting its copies"
    )
}

/// A server considers an index committed, so it has the committed entry. Returns the id of its entry if no
/// server has committed the index before.
pub(crate) fn check_index(
    history: &History,
    server: Node,
    raft: &Raft,
    index: Index,
) -> Result<Option<EntryId>, Failure> {
    let Some(id) = history.id_at(server, raft, index) else {
        return fail!(Invariant::CommitDurability, "considers index {index} committed and does not hold it");
    };
    let Some(known) = history.ledger.id_at(index) else { return Ok(Some(id)) };
    check!(Invariant::CommitDurability, known == id, "has {id} committed where {known} is")?;
    Ok(None)
}

/// The commit index of a server is within the committed log.
pub(crate) fn check_commit_index(history: &History, commit: Index) -> Check {
    let last = history.ledger.last();
    check!(
        Invariant::CommitDurability,
        commit <= last,
        "commits index {commit}, but the committed log ends at {last}"
    )
}

/// A server is the first to commit an entry. The entry continues the committed log, and a quorum has it.
pub(crate) fn check_first_commit(
    history: &History,
    raft: &Raft,
    before: &ServerView,
    id: EntryId,
) -> Result<CommittedEntry, Failure> {
    let last = history.ledger.last();
    check!(Invariant::CommitDurability, id.index == last.next(), "commits {id} after index {last}")?;
    let Some((hash, entry)) = history.known.find(id).cloned() else {
        return fail!(Invariant::CommitDurability, "commits {id}, which no disk was asked to keep");
    };
    // A configuration change may have begun or ended in the same step.
    let on_old_quorum = before.role.is_some() && history.is_durable(&before.configuration, id.index, hash);
    let is_durable = on_old_quorum || history.is_durable(raft.configuration(), id.index, hash);
    check!(
        Invariant::CommitDurability,
        is_durable,
        "commits {id} without a durable quorum of {}",
        wording::members(raft.configuration())
    )?;
    let follows = chain(history.ledger.last_chain(), &entry) == hash;
    check!(Invariant::CommitDurability, follows, "commits {id}, which does not follow what is committed")?;
    Ok(CommittedEntry { entry, chain: hash, in_term: raft.term() })
}
