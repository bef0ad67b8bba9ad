//! [`Invariant::Monotonicity`]: terms, indexes and cluster time never decrease, and a server never changes
//! its vote within a term.

use atomix_protocol::peer::{AppendOutcome, PeerMessage};
use atomix_protocol::{Entry, EntryId, HardState, ServerId};

use crate::sim::checks::{Check, Invariant};
use crate::sim::history::History;
use crate::sim::history::server_view::ServerView;

/// A step lowers neither the term nor an index, and leaves the indexes in their order.
pub(crate) fn check_step(before: &ServerView, now: &ServerView) -> Check {
    let grows = now.term >= before.term
        && now.commit >= before.commit
        && now.applied >= before.applied
        && now.snapshot >= before.snapshot;
    check!(Invariant::Monotonicity, grows, "{before:?} became {now:?}")?;
    let indexes = [now.snapshot, now.applied, now.commit, now.last.index];
    check!(Invariant::Monotonicity, indexes.is_sorted(), "its indexes are out of order: {now:?}")
}

/// Cluster time never decreases along a log. The entries follow `before`.
pub(crate) fn check_times(history: &History, mut before: EntryId, entries: &[Entry]) -> Check {
    for entry in entries {
        let time = history.known.find(before).map(|(_, entry)| entry.time);
        check!(
            Invariant::Monotonicity,
            time <= Some(entry.time),
            "time runs back: {entry:?} after {before} at {time:?}"
        )?;
        before = entry.id;
    }
    Ok(())
}

/// The durable term never goes back, and the durable vote of a term never changes.
pub(crate) fn check_hard_state(before: HardState, after: HardState) -> Check {
    let same_vote = before.voted_for.is_none() || before.voted_for == after.voted_for;
    let kept = after.term > before.term || after.term == before.term && same_vote;
    check!(Invariant::Monotonicity, kept, "durable {before:?} became {after:?}")
}

/// A published snapshot is not older than the one before.
pub(crate) fn check_snapshots(before: EntryId, next: EntryId) -> Check {
    check!(Invariant::Monotonicity, next.index >= before.index, "snapshot {before} was followed by {next}")
}

/// A vote is durable before its reply leaves, and so is the term of an acknowledgement. `to` is `None` if the
/// receiver is unknown.
pub(crate) fn check_reply(durable: HardState, to: Option<ServerId>, message: &PeerMessage) -> Check {
    match message {
        PeerMessage::RequestVoteReply(reply) if reply.granted => {
            let vote = HardState { term: reply.asked, voted_for: to };
            check!(
                Invariant::Monotonicity,
                to.is_none() || durable == vote,
                "gave {vote:?} with {durable:?} on disk"
            )
        }
        PeerMessage::AppendEntriesReply(reply) if matches!(reply.outcome, AppendOutcome::Durable(_)) => {
            check!(
                Invariant::Monotonicity,
                durable.term >= reply.term,
                "sends {reply:?} with {durable:?} on disk"
            )
        }
        _ => Ok(()),
    }
}
