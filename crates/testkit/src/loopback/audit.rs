//! Optional checks that apply to any resource type, regardless of what a test does with it.
//!
//! An *audit* checks that restoring a snapshot reproduces the live state. `assert_undone` checks that
//! sessions leave nothing behind.

use std::collections::BTreeMap;
use std::fmt::Debug;

use atomix_protocol::{Index, ResourceId};
use atomix_resource::{Registry, Resource};
use atomix_session::StateMachine;

use super::{Loopback, World, empty_table};

/// The state is audited after every entry while the log index and the snapshot's size in bytes are below
/// these limits. After that, each audit waits until the log has grown by half.
const EACH_ENTRY: (u64, usize) = (1_000, 16 << 10);
/// The number of characters to show on each side of a difference.
const CONTEXT: usize = 200;

/// The state of a loopback's audits.
#[derive(Default)]
pub(super) struct Audit {
    /// One function for each audited resource type, which formats all resources of that type.
    kinds: Vec<fn(&Registry) -> String>,
    /// The lowest log index at which the next audit runs.
    next: Index,
    /// The size of each resource when it was created, as `[entries, bytes]`.
    first_sizes: BTreeMap<ResourceId, [u64; 2]>,
}

impl Loopback {
    /// Enables a check that every resource of type `R` is unchanged by taking a snapshot and restoring it.
    ///
    /// After each log entry, the loopback restores a snapshot and compares the `Debug` output of the restored
    /// resources with that of the live ones. This catches derived data, such as an index or a counter, that
    /// isn't stored in the snapshot and that a command forgot to update. Such a bug would make a restarted
    /// server diverge from the others. If a snapshot is allowed to lose a field, you should omit that field
    /// from the `Debug` output.
    ///
    /// When the check finds a difference, the call that caused it panics. Once the log is long or the state
    /// is large, the check runs less often, so that a test's running time doesn't grow quadratically.
    ///
    /// ```
    /// use atomix_resource::Registry;
    /// use atomix_resource::permissions::Permissions;
    /// use atomix_testkit::loopback::Loopback;
    ///
    /// let loopback = Loopback::new(Registry::new().with::<Permissions>()).audit::<Permissions>();
    /// let _session = loopback.session();
    /// loopback.assert_undone();
    /// ```
    ///
    /// # Panics
    /// Panics if the state machine isn't a `Registry` that contains the resource type `R`.
    #[must_use]
    pub fn audit<R: Resource + Debug>(self) -> Self {
        let mut world = self.world.lock();
        let has_kind = world.registry().kinds().iter().any(|kind| kind.kind == R::KIND);
        assert!(
            has_kind,
            "the resource type `{}` isn't in the registry; register it before you call `audit`",
            R::KIND
        );
        world.audit.kinds.push(|registry| format!("{:?}", Vec::from_iter(registry.states_of::<R>())));
        drop(world);
        self
    }

    /// Closes all sessions and asserts that they left nothing behind.
    ///
    /// No timer may remain, and no resource may be larger than it was when it was created. Call this method
    /// at the end of a test, after the test has removed its own data. See [`Loopback::audit`] for an example.
    ///
    /// # Panics
    /// Panics if anything was left behind, or if you didn't call [`Loopback::audit`] at the start of the
    /// test.
    #[track_caller]
    pub fn assert_undone(&self) {
        let sessions = Vec::from_iter(self.world.lock().clients.keys().copied());
        for session in sessions {
            let is_open = self.world.lock().client(session).is_ok();
            if is_open {
                self.close(session);
            }
        }
        self.settle();
        let world = self.world.lock();
        let mut left = world.registry().describe_leftovers();
        for (id, path, [entries, bytes]) in world.registry().sizes_from(ResourceId(0)) {
            let first = world.audit.first_sizes.get(&id).expect("`audit` comes before the first resource");
            if entries > first[0] || bytes > first[1] {
                left.push(format!(
                    "{path} has {entries} entries and {bytes} bytes, but its initial [entries, bytes] were \
                     {first:?}"
                ));
            }
        }
        drop(world);
        assert!(left.is_empty(), "state was left behind after all sessions ended: {}", left.join("; "));
    }
}

impl World {
    fn registry(&self) -> &Registry {
        let registry = self.machine.for_local_reads().and_then(|machine| machine.downcast_ref());
        registry.expect("only a `Registry` can be audited")
    }

    /// Runs an audit if one is due. Call this after applying the entry at `index`.
    pub(super) fn audit(&mut self, index: Index) {
        // Handles can submit commands while a panic unwinds, and a second panic would abort the process.
        if self.audit.kinds.is_empty() || std::thread::panicking() {
            return;
        }
        // A resource's ID is the index of the entry that created it, so this finds a newly created resource.
        let created = self.registry().sizes_from(ResourceId(index.0)).next().map(|(id, _, size)| (id, size));
        self.audit.first_sizes.extend(created);
        if index < self.audit.next {
            return;
        }
        let snapshot = self.snapshot();
        let running = self.registry();
        let mut restored = running.clone();
        empty_table(&restored).restore(&snapshot, &mut restored).expect("a snapshot just taken can be read");
        for describe in self.audit.kinds.iter().chain([&(Registry::describe_indexes as fn(&_) -> _)]) {
            if let Some((running, restored)) = difference(&describe(running), &describe(&restored)) {
                panic!(
                    "after entry {index}, the running state differs from the state restored from its \
                     snapshot\n running: {running}\nrestored: {restored}"
                );
            }
        }
        let is_small = index.0 < EACH_ENTRY.0 && snapshot.len() < EACH_ENTRY.1;
        self.audit.next = Index(if is_small { index.0 } else { index.0 + index.0 / 2 });
    }
}

/// Returns the part of each string around their first difference, or `None` if they are equal.
fn difference(one: &str, other: &str) -> Option<(String, String)> {
    if one == other {
        return None;
    }
    let common = one.chars().zip(other.chars()).take_while(|(one, other)| one == other).count();
    let around = |text: &str| text.chars().skip(common.saturating_sub(CONTEXT)).take(2 * CONTEXT).collect();
    Some((around(one), around(other)))
}

#[cfg(test)]
mod tests {
    use atomix_resource::prelude::*;
    use atomix_resource::{Sharing, open};
    use serde::{Deserialize, Serialize};

    use super::super::ready;
    use super::*;

    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    #[expect(unreachable_pub, reason = "the handle is public")]
    pub struct Pile {
        items: Vec<u8>,
        #[serde(skip)]
        has_peeked: bool,
    }

    #[resource(kind = "test/pile", handle = DistributedPile)]
    impl Pile {
        #[command(1)]
        fn push(&mut self) {
            self.items.push(0);
        }
        #[command(2)]
        fn pop(&mut self) {
            self.items.pop();
        }
        #[command(3)]
        fn peek(&mut self) {
            self.has_peeked = true;
        }
    }

    fn pile() -> (Loopback, DistributedPile) {
        let loopback = Loopback::new(Registry::new().with::<Pile>()).audit::<Pile>();
        let pile: DistributedPile = ready(open(&loopback.session(), "/pile", &(), Sharing::Shared)).unwrap();
        ready(pile.push()).unwrap();
        (loopback, pile)
    }

    #[test]
    fn a_history_that_is_undone_passes() {
        let (loopback, pile) = pile();
        ready(pile.pop()).unwrap();
        loopback.assert_undone();
    }

    #[test]
    #[should_panic(expected = "left behind after all sessions ended: /pile has")]
    fn a_state_that_has_grown_is_found() {
        pile().0.assert_undone();
    }

    #[test]
    #[should_panic(expected = "has_peeked: true")]
    fn a_field_that_the_snapshot_does_not_restore_is_found() {
        drop(pile().1.peek());
    }
}
