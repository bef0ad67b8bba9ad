//! Tracks the configurations in the log, and the committed one that precedes them (§4.1).
//!
//! The latest configuration is the *active* one, whether or not it is committed.

use alloc::vec;
use alloc::vec::Vec;

use atomix_protocol::{Configuration, Entry, EntryKind, Index, codec};

use super::Log;

/// The known configurations, in index order. The first is committed, and the others come from later log
/// entries.
#[derive(Debug)]
pub(super) struct Configurations {
    /// Invariant: never empty. The first element is the configuration at the log's base, or a newer one. A
    /// joining server learns the current configuration before it has the log, and then ignores older ones.
    known: Vec<Configuration>,
}

impl Configurations {
    pub(super) fn new(committed: Configuration) -> Self {
        Configurations { known: vec![committed] }
    }

    /// Adds the configuration from an appended entry, if it is newer than the first known one.
    pub(super) fn append(&mut self, configuration: Configuration) {
        if configuration.index > self.first().index {
            self.known.push(configuration);
        }
    }

    /// Removes the configurations after `index`, but always keeps the first one.
    pub(super) fn truncate_after(&mut self, index: Index) {
        while self.known.len() > 1 && self.latest().index > index {
            self.known.pop();
        }
    }

    /// Adds a committed configuration, even if the log doesn't reach it yet, and drops all older ones.
    ///
    /// `conflicts` means that the log has a different entry at that index. The log's later configurations
    /// were then never committed, and are dropped too.
    pub(super) fn learn_committed(&mut self, configuration: Configuration, conflicts: bool) {
        if configuration.index < self.first().index {
            return;
        }
        self.known.retain(|later| later.index > configuration.index && !conflicts);
        self.known.insert(0, configuration);
    }

    /// Removes the configurations that were superseded at or before `through`.
    pub(super) fn compact(&mut self, through: Index) {
        while self.known.get(1).is_some_and(|second| second.index <= through) {
            self.known.remove(0);
        }
    }

    pub(super) fn first(&self) -> &Configuration {
        &self.known[0]
    }

    pub(super) fn latest(&self) -> &Configuration {
        &self.known[self.known.len() - 1]
    }

    /// Returns the latest configuration at or before `index`, or the first one if all are newer.
    pub(super) fn at(&self, index: Index) -> &Configuration {
        self.known.iter().rev().find(|c| c.index <= index).unwrap_or(self.first())
    }

    /// Returns the committed configurations after index `known`, given the commit index `commit`.
    pub(super) fn committed(&self, known: Index, commit: Index) -> impl Iterator<Item = &Configuration> {
        // The first one is committed even if the log does not reach it.
        let committed = move |(at, c): &(usize, &Configuration)| *at == 0 || c.index <= commit;
        let configurations = self.known.iter().enumerate().filter(committed);
        configurations.map(|(_, configuration)| configuration).filter(move |c| c.index > known)
    }
}

impl Log {
    /// Returns the active configuration, which is the latest one whether or not it is committed (§4.1).
    pub(crate) fn configuration(&self) -> &Configuration {
        self.configurations.latest()
    }

    /// Returns the configuration before the latest, if it is known.
    pub(crate) fn configuration_before(&self) -> Option<&Configuration> {
        self.configurations.known.iter().rev().nth(1)
    }

    /// Returns the latest configuration at or before `index`. If that one isn't known, returns the oldest
    /// known configuration, which is newer.
    pub(crate) fn configuration_at(&self, index: Index) -> &Configuration {
        self.configurations.at(index)
    }

    /// Returns the committed configurations after index `known` in order, given the commit index `commit`.
    pub(crate) fn committed_configurations(
        &self,
        known: Index,
        commit: Index,
    ) -> impl Iterator<Item = &Configuration> {
        self.configurations.committed(known, commit)
    }

    /// Adds the configuration from a snapshot that ends at `last` and matches the log.
    pub(crate) fn rebase_configuration(&mut self, last: Index, configuration: Configuration) {
        self.learn_committed(later(self.configuration_at(last).clone(), configuration));
    }

    /// Adds a committed configuration, even if the log doesn't reach it yet.
    ///
    /// If the log has a different entry at that index, the log's later configurations are discarded.
    pub(crate) fn learn_committed(&mut self, configuration: Configuration) {
        let logged = self.logged_at(configuration.index);
        let conflicts = logged.is_some_and(|logged| logged.as_ref() != Some(&configuration));
        self.configurations.learn_committed(configuration, conflicts);
    }

    /// Whether the log is known to contain an entry with exactly this configuration.
    pub(crate) fn carries(&self, configuration: &Configuration) -> bool {
        self.logged_at(configuration.index).flatten().as_ref() == Some(configuration)
    }

    /// Returns the configuration in the entry at `index`. The result is `Some(None)` if the entry contains no
    /// configuration, and `None` if the entry isn't available.
    fn logged_at(&self, index: Index) -> Option<Option<Configuration>> {
        let entry = self.get(index).map(Some).or_else(|| self.older.find(index))?;
        Some(entry.and_then(carried))
    }
}

/// Decodes the configuration in `entry`, if it contains one.
pub(super) fn carried(entry: &Entry) -> Option<Configuration> {
    if entry.kind != EntryKind::Configuration {
        return None;
    }
    let configuration = codec::from_bytes::<Configuration>(&entry.payload).ok()?;
    Some(Configuration { index: entry.id.index, ..configuration })
}

/// Returns the later of two committed configurations.
pub(crate) fn later(one: Configuration, other: Configuration) -> Configuration {
    if one.index > other.index { one } else { other }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{ClusterTime, EntryId, Term};
    use bytes::Bytes;

    use super::*;

    fn configured(index: u64) -> Configuration {
        Configuration { index: Index(index), ..Configuration::default() }
    }

    fn through(first: u64, last: u64) -> Configurations {
        let mut configurations = Configurations::new(configured(first));
        (1..=last).for_each(|index| configurations.append(configured(index)));
        configurations
    }

    fn indexes(configurations: &Configurations) -> Vec<u64> {
        configurations.known.iter().map(|c| c.index.0).collect()
    }

    #[test]
    fn a_configuration_known_beforehand_counts_until_the_log_reaches_it() {
        for (last, used) in [(1, 3), (2, 3), (3, 3), (4, 4), (5, 5)] {
            assert_eq!(through(3, last).latest().index, Index(used), "{last}");
        }
        let mut configurations = through(3, 5);
        assert_eq!(configurations.at(Index(1)).index, Index(3), "the configuration at index 1 is unknown");
        configurations.truncate_after(Index(1));
        assert_eq!(indexes(&configurations), [3], "the first configuration is committed");
    }

    #[test]
    fn a_committed_configuration_replaces_all_before_it() {
        let mut configurations = through(0, 4);
        let committed = |known, commit| {
            through(0, 4).committed(Index(known), Index(commit)).map(|c| c.index.0).collect::<Vec<_>>()
        };
        assert_eq!((committed(0, 3), committed(2, 3), committed(3, 3)), (vec![1, 2, 3], vec![3], vec![]));
        assert_eq!(through(7, 4).committed(Index(2), Index(3)).count(), 1, "the first is always committed");
        configurations.compact(Index(1));
        assert_eq!(indexes(&configurations), [1, 2, 3, 4]);
        configurations.learn_committed(configured(2), false);
        assert_eq!(indexes(&configurations), [2, 3, 4]);
        configurations.learn_committed(configured(1), false);
        assert_eq!(indexes(&configurations), [2, 3, 4], "an older one is ignored");
        configurations.learn_committed(configured(9), false);
        assert_eq!(indexes(&configurations), [9]);
    }

    #[test]
    fn configurations_after_a_conflict_with_a_committed_one_count_no_more() {
        let carry = |index: u64, next_server_id| Entry {
            id: EntryId::new(Term(1), Index(index)),
            time: ClusterTime(0),
            kind: EntryKind::Configuration,
            payload: codec::to_bytes(&Configuration { next_server_id, ..Configuration::default() }),
        };
        let entries = || (1..=4).map(|index| carry(index, index)).collect();
        for (known, next_server_id, used) in [(2, 2, 4), (2, 7, 2), (9, 7, 9), (0, 7, 4)] {
            let mut log = Log::new(EntryId::ZERO, ClusterTime::ZERO, configured(0), entries());
            let committed = Configuration { next_server_id, ..configured(known) };
            assert_eq!(log.carries(&committed), (known, next_server_id) == (2, 2));
            log.learn_committed(committed);
            assert_eq!(log.configuration().index, Index(used), "{known}");
        }
    }

    #[test]
    fn a_snapshot_does_not_bring_back_an_older_one() {
        let mut log = Log::new(EntryId::ZERO, ClusterTime::ZERO, configured(7), Vec::new());
        log.rebase_configuration(Index(5), configured(4));
        assert_eq!(log.configuration().index, Index(7));
        log.reset(EntryId::new(Term(2), Index(6)), ClusterTime::ZERO, configured(5));
        assert_eq!(log.configuration().index, Index(7));
        log.reset(EntryId::new(Term(2), Index(9)), ClusterTime::ZERO, configured(8));
        assert_eq!(log.configuration().index, Index(8));
    }

    #[test]
    fn a_snapshot_ends_those_of_a_log_that_contradicts_it() {
        let mut log = Log::new(EntryId::ZERO, ClusterTime::ZERO, configured(0), Vec::new());
        let payload = codec::to_bytes(&Configuration::default());
        let id = EntryId::new(Term(1), Index(1));
        log.append(Entry { id, time: ClusterTime(0), kind: EntryKind::Configuration, payload });
        assert_eq!(log.configuration().index, Index(1));
        log.reset(EntryId::new(Term(2), Index(5)), ClusterTime::ZERO, configured(0));
        assert_eq!(log.configuration().index, Index(0));
    }

    #[test]
    fn configurations_follow_the_log() {
        let mut log = Log::new(EntryId::ZERO, ClusterTime::ZERO, Configuration::default(), Vec::new());
        let payload = codec::to_bytes(&Configuration { next_server_id: 9, ..Configuration::default() });
        for (index, kind, payload) in [
            (1, EntryKind::NoOp, Bytes::new()),
            (2, EntryKind::Configuration, payload),
            (3, EntryKind::NoOp, Bytes::new()),
        ] {
            log.append(Entry {
                id: EntryId::new(Term(1), Index(index)),
                time: ClusterTime(0),
                kind,
                payload,
            });
        }
        assert_eq!((log.configuration().index, log.configuration().next_server_id), (Index(2), 9));
        assert_eq!(log.configuration_at(Index(1)).index, Index(0));
        log.truncate_after(Index(2));
        assert_eq!(log.configuration().index, Index(2));
        log.truncate_after(Index(1));
        assert_eq!(log.configuration().index, Index(0));
    }
}
