//! [`Invariant::LogMatching`]: if two logs have an entry with the same index and term, they are identical up
//! to that entry.

use atomix_protocol::{Entry, EntryId};

use crate::sim::checks::{Check, Invariant};
use crate::sim::history::logs::Chain;
use crate::sim::history::server_view::ServerView;

/// Two entries have the same id. So the hashes of their logs are equal.
pub(crate) fn check_same_log(one: (&Entry, Chain), other: (&Entry, Chain)) -> Check {
    check!(
        Invariant::LogMatching,
        one.1 == other.1,
        "two logs differ at or before {:?} and {:?}",
        one.0,
        other.0
    )
}

/// An entry continues the log that ends with `last`.
pub(crate) fn check_follows(entry: EntryId, last: EntryId) -> Check {
    let follows = entry.index == last.index.next() && entry.term >= last.term;
    check!(Invariant::LogMatching, follows, "{entry} does not follow {last}")
}

/// The log of a leader does not become shorter during its term.
pub(crate) fn check_leader_appends(before: &ServerView, now: &ServerView) -> Check {
    let appends = now.last.index >= before.last.index;
    check!(
        Invariant::LogMatching,
        appends,
        "cuts its log from {} to {} while it leads",
        before.last,
        now.last
    )
}
