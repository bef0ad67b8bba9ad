//! Checks a cluster's whole history against the safety properties in Figure 3.2 of the Raft dissertation, and
//! panics on a violation.

use std::collections::BTreeMap;

use atomix_protocol::{Configuration, Entry, EntryId, EntryKind, Index, ServerId, Term, codec};
use atomix_raft::Raft;
use atomix_testkit::succession::{follows, has_quorum};

/// History of leaders, entries and configurations.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    leaders: BTreeMap<Term, ServerId>,
    /// All committed entries, by index.
    pub(crate) ledger: BTreeMap<Index, Entry>,
    /// Each entry that was ever written, and the id of the entry before it.
    written: BTreeMap<EntryId, (Entry, EntryId)>,
    /// Each configuration by the entry that carries it. Zero stands for the initial configuration.
    configurations: BTreeMap<EntryId, Configuration>,
    /// For each entry, the configurations of the log that ends with it, the latest last.
    carried: BTreeMap<EntryId, Vec<EntryId>>,
    /// Configurations that were written since the last check.
    fresh: Vec<EntryId>,
}

impl Checker {
    pub(super) fn new(initial: Configuration) -> Self {
        let configurations = [(EntryId::ZERO, initial)].into();
        let carried = [(EntryId::ZERO, vec![EntryId::ZERO])].into();
        Checker { configurations, carried, ..Checker::default() }
    }

    /// Payloads of the commands committed up to `index`, one per line. That is the state of the state
    /// machine.
    pub(super) fn state(&self, index: Index) -> Vec<u8> {
        let commands = self.ledger.range(..=index).filter(|(_, entry)| entry.kind == EntryKind::Session);
        let lines: Vec<&[u8]> = commands.map(|(_, entry)| entry.payload.as_ref()).collect();
        lines.join(&b'\n')
    }

    pub(super) fn is_committed(&self, id: EntryId) -> bool {
        id == EntryId::ZERO || self.ledger.get(&id.index).is_some_and(|entry| entry.id == id)
    }

    /// Checks election safety, and that the new leader has all committed entries.
    pub(super) fn elected(&mut self, raft: &Raft) {
        let server = raft.server();
        let term = raft.term();
        let first = *self.leaders.entry(term).or_insert(server);
        assert!(first == server, "election safety: {first} and {server} both lead term {term}");
        for (_, Entry { id, .. }) in self.ledger.range(raft.snapshot_index().next()..) {
            let has_it = raft.entry_term(id.index) == Some(id.term);
            assert!(has_it, "leader completeness: {server} leads term {term} without the committed {id}");
        }
    }

    /// Checks log matching: entries with the same id have the same content and the same predecessor. Cluster
    /// time never decreases along a log.
    pub(super) fn wrote(&mut self, server: u64, mut before: Option<EntryId>, entries: &[Entry]) {
        for entry in entries {
            let id = entry.id;
            let Some(prev) = before.replace(id) else { continue };
            let known = self.written.entry(id).or_insert((entry.clone(), prev));
            assert_eq!((&known.0, known.1), (entry, prev), "log matching: {server} holds another {id}");
            let earlier = self.written.get(&prev).map(|(earlier, _)| earlier.time);
            assert!(earlier <= Some(entry.time), "cluster time: {id} of {server} is before {prev}");
            if !self.carried.contains_key(&id) {
                self.add_configurations(entry, prev);
            }
        }
    }

    fn add_configurations(&mut self, entry: &Entry, prev: EntryId) {
        let Some(mut carried) = self.carried.get(&prev).cloned() else { return };
        if entry.kind == EntryKind::Configuration {
            let configuration = codec::from_bytes(&entry.payload).unwrap();
            self.configurations.insert(entry.id, Configuration { index: entry.id.index, ..configuration });
            self.fresh.push(entry.id);
            carried.push(entry.id);
        }
        self.carried.insert(entry.id, carried);
    }

    /// Returns the configurations of the log with this last entry. Empty if the entry is unknown.
    fn carried_by(&self, last: EntryId) -> &[EntryId] {
        self.carried.get(&last).map_or(&[], Vec::as_slice)
    }

    /// Checks that each new configuration is a valid successor of the one before. That one must be committed,
    /// and an entry of the leader's term too.
    pub(super) fn check_new_configurations(&mut self) {
        for id in std::mem::take(&mut self.fresh) {
            let [.., before, _] = *self.carried_by(id) else { continue };
            assert!(self.is_committed(before), "membership: {id} changes {before}, which is not committed");
            let established = self.ledger.values().any(|entry| entry.id.term == id.term);
            assert!(established, "membership: {id} comes before anything of its term is committed");
            let before = &self.configurations[&before];
            let next = &self.configurations[&id];
            assert_eq!(follows(before, next), Ok(()), "membership: {id}: {before:?}, {next:?}");
        }
    }

    /// Checks that a server uses the configuration of the latest entry that carries one. If its log does not
    /// contain the committed configuration that it knows, it uses that one.
    pub(super) fn check_configuration_of(&self, raft: &Raft) {
        let server = raft.server();
        let carried = self.carried_by(raft.last());
        let Some(latest) = carried.last() else { return };
        let is_known = |id: &EntryId| self.configurations[id] == *raft.committed_configuration();
        let expected = match carried.iter().any(is_known) {
            true => Some(latest),
            false => self.configurations.keys().find(|id| is_known(id) && self.is_committed(**id)),
        };
        let expected = expected.map(|id| &self.configurations[id]);
        assert_eq!(Some(raft.configuration()), expected, "membership: {server} uses another configuration");
    }

    /// Checks durability and state machine safety. `holds` returns whether the disk of a server has an entry.
    pub(super) fn committed(&mut self, raft: &Raft, entries: &[Entry], holds: impl Fn(u64, EntryId) -> bool) {
        let server = raft.server();
        let last = entries[entries.len() - 1].id;
        // The configuration of the last entry decides. The latest one also does, if the one before it is
        // committed.
        let mut governing = Vec::from_iter(self.carried_by(last).last().map(|id| &self.configurations[id]));
        if let [.., before, latest] = self.carried_by(raft.last())
            && self.is_committed(*before)
        {
            governing.push(&self.configurations[latest]);
        }
        for entry in entries {
            let known = self.ledger.entry(entry.id.index).or_insert_with(|| {
                let durable = governing.iter().any(|by| has_quorum(by, |voter| holds(voter.id.0, entry.id)));
                assert!(durable, "durability: {server} commits {} that no quorum has durably", entry.id);
                entry.clone()
            });
            assert!(known == entry, "state machine safety: {server} commits {} over {}", entry.id, known.id);
        }
    }
}
