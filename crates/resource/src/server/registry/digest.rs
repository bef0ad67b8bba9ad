//! Computes digests, which are the hashes that servers compare to detect divergence in custom resources (M6).
//!
//! For each log entry that uses such a resource, one digest covers the entry's effects. If the state is
//! small, another one covers the resulting state.

use std::collections::BTreeMap;

use atomix_protocol::comparison::Page;
use atomix_protocol::digest::{DIGESTS, Digest, DigestKey, Part, Stop};
use atomix_protocol::{ClusterTime, EntryNumber, Index, ResourceId, Term};
use atomix_session::{Context as EntryContext, Digests};
use imbl::{OrdMap, OrdSet};

use super::machine::Machine;
use super::state::State;
use super::stopped::{StopRecord, guarded};
use crate::server::registry::Registry;
use crate::state::resource::is_user_defined;

/// States up to this size are hashed after every log entry that uses them, so that we can identify the exact
/// entry where the servers' copies started to differ. This hashing delays consensus, so larger states are
/// compared only in the background.
const SMALL: usize = 4 << 10;

/// The maximum number of hashes that can wait for the engine to collect them. Beyond that, the oldest are
/// dropped.
const KEPT: usize = 16_384;

/// Tracks the computed hashes and the states that still need hashing. Not replicated.
#[derive(Clone, Default)]
pub(crate) struct Digester {
    /// The hashes that the engine hasn't collected yet.
    made: BTreeMap<DigestKey, u32>,
    /// The resources that were used since their state was last hashed, each with the log entry that used it.
    used: OrdMap<ResourceId, Index>,
    /// The resources whose states were too large to hash. A resource stays in this set until a measurement
    /// shows that its state is small again.
    large: OrdSet<ResourceId>,
    /// The entry number at which each resource was last resumed.
    resumed: OrdMap<ResourceId, Index>,
    /// See [`Digests::is_wrong`].
    is_wrong: bool,
}

impl Digester {
    /// Records that the log entry at `index` is about to use a resource. If the resource's state hasn't been
    /// hashed since an earlier entry used it, hashes the state first.
    pub(crate) fn begin(&mut self, index: Index, id: ResourceId, machine: &dyn Machine) {
        if let Some(earlier) = self.used.insert(id, index).filter(|earlier| *earlier != index) {
            self.hash_if_small(earlier, id, machine);
        }
    }

    /// Hashes the effects of an entry on a resource.
    pub(crate) fn note_effects(&mut self, index: Index, resource: ResourceId, effects: &[u8]) {
        self.note(index, resource, Part::Effects, crc32c::crc32c(effects));
    }

    /// Adds a hash. If one log entry makes several calls to a resource, their hashes are combined.
    fn note(&mut self, index: Index, resource: ResourceId, part: Part, hash: u32) {
        let key = DigestKey { index: EntryNumber::from_application(index), resource, part };
        self.made.entry(key).and_modify(|all| *all = all.rotate_left(1) ^ hash).or_insert(hash);
        // Never drop a hash that belongs to the current log entry. If the entry made another call to that
        // resource, the combined hash would cover only some of its calls.
        while self.made.len() > KEPT
            && self.made.first_key_value().is_some_and(|(old, _)| old.index < key.index)
        {
            self.made.pop_first();
        }
    }

    /// Hashes the state that the log entry at `index` left behind, unless the state is too large.
    fn hash_if_small(&mut self, index: Index, resource: ResourceId, machine: &dyn Machine) {
        if self.large.contains(&resource) {
            return;
        }
        let mut buffer = [0; SMALL];
        if let Ok(Ok(length)) = guarded(|| machine.write_into(&mut buffer)) {
            self.note(index, resource, Part::State, crc32c::crc32c(&buffer[..length]));
        } else {
            // The state is too large or can't be encoded. The next snapshot reports an encoding failure.
            self.large.insert(resource);
        }
    }

    /// Records a size that another thread measured. If the state has shrunk enough, hashing it resumes.
    pub(crate) fn on_measured(&mut self, resource: ResourceId, bytes: u64) {
        if bytes <= SMALL as u64 {
            self.large.remove(&resource);
        }
    }

    /// Returns a lower bound on the size of a resource's state.
    pub(crate) fn size(&self, resource: ResourceId) -> u64 {
        if self.large.contains(&resource) { SMALL as u64 } else { 0 }
    }

    pub(crate) fn on_resumed(&mut self, index: Index, resource: ResourceId) {
        self.resumed.insert(resource, index);
    }

    pub(crate) fn forget(&mut self, resource: ResourceId) {
        self.resumed.remove(&resource);
        self.used.remove(&resource);
        self.large.remove(&resource);
    }
}

impl Digests for Registry {
    fn take_digests(&mut self, time: ClusterTime) -> (Vec<Digest>, bool) {
        let State { digester, resources, journals, .. } = &mut self.state;
        // The server calls this method even when no log entries arrive, so use it to drop idle journals.
        let has_journals = journals.drop_idle(time);
        for (id, index) in std::mem::take(&mut digester.used) {
            match resources.get(&id) {
                Some(slot) => digester.hash_if_small(index, id, &*slot.machine),
                None => digester.forget(id),
            }
        }
        (std::mem::take(&mut digester.made).into_iter().collect(), has_journals)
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
                // The resource is still running on this server. If the log says that it panicked on other
                // servers, then this build ran the same call without panicking, so our state may differ from
                // theirs.
                self.state.digester.is_wrong |= since.is_some();
                self.state.stop(cx, *resource, since.map(EntryNumber::to_application), true, reason.clone());
            }
        }
    }

    fn unlogged_stops(&self) -> Vec<Stop> {
        let stopped = self.state.stopped.iter().filter(|(_, stopped)| !stopped.is_logged);
        let stop = stopped.map(|(resource, StopRecord { since, reason, .. })| Stop {
            resource: *resource,
            since: since.map(EntryNumber::from_application),
            reason: reason.clone(),
            decided_in: Term::ZERO,
        });
        stop.collect()
    }

    fn last_panic(&self) -> EntryNumber {
        // This method is called often, and there is almost never a stopped resource.
        if self.state.stopped.is_empty() {
            return EntryNumber::ZERO;
        }
        let panics = self.state.stopped.values().filter_map(|stopped| stopped.since);
        EntryNumber::from_application(panics.max().unwrap_or_default())
    }

    fn is_wrong(&self) -> bool {
        self.state.digester.is_wrong
    }

    fn has_run_since(&self, resource: ResourceId, number: EntryNumber) -> bool {
        let State { resources, stopped, digester, .. } = &self.state;
        resources.contains_key(&resource)
            && !stopped.contains_key(&resource)
            && digester.resumed.get(&resource).is_none_or(|resumed| *resumed <= number.to_application())
    }

    fn checksums(&self, first: ResourceId) -> Option<Box<dyn FnOnce() -> Page + Send>> {
        Some(Box::new(self.state.checksums(first)))
    }
}

/// Returns whether the servers compare digests for resources of this type.
pub(crate) fn has_digests(cx: &EntryContext<'_>, kind: &str) -> bool {
    is_user_defined(kind) && cx.level(DIGESTS) > 0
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
    pub(super) struct Blob(Vec<Counted>);

    #[resource(kind = "test/blob", handle = pub(super) DistributedBlob)]
    impl Blob {
        #[command(1)]
        fn empty(&mut self) {
            self.0.clear();
        }
    }

    /// An item of one byte, which counts how often it is encoded.
    #[derive(Clone, serde::Deserialize)]
    struct Counted;

    thread_local! {
        static ENCODED: Cell<usize> = const { Cell::new(0) };
    }

    impl Serialize for Counted {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            ENCODED.set(ENCODED.get() + 1);
            serializer.serialize_unit()
        }
    }

    /// Uses a resource in some entries, and returns those behind which its state was hashed.
    fn hashed(digester: &mut Digester, size: usize, uses: std::ops::Range<u64>) -> Vec<u64> {
        let blob = Blob(vec![Counted; size]);
        uses.for_each(|index| digester.begin(Index(index), ResourceId(1), &blob));
        std::mem::take(&mut digester.made).keys().map(|key| key.index.0).collect()
    }

    #[test]
    fn m6_a_state_is_hashed_behind_each_entry_while_it_is_small() {
        let mut digester = Digester::default();
        assert_eq!(hashed(&mut digester, 100, 1..4), [1, 2]);
        ENCODED.set(0);
        assert!(hashed(&mut digester, 100_000, 4..8).is_empty());
        digester.on_measured(ResourceId(1), 100_000);
        assert!(hashed(&mut digester, 100_000, 8..12).is_empty());
        assert!(ENCODED.get() <= SMALL + 1, "the encoder gives up at the limit, and runs only once");
        digester.on_measured(ResourceId(1), 100);
        assert_eq!(hashed(&mut digester, 100, 12..14), [11, 12]);
    }

    #[test]
    fn a_removed_resource_leaves_nothing_behind() {
        let mut registry = Registry::new();
        hashed(&mut registry.state.digester, 100_000, 1..3);
        assert!(registry.state.digester.size(ResourceId(1)) > 0);
        let (_, has_more) = registry.take_digests(ClusterTime::ZERO);
        assert_eq!((has_more, registry.state.digester.size(ResourceId(1))), (false, 0));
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
            since: Some(EntryNumber(2)),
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
            assert_eq!((registry.last_panic(), registry.unlogged_stops()), (EntryNumber(2), vec![]));
            assert_eq!(registry.is_wrong(), is_mended);
            assert!(!registry.has_run_since(ResourceId(1), EntryNumber(2)));
        }
    }
}
