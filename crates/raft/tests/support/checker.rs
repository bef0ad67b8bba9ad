//! Checks a cluster's whole history against the safety properties in Figure 3.2 of the Raft dissertation, and
//! panics on a violation.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{
    Configuration, Entry, EntryId, EntryKind, HardState, Index, LocalTime, ServerId, Term, codec,
};
use atomix_raft::Raft;
use atomix_testkit::succession::{follows, has_quorum};

/// History of leaders, entries and configurations.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    leaders: BTreeMap<Term, ServerId>,
    /// The candidate that each server voted for in each term.
    votes: BTreeMap<(u64, Term), ServerId>,
    /// All committed entries, by index.
    pub(crate) ledger: BTreeMap<Index, Entry>,
    /// The term in which each index was first committed.
    commit_terms: BTreeMap<Index, Term>,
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

    /// Returns the latest configuration that any server has committed.
    pub(crate) fn committed_configuration(&self) -> &Configuration {
        let mut committed = self.configurations.iter().filter(|(id, _)| self.is_committed(**id));
        committed.next_back().expect("the initial configuration is committed").1
    }

    pub(crate) fn is_committed(&self, id: EntryId) -> bool {
        id == EntryId::ZERO || self.ledger.get(&id.index).is_some_and(|entry| entry.id == id)
    }

    /// Checks election safety, and that the new leader has all entries that were committed in earlier terms.
    /// Delayed votes can elect a leader after a later term has already committed entries.
    pub(super) fn elected(&mut self, raft: &Raft) {
        let server = raft.server();
        let term = raft.term();
        let first = *self.leaders.entry(term).or_insert(server);
        assert!(first == server, "election safety: {first} and {server} both lead term {term}");
        for (_, Entry { id, .. }) in self.ledger.range(raft.snapshot_index().next()..) {
            let has_it = raft.entry_term(id.index) == Some(id.term);
            let is_later = self.commit_terms[&id.index] > term;
            assert!(
                has_it || is_later,
                "leader completeness: {server} leads term {term} without the committed {id}"
            );
        }
    }

    /// Checks an outgoing message. `stored` is the term and vote on the sender's disk.
    pub(super) fn sent(&mut self, from: u64, to: ServerId, message: &PeerMessage, stored: HardState) {
        match message {
            PeerMessage::AppendEntries(append) => self.wrote(from, Some(append.prev), &append.entries),
            PeerMessage::RequestVoteReply(reply) if reply.granted => {
                let term = reply.term;
                let first = *self.votes.entry((from, term)).or_insert(to);
                assert!(first == to, "election safety: {from} votes for {first} and {to} in term {term}");
                let is_stored = stored == HardState { term, voted_for: Some(to) };
                assert!(is_stored, "election safety: {from} sends its vote in term {term} before storing it");
            }
            _ => {}
        }
    }

    /// Checks that a read would be fresh if this server answered it now without asking the others.
    pub(super) fn check_local_reads(&self, raft: &Raft, now: LocalTime) {
        let server = raft.server();
        let applied = raft.applied_index();
        if raft.lease_holds(now) {
            let later = self.leaders.range(raft.term().next()..).next();
            assert!(later.is_none(), "stale read: {server} holds a lease, but {later:?} was elected");
            let is_behind = raft.is_established() && self.ledger.contains_key(&applied.next());
            assert!(!is_behind, "stale read: {server} holds a lease, but has applied only {applied}");
        }
        if raft.leaders_commit().is_some_and(|commit| commit > applied) {
            let is_fresh = raft.is_fresh(now, Duration::MAX);
            assert!(!is_fresh, "stale read: {server} would answer at {applied}, behind its leader's commit");
        }
    }

    /// Checks that a quorum still has each committed entry after a server has truncated its log on disk.
    pub(super) fn truncated(&self, server: u64, after: Index, holds: impl Fn(u64, EntryId) -> bool) {
        for (_, Entry { id, .. }) in self.ledger.range(after.next()..) {
            // The entry's own configuration counts, and so does any later one that can still be committed.
            let own = self.carried_by(*id).last().copied().unwrap_or(EntryId::ZERO);
            let is_abandoned = |at: EntryId| self.ledger.contains_key(&at.index) && !self.is_committed(at);
            let mut governing = self.configurations.range(own..).filter(|(at, _)| !is_abandoned(**at));
            let durable = governing.any(|(_, by)| has_quorum(by, |voter| holds(voter.id.0, *id)));
            assert!(durable, "durability: {server} removes the committed {id}, which no quorum has now");
        }
    }

    /// Checks log matching: entries with the same id have the same content and the same predecessor. Cluster
    /// time never decreases along a log.
    pub(super) fn wrote(&mut self, server: u64, mut before: Option<EntryId>, entries: &[Entry]) {
        for entry in entries {
            let id = entry.id;
            let Some(prev) = before.replace(id) else { continue };
            let known = self.written.entry(id).or_insert_with(|| (entry.clone(), prev));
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
            self.commit_terms.entry(entry.id.index).or_insert(raft.term());
            let known = self.ledger.entry(entry.id.index).or_insert_with(|| {
                let durable = governing.iter().any(|by| has_quorum(by, |voter| holds(voter.id.0, entry.id)));
                assert!(durable, "durability: {server} commits {} that no quorum has durably", entry.id);
                entry.clone()
            });
            assert!(known == entry, "state machine safety: {server} commits {} over {}", entry.id, known.id);
        }
    }
}
