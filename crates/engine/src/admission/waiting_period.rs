//! The waiting period after a restore, during which clients don't treat new grants as valid (S13).
//!
//! A server whose data was restored, or may be a copy, starts with a *doubt*: clients may hold locks that its
//! log has lost. A new leader logs the start of a waiting period if it has a doubt, or if it may owe its
//! election to voters that have one. A server that follows a leader drops its doubt, because either that
//! leader logged a period or the cluster kept running.
//!
//! A request for a grant that would time out during the period is rejected immediately, with the time that is
//! left. Other requests enter the log as usual, and their clients wait before they use the grant.
//!
//! The period is measured in cluster time, so every later leader continues it. It is stored as a record among
//! the feature versions, which every release preserves without interpreting it. The period therefore works
//! during an upgrade hold, and doesn't prevent a rollback.

use core::time::Duration;

use atomix_protocol::client::NotLogged;
use atomix_protocol::feature::Record;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{ClusterTime, EntryId, EntryKind, Index, LinkId, SessionId, Term, limits};
use atomix_raft::{Refused, Role};
use bytes::Bytes;

use crate::admission::doubters;
use crate::admission::sessions::millis;
use crate::disk::storage::Recovered;
use crate::forming::restored;
use crate::node::Node;
use crate::node::holds::{BEGUN, ENDED};
use crate::node::lending::HasState;
use crate::options::Options;
use crate::output::{Notice, Output};

/// How long a server with a doubt leaves elections to the others, as a multiple of the maximum election
/// timeout.
const ELECTIONS: u32 = 3;
/// The number of times that the leader logs the cluster time during a period. Cluster time resumes from the
/// last entry after all servers restart, so a restart repeats at most one such step.
const STEPS: u64 = 30;
/// The lowest feature level of a client that understands [`NotLogged::WaitingPeriod`].
const REJECTION_LEVEL: u32 = 11;

/// The possibility that this server's log lost entries that clients still rely on.
#[derive(Debug, Default)]
pub(crate) struct Doubt {
    /// The entry that resolves the doubt once it is committed, and the term in which it was chosen.
    resolved_by: Option<EntryId>,
    /// The term in which this server was elected and has to log a period.
    owed_in: Option<Term>,
}

impl Doubt {
    pub(crate) fn of(recovered: &Recovered) -> Option<Self> {
        let has_data = recovered.snapshot.is_some() || !recovered.entries.is_empty();
        // The first leader after a restore may have crashed between its no-op entry and the record.
        let has_not_served = recovered.entries.iter().all(|entry| entry.kind == EntryKind::NoOp);
        let snapshot = recovered.snapshot.as_ref().map(|meta| meta.last.index);
        let is_restored = snapshot.is_some() && restored::index_of(recovered) == snapshot && has_not_served;
        (is_restored || (recovered.may_be_a_copy && has_data)).then(Doubt::default)
    }
}

/// A waiting period, as recorded in the log. Only the one with the highest index applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LoggedWait {
    /// The leader's last log index when it started the period.
    index: Index,
    since: ClusterTime,
    millis: u64,
}

impl LoggedWait {
    /// Returns the latest period, unless a leader has logged its end.
    pub(crate) fn find(levels: &atomix_session::Levels) -> Option<Self> {
        let all = levels.iter().filter_map(|(name, level)| Some((LoggedWait::parse(name)?, level)));
        let (latest, level) = all.max_by_key(|(wait, _)| wait.index)?;
        (level == BEGUN).then_some(latest)
    }

    fn name(&self) -> String {
        Record::Wait.name(&format!("{} {} {}", self.index.0, self.since.0, self.millis))
    }

    fn parse(name: &str) -> Option<Self> {
        let mut numbers = Record::Wait.text_of(name)?.split(' ').map(|number| number.parse().ok());
        let (index, since) = (Index(numbers.next()??), ClusterTime(numbers.next()??));
        Some(LoggedWait { index, since, millis: numbers.next()?? })
    }

    /// Returns when the period ends. An operator can shorten it by lowering the longest session timeout.
    fn end(&self, options: &Options) -> ClusterTime {
        ClusterTime(self.since.0.saturating_add(self.millis.min(millis(options.session_timeouts.1))))
    }
}

/// Returns the length of a new period, which is the longest session timeout if an operator lowered it.
fn length(options: &Options) -> Duration {
    let (_, longest) = options.session_timeouts;
    if longest < limits::SESSION_TIMEOUT_MAX { longest } else { limits::RESTORE_WAIT }
}

/// Decides whether this server, which was just elected for `term`, has to log a period.
///
/// Its own doubt doesn't count after a leadership transfer, because the previous leader hands over its whole
/// log.
pub(crate) fn on_elected(node: &mut Node, term: Term) {
    let Some(raft) = &node.raft else { return };
    if leads_in_doubt(node) {
        return;
    }
    let had_doubt = node.doubt.is_some();
    if (had_doubt && !raft.began_by_transfer()) || doubters::may_have_decided_election(node) {
        node.doubt = Some(Doubt { resolved_by: None, owed_in: Some(term) });
        if !had_doubt {
            doubters::announce_change(node);
        }
    }
}

/// Returns whether this server leads, and owes a period that it hasn't applied yet.
fn leads_in_doubt(node: &Node) -> bool {
    let (Some(doubt), Some(raft)) = (&node.doubt, &node.raft) else { return false };
    raft.role() == Role::Leader && doubt.owed_in == Some(raft.term())
}

/// Delays this server's first election if it has a doubt.
///
/// A directory also looks like a copy after `chown`. If the other voters kept running, they elect one of
/// themselves in the meantime, so the cluster doesn't have to wait.
pub(crate) fn delay_election(node: &mut Node) {
    if node.doubt.is_some()
        && !node.is_majority_alone()
        && let Some(raft) = &mut node.raft
    {
        raft.campaign_at(node.now + node.options.raft.election_timeout.1 * ELECTIONS);
    }
}

/// Logs the start of a period if this leader owes one. Followers rely on the record to directly follow the
/// no-op entry, so this must be called before any other proposal. It works during a state machine call too.
pub(crate) fn begin_if_owed(node: &mut Node) -> Result<(), Refused> {
    if !leads_in_doubt(node) {
        return Ok(());
    }
    let (Some(raft), Some(doubt @ Doubt { resolved_by: None, .. })) = (&mut node.raft, &mut node.doubt)
    else {
        return Ok(());
    };
    let term = raft.term();
    let length = length(&node.options);
    let wait =
        LoggedWait { index: raft.last().index, since: raft.cluster_time(node.now), millis: millis(length) };
    let record = SessionEntry::RaiseLevel(RaiseLevel { kind: wait.name(), level: BEGUN, decided_in: term });
    doubt.resolved_by = Some(raft.propose(node.now, EntryKind::Session, record.encode(), Some(term))?);
    node.notice(Notice::WaitingPeriod(length));
    Ok(())
}

/// Returns the record that ends the current period, once the applied log has reached its end.
pub(crate) fn due_record(node: &Node, state: HasState) -> Option<(String, u16)> {
    let wait =
        node.levels.wait.filter(|wait| wait.end(&node.options) <= node.table.get(state).applied().1)?;
    Some((wait.name(), ENDED))
}

/// Returns the cluster time at which the leader must next log the time for the current period.
pub(crate) fn next_step(node: &Node, state: HasState) -> Option<ClusterTime> {
    let wait = node.levels.wait?;
    let (_, applied) = node.table.get(state).applied();
    let end = Some(wait.end(&node.options)).filter(|end| *end > applied)?;
    Some(end.min(ClusterTime(applied.0.saturating_add(wait.millis.div_ceil(STEPS)))))
}

/// Drops the doubt once this server's log contains whatever period the current leader knows of.
pub(crate) fn observe(node: &mut Node) {
    if node.doubt.is_none() {
        return;
    }
    let is_owed = leads_in_doubt(node);
    let is_past_record = !is_owed && has_committed_after_no_op(node);
    let (Some(raft), Some(doubt)) = (&node.raft, &mut node.doubt) else { return };
    let term = raft.term();
    doubt.resolved_by.take_if(|entry| entry.term != term);
    if is_past_record && raft.leader().is_some() {
        doubt.resolved_by.get_or_insert(EntryId::new(term, raft.commit_index()));
    }
    // The leader reads the period from the applied state as soon as it has no doubt.
    let reached = if is_owed { raft.applied_index() } else { raft.commit_index() };
    if doubt.resolved_by.is_some_and(|entry| entry.index <= reached.min(raft.durable_index())) {
        node.doubt = None;
        node.push(Output::AcknowledgeCopy);
        doubters::announce_change(node);
    }
}

/// Returns whether the entry after this term's no-op entry is committed. If the leader owed a period, that
/// entry is its record.
fn has_committed_after_no_op(node: &Node) -> bool {
    let Some(raft) = &node.raft else { return false };
    let commit = raft.commit_index();
    let is_of_term = |index| raft.entry_term(index) == Some(raft.term());
    // A snapshot may have replaced the previous entry.
    let is_applied = || {
        node.has_state().map(|state| node.table.get(state)).is_some_and(|table| {
            table.applied().0 == commit
                && table.leadership().is_some_and(|leadership| leadership.since < table.applied_number())
        })
    };
    commit > Index::ZERO && is_of_term(commit) && (is_of_term(commit.previous()) || is_applied())
}

/// Returns whether a server needs an entry after the no-op entry at `since` in order to drop its doubt. An
/// idle cluster might never log one otherwise.
pub(crate) fn needs_entry(node: &Node, since: Index) -> bool {
    (node.doubt.is_some() || !node.levels.doubters.is_empty())
        && node.raft.as_ref().is_some_and(|raft| raft.last().index == since)
}

/// Returns how much longer clients may still rely on sessions from before a restore. Only an established
/// leader knows this, so other servers return zero.
pub(crate) fn time_left(node: &Node) -> Duration {
    let Some(raft) = node.raft.as_ref().filter(|_| node.is_established()) else { return Duration::ZERO };
    if leads_in_doubt(node) {
        return length(&node.options);
    }
    node.levels.wait.map_or(Duration::ZERO, |wait| wait.end(&node.options).since(raft.cluster_time(node.now)))
}

/// Returns [`time_left`] in seconds, rounded up.
pub(crate) fn seconds_left(node: &Node) -> u64 {
    millis(time_left(node)).div_ceil(1_000)
}

/// Rejects a request for a grant if it would time out before the period ends.
pub(crate) fn check_wait(
    node: &Node,
    state: HasState,
    link: LinkId,
    session: SessionId,
    command: &Bytes,
) -> Result<(), NotLogged> {
    let left = seconds_left(node);
    let is_too_short = left > 0
        && node.links.link(link).is_some_and(|link| link.feature_level >= REJECTION_LEVEL)
        && node
            .machine
            .get(state)
            .wait_limit(session, command)
            .is_some_and(|limit| limit <= Duration::from_secs(left));
    if is_too_short {
        return Err(NotLogged::WaitingPeriod { seconds_left: left.try_into().unwrap_or(u32::MAX) });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s13_only_the_latest_record_counts_until_it_ends() {
        let wait = LoggedWait { index: Index(9), since: ClusterTime(70), millis: 5 };
        let later = LoggedWait { index: Index(10), ..wait };
        assert_eq!(wait.name(), "(wait) 9 70 5");
        let mut levels = atomix_session::Levels::default();
        for (wait, level, found) in
            [(wait, BEGUN, Some(wait)), (later, BEGUN, Some(later)), (later, ENDED, None)]
        {
            levels.raise(wait.name(), level);
            assert_eq!(LoggedWait::find(&levels), found);
        }
    }
}
