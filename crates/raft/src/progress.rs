//! What a leader knows of one follower, and how much it sends ahead (§3.5, §10.2.2).

use alloc::boxed::Box;

use atomix_protocol::{EntryId, Index, LocalTime, Round};

use crate::Config;
use crate::ack_timer::AckTimer;
use crate::chunks::SnapshotSender;
use crate::log::Log;
use crate::pipeline::Pipeline;

/// Number of the leader's own snapshots for which the log stays complete after a snapshot that a follower
/// has installed.
///
/// Without this, fast writes could force the follower to install one snapshot after another forever.
const CATCH_UP_SNAPSHOTS: u8 = 4;

/// How entries are sent to a follower.
#[derive(Debug, Default)]
pub(crate) enum Mode {
    /// It is unknown whether the logs agree right before `next_index`. One AppendEntries is sent at a time.
    #[default]
    Probe,
    /// The logs agree there, so AppendEntries are pipelined.
    Replicate,
    /// The log no longer has the entries that the follower needs, so it gets a snapshot.
    Snapshot(Box<SnapshotSender>),
}

/// What a leader knows of one follower.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Last index through which the follower holds the leader's log durably.
    ///
    /// Invariant: at most what was sent. It decreases only to zero, when the follower reports a shorter log
    /// because its log was corrupted.
    match_index: Index,
    /// Next entry to send. Invariant: greater than `match_index`.
    next_index: Index,
    /// Last entry that any message of this term named.
    highest_sent: Index,
    pub(crate) mode: Mode,
    /// Snapshot that replaces a wrong state of a follower whose log is complete. Entries are sent meanwhile.
    ///
    /// Invariant: none while `mode` holds a snapshot.
    replacement: Option<Box<SnapshotSender>>,
    /// Number of further snapshots of the leader for which the log keeps the entries that this follower
    /// needs.
    catching_up: u8,
    in_flight: Pipeline,
    /// `prev` of the last heartbeat since the pipeline was last cleared.
    heartbeat_prev: Option<Index>,
    /// First index of the entries that storage is reading for this follower.
    pub(crate) fetching: Option<Index>,
    /// Storage lacked those entries, and no snapshot covers them. The next heartbeat retries.
    pub(crate) unavailable: bool,
    /// When the follower last answered in this term.
    pub(crate) contact: LocalTime,
    /// Greatest round that it answered.
    pub(crate) round: Round,
    /// Greatest round whose promise it has made.
    pub(crate) promised: Round,
    /// Whether it has answered in this term.
    pub(crate) answered: bool,
    /// How long it needs to make entries durable.
    pub(crate) acks: AckTimer,
    /// Whether its disk has free space, according to its last reply.
    pub(crate) room: bool,
    /// Whether it is repairing a corrupt log and does not vote, according to its last reply.
    pub(crate) repairing: bool,
    /// Set if the configuration in use has no log for this server.
    pub(crate) removal: Option<Removal>,
}

/// A server that no longer holds a log, and has to learn this.
#[derive(Debug)]
pub(crate) struct Removal {
    /// Index of the configuration that removed it.
    pub(crate) index: Index,
    /// When that configuration was appended.
    pub(crate) since: LocalTime,
    /// First round that informs the server: it holds that configuration, which is committed. If it answers,
    /// it knows.
    pub(crate) informed_by: Option<Round>,
}

impl Progress {
    /// Returns what a new leader knows of a follower: nothing. `next_index` is right after the leader's last
    /// entry (§3.3).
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

    /// Whether the follower waits for a snapshot or for entries that the leader must read from its disk.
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

    /// Returns the `prev` of the next heartbeat: the last entry sent, so that the reply reveals a loss.
    /// `None` during a snapshot.
    pub(crate) fn heartbeat_prev(&mut self) -> Option<Index> {
        let snapshot = matches!(self.mode, Mode::Snapshot(_));
        self.heartbeat_prev = if snapshot { None } else { Some(self.next_index.previous()) };
        self.heartbeat_prev
    }

    /// Records that the follower holds everything through `index` durably. Returns whether `match_index`
    /// increased.
    pub(crate) fn durable(&mut self, index: Index) -> bool {
        // No correct follower acknowledges an entry that this leader never named.
        if index > self.highest_sent {
            return false;
        }
        let increased = index > self.match_index;
        self.match_index = self.match_index.max(index);
        self.in_flight.acknowledge(self.match_index);
        self.next_index = self.next_index.max(self.match_index.next());
        match &self.mode {
            // The logs agree right before the oldest entry in flight, so the probe has succeeded.
            Mode::Probe if self.oldest_sent() <= self.match_index.next() => self.mode = Mode::Replicate,
            // The follower has everything that the snapshot covers.
            Mode::Snapshot(sender) if sender.meta.last.index <= self.match_index => self.probe(),
            _ => {}
        }
        increased
    }

    /// Completes the timing of an acknowledgement, after `match_index` has increased.
    pub(crate) fn time_ack(&mut self, now: LocalTime) {
        self.acks.on_durable(now, self.match_index, self.next_index.previous());
    }

    /// Processes a reply to `round` that the follower has no entry `prev`. `hint` is its last entry that
    /// could match (D4).
    ///
    /// Returns false for a late reply, which answers nothing outstanding and is ignored.
    ///
    /// If the follower holds less than it acknowledged in an earlier round, it has lost entries since. Then
    /// `match_index` returns to zero.
    pub(crate) fn mismatch(&mut self, prev: EntryId, hint: EntryId, round: Round, log: &Log) -> bool {
        let outstanding = self.heartbeat_prev == Some(prev.index) || self.in_flight.follows(prev.index);
        let plausible = hint.index < prev.index && log.contains(prev);
        let has_less = prev.index <= self.match_index || hint.index < self.match_index;
        // Only a reply to a later round than every acknowledgement shows a loss. Others may be older.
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

    /// Allows another attempt to read entries that storage lacked.
    pub(crate) fn retry_fetch(&mut self) {
        if core::mem::take(&mut self.unavailable) {
            self.fetching = None;
        }
    }

    /// Probes again from the oldest unacknowledged entry, since everything in flight may be lost.
    pub(crate) fn probe(&mut self) {
        self.next_index = self.oldest_sent().max(self.match_index.next());
        self.clear_pipeline();
        self.mode = Mode::Probe;
    }

    /// Returns the snapshot that is being sent.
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

    /// Whether the snapshot that is being sent replaces a wrong state.
    pub(crate) fn is_replaced(&self) -> bool {
        self.replacement.is_some()
    }

    /// Begins to replace a wrong state.
    pub(crate) fn replace(&mut self, sender: SnapshotSender) {
        self.highest_sent = self.highest_sent.max(sender.meta.last.index);
        self.replacement = Some(Box::new(sender));
    }

    /// Stops sending a snapshot.
    pub(crate) fn give_up_snapshot(&mut self) {
        // Entries flow beside a replacement, so only the other kind of snapshot needs a probe afterwards.
        if self.replacement.take().is_none() {
            self.probe();
        }
    }

    /// Begins to send a snapshot instead of entries.
    pub(crate) fn begin_snapshot(&mut self, sender: SnapshotSender) {
        self.replacement = None;
        self.clear_pipeline();
        let last = sender.meta.last.index;
        self.next_index = last.next();
        self.highest_sent = self.highest_sent.max(last);
        self.mode = Mode::Snapshot(Box::new(sender));
    }

    /// Records that the follower has installed a snapshot through `index`, from the current transfer or an
    /// earlier one.
    pub(crate) fn installed(&mut self, index: Index) {
        self.replacement.take_if(|sender| sender.meta.last.index <= index);
        if self.durable(index) {
            // A newer snapshot is on its way, but the entries after the installed one may be enough.
            if matches!(self.mode, Mode::Snapshot(_)) {
                self.clear_pipeline();
                self.mode = Mode::Probe;
                self.next_index = self.match_index.next();
            }
            self.catching_up = CATCH_UP_SNAPSHOTS;
        }
    }

    /// Stops keeping the log for this follower. Either memory holds all entries that it lacks, or it is
    /// silent.
    pub(crate) fn caught_up(&mut self) {
        self.catching_up = 0;
    }

    /// Counts a snapshot that the leader has published of its own state.
    pub(crate) fn on_snapshot_published(&mut self) {
        self.catching_up = self.catching_up.saturating_sub(1);
    }

    /// Returns the index after which the log must stay for this follower.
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
