//! Digests of a program's own resources: hashes that servers compare to detect divergence (M6).

use std::collections::BTreeMap;
use std::io::{self, Write};

use atomix_protocol::comparison::Page;
use atomix_protocol::digest::{DIGESTS, Digest, DigestKey, Part, Stop};
use atomix_protocol::{ClusterTime, Index, ResourceId, Term};
use atomix_session::{Context as EntryContext, Traced};
use imbl::OrdMap;

use super::machine::Machine;
use super::state::State;
use super::stopped::{StopRecord, guarded, is_user_defined};
use crate::registry::Registry;

/// Up to this size, a state is hashed after each entry that uses it. So the servers find the first entry at
/// which copies differ.
const SMALL: u64 = 4 << 10;
/// Above this size, a state is not hashed, because the next entry would wait too long. Only its effects are.
const HUGE: u64 = 8 << 20;
/// Minimum time between two hashes of a state in between, in milliseconds.
const PAUSE: u64 = 256;
/// Maximum bytes of states that are hashed per millisecond.
const BYTES_PER_MILLISECOND: u64 = 4 << 10;

/// Maximum number of hashes that wait for the engine. Above this number, the oldest are dropped.
const KEPT: usize = 16_384;

/// Computed hashes, and states that need one. This is not part of the replicated state.
#[derive(Clone, Default)]
pub(crate) struct Digester {
    made: BTreeMap<DigestKey, u32>,
    /// Resources that were used since their state was hashed, with the entry and its time.
    used: OrdMap<ResourceId, (Index, ClusterTime)>,
    /// Sizes of large states, as far as they are known.
    large: OrdMap<ResourceId, u64>,
    /// See [`Traced::is_wrong`].
    is_wrong: bool,
}

impl Digester {
    /// Notes that an entry is about to use a resource. If an earlier entry used it, its state is hashed first
    /// if that is due.
    pub(crate) fn begin(&mut self, index: Index, time: ClusterTime, id: ResourceId, machine: &dyn Machine) {
        if self.used.get(&id).is_some_and(|(used, _)| *used != index) {
            self.hash_if_due(id, time, machine);
        }
        self.used.insert(id, (index, time));
    }

    /// Hashes the effects of an entry on a resource.
    pub(crate) fn note_effects(&mut self, index: Index, resource: ResourceId, effects: &[u8]) {
        self.note(DigestKey { index, resource, part: Part::Effects }, crc32c::crc32c(effects));
    }

    /// Adds a hash. Several calls in one entry share one hash.
    fn note(&mut self, key: DigestKey, hash: u32) {
        self.made.entry(key).and_modify(|all| *all = all.rotate_left(1) ^ hash).or_insert(hash);
        // Drops all hashes of an entry together.
        while self.made.len() > KEPT
            && self.made.first_key_value().is_some_and(|(old, _)| old.index < key.index)
        {
            self.made.pop_first();
        }
    }

    /// All servers hash a state behind the same entries: the last one of each pause, or each if the state is
    /// small. In between, some may hash it more often, which does no harm.
    fn hash_if_due(&mut self, resource: ResourceId, time: ClusterTime, machine: &dyn Machine) {
        let Some((index, used)) = self.used.get(&resource).copied() else { return };
        if let Some(size) = self.large.get(&resource).copied() {
            if size > HUGE {
                self.used.remove(&resource);
                return;
            }
            let pause = PAUSE.max(size.next_power_of_two() / BYTES_PER_MILLISECOND);
            if time.0 / pause == used.0 / pause {
                return;
            }
        }
        let mut hash = Crc::default();
        // A state that can't be written is reported when a snapshot is due.
        let is_whole = matches!(guarded(|| machine.write(&mut hash)), Ok(Ok(())));
        if hash.size > SMALL {
            self.large.insert(resource, hash.size);
        } else {
            self.large.remove(&resource);
        }
        self.used.remove(&resource);
        if is_whole {
            self.note(DigestKey { index, resource, part: Part::State }, hash.value);
        }
    }

    /// Returns the size of a state at its last hash. Zero if it was small.
    pub(crate) fn size(&self, resource: ResourceId) -> u64 {
        self.large.get(&resource).copied().unwrap_or(0)
    }

    pub(crate) fn forget(&mut self, resource: ResourceId) {
        self.used.remove(&resource);
        self.large.remove(&resource);
    }
}

impl Traced for Registry {
    fn take_traces(&mut self, time: ClusterTime) -> (Vec<Digest>, bool) {
        let State { digester, resources, journals, .. } = &mut self.state;
        // This is the only call that reaches the registry while no entry arrives.
        let has_journals = journals.drop_idle(time);
        let used: Vec<_> = digester.used.keys().copied().collect();
        for id in used {
            match resources.get(&id) {
                Some(slot) => digester.hash_if_due(id, time, &*slot.machine),
                None => digester.forget(id),
            }
        }
        (std::mem::take(&mut digester.made).into_iter().collect(), has_journals || !digester.used.is_empty())
    }

    fn path_of(&self, resource: ResourceId) -> Option<String> {
        self.state.resources.get(&resource).map(|slot| slot.path.to_string())
    }

    fn stop(&mut self, cx: &EntryContext<'_>, stop: &Stop) {
        let Stop { resource, since, reason, .. } = stop;
        if !self.state.resources.contains_key(resource) {
            return;
        }
        match self.state.stopped.get_mut(resource) {
            Some(stopped) => stopped.is_logged = true,
            None => {
                // This program's code did not panic at that entry.
                self.state.digester.is_wrong |= since.is_some();
                self.state.stop(cx, *resource, *since, true, reason.clone());
            }
        }
    }

    fn unlogged_stops(&self) -> Vec<Stop> {
        let stopped = self.state.stopped.iter().filter(|(_, stopped)| !stopped.is_logged);
        let stop = stopped.map(|(resource, StopRecord { since, reason, .. })| Stop {
            resource: *resource,
            since: *since,
            reason: reason.clone(),
            decided_in: Term::ZERO,
        });
        stop.collect()
    }

    fn last_panic(&self) -> Index {
        // This is called often, and almost always without a stopped resource.
        if self.state.stopped.is_empty() {
            return Index::ZERO;
        }
        self.state.stopped.values().filter_map(|stopped| stopped.since).max().unwrap_or_default()
    }

    fn is_wrong(&self) -> bool {
        self.state.digester.is_wrong
    }

    fn checksums(&self, first: ResourceId) -> Option<Box<dyn FnOnce() -> Page + Send>> {
        Some(Box::new(self.state.checksums(first)))
    }
}

/// Whether servers compare a kind.
pub(crate) fn has_digests(cx: &EntryContext<'_>, kind: &str) -> bool {
    is_user_defined(kind) && cx.level(DIGESTS) > 0
}

#[derive(Default)]
struct Crc {
    value: u32,
    size: u64,
}

impl Write for Crc {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.value = crc32c::crc32c_append(self.value, bytes);
        self.size += bytes.len() as u64;
        if self.size > HUGE { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use atomix_protocol::envelope::{Envelope, OpenResource, Operation, Sharing};
    use atomix_protocol::{InstanceId, Sequence, SessionId};
    use atomix_session::{Published, StateMachine, Timers};
    use bytes::Bytes;
    use serde::Serialize;

    use super::*;
    use crate::Resource;
    use crate::prelude::*;

    #[derive(Clone, Default, Serialize, serde::Deserialize)]
    pub(super) struct Blob(Vec<u8>);

    #[resource(kind = "test/blob", handle = pub(super) DistributedBlob)]
    impl Blob {
        #[command(1)]
        fn fill(&mut self, byte: u8) {
            self.0.fill(byte);
        }
    }

    /// Uses a resource every 100 ms, and returns the entries behind which its state was hashed.
    fn hashed(size: usize, uses: std::ops::Range<u64>) -> Vec<Digest> {
        let mut digester = Digester::default();
        let mut blob = Blob(vec![0; size]);
        for index in uses.clone() {
            digester.begin(Index(index), ClusterTime(index * 100), ResourceId(1), &blob);
            blob.0.fill(index as u8);
        }
        digester.hash_if_due(ResourceId(1), ClusterTime(uses.end * 100 + 10_000), &blob);
        digester.made.into_iter().collect()
    }

    #[test]
    fn m6_a_small_state_is_hashed_behind_each_entry_and_a_large_one_now_and_then() {
        let entries = |size| -> Vec<u64> { hashed(size, 1..12).iter().map(|(key, _)| key.index.0).collect() };
        assert_eq!(entries(100), (1..12).collect::<Vec<_>>());
        assert_eq!(
            entries(100_000),
            [1, 2, 5, 7, 10, 11],
            "the last one of each 256 ms, once its size is known"
        );
        assert_eq!(entries(4_000_000), [1, 10, 11]);
    }

    #[test]
    fn m6_servers_that_began_at_different_entries_make_equal_hashes() {
        for size in [100, 100_000, 4_000_000] {
            let (all, later) = (hashed(size, 1..40), hashed(size, 17..40));
            let common = later.iter().filter(|(key, _)| all.iter().any(|(other, _)| other == key));
            assert!(common.clone().count() >= 2, "{size}");
            assert!(common.clone().all(|trace| all.contains(trace)), "{size}");
        }
    }

    #[test]
    fn a_removed_resource_leaves_nothing_behind() {
        let mut registry = Registry::new();
        let large = Blob(vec![0; 100_000]);
        for index in 1..3 {
            registry.state.digester.begin(Index(index), ClusterTime::ZERO, ResourceId(1), &large);
        }
        assert!(registry.state.digester.size(ResourceId(1)) > 0);
        let (_, has_more) = registry.take_traces(ClusterTime::ZERO);
        assert_eq!((has_more, registry.state.digester.size(ResourceId(1))), (false, 0));
    }

    #[test]
    fn m6_a_huge_state_is_not_hashed() {
        assert_eq!(hashed(HUGE as usize + 1, 1..40), []);
    }

    /// After a start, all entries behind the snapshot are applied at once.
    #[test]
    fn m6_of_very_many_hashes_whole_ones_are_kept() {
        let mut digester = Digester::default();
        let count = 2 * KEPT as u64;
        for index in (1..=count).map(Index) {
            (0..3).for_each(|effect| digester.note_effects(index, ResourceId(1), &[effect]));
        }
        let hashes: std::collections::BTreeSet<u32> = digester.made.values().copied().collect();
        assert_eq!((digester.made.len(), hashes.len()), (KEPT, 1));
        assert!(digester.made.keys().all(|key| key.index.0 > count - KEPT as u64));
    }

    thread_local! {
        /// Whether the code that runs now is fixed.
        static IS_MENDED: Cell<bool> = const { Cell::new(false) };
    }

    #[derive(Clone, Default, Serialize, serde::Deserialize)]
    pub(super) struct Glass;

    #[resource(kind = "test/glass", handle = pub(super) DistributedGlass)]
    impl Glass {
        #[command(1)]
        fn fall(&mut self) {
            assert!(IS_MENDED.get(), "it breaks");
        }
    }

    /// Applies three entries: a glass is opened, falls, and, as the log says, has stopped.
    fn replay(is_mended: bool) -> Registry {
        IS_MENDED.set(is_mended);
        let mut registry = Registry::new().with::<Glass>();
        let levels = registry.kinds().into_iter().chain(registry.further_levels()).collect();
        let mut timers = Timers::default();
        let mut published = Published::default();
        let open = OpenResource {
            path: "/glass".into(),
            kind: <Glass as Resource>::KIND.into(),
            configuration: Bytes::new(),
            sharing: Sharing::Own,
        };
        let fall = Operation { instance: InstanceId(1), number: 1 };
        let commands = [Envelope::Open(open), Envelope::Operation(fall, Bytes::from_static(&[0x80]))];
        for (index, command) in (1..).zip(commands) {
            let session = Some(SessionId(1));
            let time = ClusterTime::ZERO;
            let (index, sequence) = (Index(index), Sequence(index));
            let mut cx =
                EntryContext::new(index, time, session, sequence, &levels, &mut timers, &mut published);
            registry.apply(&mut cx, &command.encode());
        }
        assert_eq!(registry.unlogged_stops().len(), usize::from(!is_mended));
        let stop = Stop {
            resource: ResourceId(1),
            since: Some(Index(2)),
            reason: "it broke".into(),
            decided_in: Term(1),
        };
        let index = Index(3);
        let sequence = Sequence::ZERO;
        let cx =
            EntryContext::new(index, ClusterTime::ZERO, None, sequence, &levels, &mut timers, &mut published);
        registry.stop(&cx, &stop);
        registry
    }

    #[test]
    fn m5_a_later_program_stops_where_the_log_says_and_knows_that_its_state_is_wrong() {
        for is_mended in [false, true] {
            let registry = replay(is_mended);
            assert_eq!((registry.last_panic(), registry.unlogged_stops()), (Index(2), vec![]));
            assert_eq!(registry.is_wrong(), is_mended);
        }
    }
}
