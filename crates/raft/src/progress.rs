//! A leader's replication state for one follower, including flow control (§3.5, §10.2.2).

use alloc::boxed::Box;

use atomix_protocol::{EntryId, Index, LocalTime, Round};

use crate::Config;
use crate::ack_timer::AckTimer;
use crate::chunks::SnapshotSender;
use crate::log::Log;
use crate::pipeline::Pipeline;

/// After a follower installs a snapshot, the leader keeps the entries that the follower still needs. This
/// constant limits how long it does so, measured in the number of new snapshots that the leader takes.
///
/// Without those entries, a high write rate could force the follower to install one snapshot after another
/// forever.
const CATCH_UP_SNAPSHOTS: u8 = 4;

/// How entries are sent to a follower.
#[derive(Debug, Default)]
pub(crate) enum Mode {
    /// The leader doesn't know whether the logs match just before `next_index`, so it sends one
    /// `AppendEntries` at a time.
    #[default]
    Probe,
    /// The logs are known to match, so `AppendEntries` messages are pipelined.
    Replicate,
    /// The log no longer has the entries that the follower needs, so it gets a snapshot.
    Snapshot(Box<SnapshotSender>),
}

/// What a leader knows about one follower.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The last index through which the follower has durably stored the leader's log.
    ///
    /// Invariant: at most `highest_sent`. It decreases only when the follower turns out to have lost entries,
    /// and is then reset to zero.
    match_index: Index,
    /// The next index to send. Invariant: greater than `match_index`.
    next_index: Index,
    /// The highest index that any message to this follower referred to in this term.
    highest_sent: Index,
    pub(crate) mode: Mode,
    /// A snapshot being sent to replace the follower's incorrect state. The follower's log is intact, so it
    /// keeps receiving entries during the transfer.
    ///
    /// Invariant: `None` while `mode` is `Snapshot`.
    replacement: Option<Box<SnapshotSender>>,
    /// How many more snapshots the leader can publish before it stops keeping the entries that this follower
    /// needs.
    catching_up: u8,
    in_flight: Pipeline,
    /// The `prev` index of the last heartbeat sent since the pipeline was cleared.
    heartbeat_prev: Option<Index>,
    /// The first index of the entries that storage is reading for this follower.
    pub(crate) fetching: Option<Index>,
    /// Whether storage failed to return the entries at `fetching`, and no snapshot covers them. The read is
    /// retried after the next heartbeat.
    pub(crate) unavailable: bool,
    /// The time of the follower's last response in this term. Initially, this is the time when the leader
    /// started tracking the follower.
    pub(crate) contact: LocalTime,
    /// The highest round that the follower responded to.
    pub(crate) round: Round,
    /// The latest heartbeat round in which the follower promised not to vote, as the leader requested.
    pub(crate) promised: Round,
    /// Whether the follower has responded in this term.
    pub(crate) answered: bool,
    /// Measures how long the follower takes to make entries durable.
    pub(crate) acks: AckTimer,
    /// Whether the follower's disk has free space, according to its last response.
    pub(crate) room: bool,
    /// Whether the follower is withholding its vote to repair a corrupt log, according to its last response.
    pub(crate) repairing: bool,
    /// Set if the active configuration removed this server or made it a reserve member.
    pub(crate) removal: Option<Removal>,
}

/// The leader's progress in telling a server that it was removed or demoted to a reserve member.
#[derive(Debug)]
pub(crate) struct Removal {
    /// The index of the configuration that made the change.
    pub(crate) index: Index,
    /// When the leader appended that configuration.
    pub(crate) since: LocalTime,
    /// The first heartbeat round that started after the new configuration was both stored by the server and
    /// committed. A response to this round proves that the server knows about the change.
    pub(crate) informed_by: Option<Round>,
}

impl Progress {
    /// Creates the state for a follower that the leader knows nothing about. Probing starts just after
    /// `last`, the leader's last index (§3.3).
    pub(crate) fn new(last: Index, now: LocalTime) -> Self {
        Progress { next_index: last.next(), highest_sent: last, contact: now, ..Progress::default() }
    }

    pub(crate) fn match_index(&self) -> Index {
        self.match_index
    }

    pub(crate) fn next_index(&self) -> Index {
        self.next_index
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether more entries may be sent now.
    pub(crate) fn may_send(&self, config: &Config) -> bool {
        match self.mode {
            // Later entries must not overtake those that storage is reading.
            _ if self.fetching.is_some() => false,
            Mode::Probe => self.in_flight.is_empty(),
            Mode::Replicate => !self.is_full(config),
            Mode::Snapshot(_) => false,
        }
    }

    /// Whether the follower is waiting for a snapshot or entries that the leader must read from its disk.
    pub(crate) fn needs_leaders_disk(&self) -> bool {
        self.fetching.is_some() || matches!(self.mode, Mode::Snapshot(_))
    }

    /// Whether the pipeline has reached its limit.
    pub(crate) fn is_full(&self, config: &Config) -> bool {
        self.in_flight.is_full(config)
    }

    /// Records that the entries from `next_index` through `last` were sent.
    pub(crate) fn sent(&mut self, last: Index, bytes: u64) {
        self.in_flight.push(self.next_index.previous(), last, bytes);
        self.next_index = last.next();
        self.highest_sent = self.highest_sent.max(last);
    }

    /// Records and returns the `prev` index for the next heartbeat, or `None` in `Snapshot` mode. Using the
    /// last entry sent makes the response reveal any lost entries.
    pub(crate) fn heartbeat_prev(&mut self) -> Option<Index> {
        let snapshot = matches!(self.mode, Mode::Snapshot(_));
        self.heartbeat_prev = if snapshot { None } else { Some(self.next_index.previous()) };
        self.heartbeat_prev
    }

    /// Records that the follower has durably stored everything through `index`. Returns whether `match_index`
    /// increased.
    pub(crate) fn durable(&mut self, index: Index) -> bool {
        // A correct follower never acknowledges an index that this leader didn't send or refer to.
        if index > self.highest_sent {
            return false;
        }
        let increased = index > self.match_index;
        self.match_index = self.match_index.max(index);
        self.in_flight.acknowledge(self.match_index);
        self.next_index = self.next_index.max(self.match_index.next());
        match &self.mode {
            // The logs match just before the oldest entry in flight, so the probe succeeded.
            Mode::Probe if self.oldest_sent() <= self.match_index.next() => self.mode = Mode::Replicate,
            // The follower has everything that the snapshot covers.
            Mode::Snapshot(sender) if sender.meta.last.index <= self.match_index => self.probe(),
            _ => {}
        }
        increased
    }

    /// Updates the acknowledgment timer after `match_index` increased.
    pub(crate) fn time_ack(&mut self, now: LocalTime) {
        self.acks.on_durable(now, self.match_index, self.next_index.previous());
    }

    /// Handles a follower's report, in response to `round`, that it doesn't have `prev`. `hint` is the
    /// follower's last entry that could match (D4).
    ///
    /// Returns `false` and changes nothing if the response is stale or implausible.
    ///
    /// If the follower has fewer entries than it acknowledged in an earlier round, it must have lost some, so
    /// `match_index` is reset to zero.
    pub(crate) fn mismatch(&mut self, prev: EntryId, hint: EntryId, round: Round, log: &Log) -> bool {
        let outstanding = self.heartbeat_prev == Some(prev.index) || self.in_flight.follows(prev.index);
        let plausible = hint.index < prev.index && log.contains(prev);
        let has_less = prev.index <= self.match_index || hint.index < self.match_index;
        // Responses can arrive out of order. A response that reports missing entries may have been sent
        // before the follower acknowledged them, so believe it only if its round is later than that of every
        // acknowledgment.
        let late = has_less && round <= self.promised;
        if !outstanding || !plausible || late || matches!(self.mode, Mode::Snapshot(_)) {
            return false;
        }
        if has_less {
            self.match_index = Index::ZERO;
        }
        self.clear_pipeline();
        self.mode = Mode::Probe;
        self.next_index = log.could_match(hint).max(self.match_index).next();
        true
    }

    /// Allows another attempt to read the entries that storage failed to return.
    pub(crate) fn retry_fetch(&mut self) {
        if core::mem::take(&mut self.unavailable) {
            self.fetching = None;
        }
    }

    /// Returns to probing from the oldest unacknowledged entry, because everything in flight may have been
    /// lost.
    pub(crate) fn probe(&mut self) {
        self.next_index = self.oldest_sent().max(self.match_index.next());
        self.clear_pipeline();
        self.mode = Mode::Probe;
    }

    /// Returns the snapshot transfer in progress, if any.
    pub(crate) fn sender(&self) -> Option<&SnapshotSender> {
        match &self.mode {
            Mode::Snapshot(sender) => Some(sender),
            Mode::Probe | Mode::Replicate => self.replacement.as_deref(),
        }
    }

    pub(crate) fn sender_mut(&mut self) -> Option<&mut SnapshotSender> {
        match &mut self.mode {
            Mode::Snapshot(sender) => Some(sender),
            Mode::Probe | Mode::Replicate => self.replacement.as_deref_mut(),
        }
    }

    /// Whether the snapshot being sent is a replacement for the follower's incorrect state.
    pub(crate) fn is_replaced(&self) -> bool {
        self.replacement.is_some()
    }

    /// Starts sending a snapshot that replaces the follower's incorrect state.
    pub(crate) fn replace(&mut self, sender: SnapshotSender) {
        self.highest_sent = self.highest_sent.max(sender.meta.last.index);
        self.replacement = Some(Box::new(sender));
    }

    /// Stops sending a snapshot.
    pub(crate) fn give_up_snapshot(&mut self) {
        // Entries keep flowing during a replacement, so only leaving `Snapshot` mode requires a probe.
        if self.replacement.take().is_none() {
            self.probe();
        }
    }

    /// Starts sending a snapshot instead of entries.
    pub(crate) fn begin_snapshot(&mut self, sender: SnapshotSender) {
        self.replacement = None;
        self.clear_pipeline();
        let last = sender.meta.last.index;
        self.next_index = last.next();
        self.highest_sent = self.highest_sent.max(last);
        self.mode = Mode::Snapshot(Box::new(sender));
    }

    /// Records that the follower installed a snapshot through `index`, from either the current transfer or an
    /// earlier one.
    pub(crate) fn installed(&mut self, index: Index) {
        self.replacement.take_if(|sender| sender.meta.last.index <= index);
        if self.durable(index) {
            // A newer snapshot is being sent, but the entries after the installed one may be enough.
            if matches!(self.mode, Mode::Snapshot(_)) {
                self.clear_pipeline();
                self.mode = Mode::Probe;
                self.next_index = self.match_index.next();
            }
            self.catching_up = CATCH_UP_SNAPSHOTS;
        }
    }

    /// Stops keeping extra entries for this follower, either because all entries that it needs are in memory
    /// or because it is unresponsive.
    pub(crate) fn caught_up(&mut self) {
        self.catching_up = 0;
    }

    /// Decrements `catching_up` after the leader published a new snapshot of its own state.
    pub(crate) fn on_snapshot_published(&mut self) {
        self.catching_up = self.catching_up.saturating_sub(1);
    }

    /// Returns the index after which the leader must keep all entries for this follower, or `None` if this
    /// follower doesn't limit compaction.
    pub(crate) fn held_back(&self) -> Option<Index> {
        match self.sender() {
            Some(sender) => Some(sender.meta.last.index),
            None if self.catching_up > 0 => Some(self.match_index),
            None => None,
        }
    }

    fn oldest_sent(&self) -> Index {
        self.in_flight.oldest().unwrap_or(self.next_index)
    }

    fn clear_pipeline(&mut self) {
        self.in_flight = Pipeline::default();
        self.heartbeat_prev = None;
        self.fetching = None;
        self.unavailable = false;
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{ClusterTime, Configuration, Entry, EntryKind, Term};
    use bytes::Bytes;

    use super::*;

    fn log(terms: &[u64]) -> Log {
        let entries = terms.iter().enumerate().map(|(at, term)| Entry {
            id: EntryId::new(Term(*term), Index(at as u64 + 1)),
            time: ClusterTime(0),
            kind: EntryKind::NoOp,
            payload: Bytes::new(),
        });
        Log::new(EntryId::ZERO, ClusterTime::ZERO, Configuration::default(), entries.collect())
    }

    fn id(term: u64, index: u64) -> EntryId {
        EntryId::new(Term(term), Index(index))
    }

    fn replicating() -> Progress {
        let mut progress = Progress::new(Index(4), LocalTime::ZERO);
        progress.sent(Index(5), 64);
        assert!(progress.durable(Index(4)));
        assert!(matches!(progress.mode, Mode::Replicate));
        progress
    }

    #[test]
    fn probing_sends_one_at_a_time_until_the_logs_agree() {
        let config = Config::default();
        let mut progress = Progress::new(Index(4), LocalTime::ZERO);
        assert!(progress.may_send(&config));
        progress.sent(Index(5), 64);
        assert!(!progress.may_send(&config));
        assert!(
            progress.durable(Index(3)),
            "the acknowledged index is before the probe, so it is unknown whether the logs agree"
        );
        assert!(!progress.may_send(&config));
        progress.durable(Index(4));
        assert!(progress.may_send(&config));
        assert_eq!((progress.next_index(), progress.in_flight()), (Index(6), 1));
    }

    #[test]
    fn the_window_closes_by_count_and_by_bytes() {
        let count = Config { appends_in_flight: 2, ..Config::default() };
        let bytes = Config { append_bytes_in_flight: 100, ..Config::default() };
        let mut progress = replicating();
        assert!(progress.may_send(&count) && progress.may_send(&bytes));
        progress.sent(Index(7), 64);
        assert!(!progress.may_send(&count) && !progress.may_send(&bytes));
        progress.durable(Index(6));
        assert!(progress.may_send(&count) && progress.may_send(&bytes), "the first message is acknowledged");
        progress.durable(Index(7));
        assert_eq!((progress.in_flight(), progress.match_index()), (0, Index(7)));
    }

    #[test]
    fn an_acknowledgement_moves_match_neither_back_nor_above_what_was_sent() {
        let mut progress = replicating();
        assert!(!progress.durable(Index(9)));
        assert!(!progress.durable(Index(u64::MAX)));
        assert!(!progress.durable(Index(2)));
        assert_eq!(progress.match_index(), Index(4));
        progress.probe();
        assert_eq!((progress.match_index(), progress.next_index()), (Index(4), Index(5)));
    }

    #[test]
    fn a_mismatch_counts_only_for_what_is_outstanding() {
        let log = log(&[1, 1, 1, 2, 2, 2, 2]);
        let mut progress = replicating();
        progress.sent(Index(6), 64);
        progress.sent(Index(7), 64);
        for (prev, hint, believed) in [
            (id(2, 7), id(1, 3), false),                   // no message has this prev
            (id(1, 3), id(1, 2), false),                   // the same
            (id(1, 6), id(1, 4), false),                   // the leader has a different entry 6
            (id(2, 6), id(2, 6), false),                   // the hint is not before prev
            (id(2, u64::MAX), id(2, u64::MAX - 1), false), // an impossible index
            (id(2, 6), id(2, 5), true),                    // entry 6 was lost
            (id(2, 6), id(2, 5), false),                   // counts only once
        ] {
            assert_eq!(progress.mismatch(prev, hint, Round(1), &log), believed, "{prev:?} {hint:?}");
        }
        assert_eq!((progress.next_index(), progress.in_flight()), (Index(6), 0));
        progress.heartbeat_prev();
        assert!(
            progress.mismatch(id(2, 5), id(2, 4), Round(1), &log),
            "a reply to the last heartbeat counts too"
        );
        assert_eq!((progress.next_index(), progress.match_index()), (Index(5), Index(4)));
    }

    #[test]
    fn d4_a_follower_that_lost_what_it_acknowledged_is_asked_anew_how_far_it_has_come() {
        let log = log(&[1, 1, 1, 2, 2, 2, 2]);
        // The follower refuses an entry that it had acknowledged, or a later one while it holds less than it
        // had acknowledged.
        for (sent, hint) in [(4, id(1, 2)), (6, id(1, 2)), (6, EntryId::ZERO)] {
            let mut progress = replicating();
            progress.sent(Index(6), 64);
            if sent == 4 {
                // A new link without outstanding messages.
                assert!(progress.durable(Index(6)));
                progress.probe();
            }
            let prev = progress.heartbeat_prev().unwrap();
            progress.promised = Round(3);
            for (round, believed) in [(2, false), (3, false), (4, true)] {
                assert_eq!(progress.mismatch(log.id(prev).unwrap(), hint, Round(round), &log), believed);
            }
            assert_eq!((progress.match_index(), progress.next_index()), (Index::ZERO, hint.index.next()));
            assert!(matches!(progress.mode, Mode::Probe));
            // It catches up again, also if an acknowledgement from before the loss arrives late.
            progress.sent(Index(7), 64);
            assert!(progress.durable(Index(7)));
            assert_eq!((progress.match_index(), progress.next_index()), (Index(7), Index(8)));
        }
    }

    #[test]
    fn a_hint_skips_terms() {
        let log = log(&[1, 1, 1, 4, 4, 5, 5, 6, 6, 6]);
        let mut progress = Progress::new(Index(10), LocalTime::ZERO);
        progress.heartbeat_prev();
        assert!(progress.mismatch(id(6, 10), id(3, 9), Round(1), &log));
        assert_eq!(progress.next_index(), Index(4));
    }

    #[test]
    fn a_transfer_ends_when_the_follower_has_caught_up() {
        let mut progress = replicating();
        let meta = atomix_protocol::peer::SnapshotMeta {
            last: id(2, 9),
            time: ClusterTime(0),
            configuration: Configuration::default(),
            size: 0,
            checksum: 0,
        };
        progress.begin_snapshot(SnapshotSender::new(meta, Round(1), LocalTime::ZERO, LocalTime::ZERO));
        assert_eq!(progress.held_back(), Some(Index(9)));
        assert!(!progress.may_send(&Config::default()));
        assert_eq!(progress.heartbeat_prev(), None);
        progress.durable(Index(4));
        assert!(matches!(progress.mode, Mode::Snapshot(_)));
        progress.durable(Index(9));
        assert_eq!((progress.next_index(), progress.may_send(&Config::default())), (Index(10), true));
        assert!(progress.in_flight.is_empty());
    }
}
