//! The store's replicated state and its `Resource` implementation, including compaction and timers.

use std::time::Duration;

use atomix::Index;
use atomix::resource::parts::Deadlines;
use atomix::resource::{
    Answer, Apply, BadConfiguration, ClusterTime, CommandContext, Context, Deletion, Hooks, NoEvent, OrdMap,
    QueryContext, Resource, StateSize, TimerId,
};
use serde::{Deserialize, Serialize};

use super::keys::Keys;
use super::leases::Lease;
use super::op::{
    Announce, Barrier, Compact, Done, Reclaim, Refusal, Remove, RemoveMany, StoreOperations, Write, WriteMany,
};
use super::{MANY_KEYS, MAX_KEYS, legacy};

/// How long compacted changes are kept, because deferred reads and watches on a lagging server may still need
/// them.
const GRACE: Duration = Duration::from_secs(5);
/// The maximum number of changes that are removed from the history per log entry.
///
/// The same limit applies to lease expiry. If an expired lease had at least this many keys, any other
/// deadlines that are due wait for the next log entry.
const PRUNED_PER_ENTRY: usize = 1_000;
/// The approximate overhead in bytes of an entry or a lease, not counting any key or value. The first
/// constant applies in memory, and the second in a snapshot.
const MEMORY_OVERHEAD: usize = 384;
const SNAPSHOT_OVERHEAD: usize = 16;
/// After a restore, the first entry number is divided by this number to get the store's new revision.
///
/// That index is the time in microseconds since 2020, so the revision stays ahead of a cluster that averaged
/// up to 50,000 writes per second. Until 2083, the revision also fits in 14 digits, which is as many as Lua
/// prints exactly.
const INDEXES_PER_REVISION: u64 = 20;
/// The maximum number of gateways that are recorded, and the maximum length of a gateway's URL.
const MAX_GATEWAYS: usize = 256;
const URL_BYTES: usize = 1_024;

/// What the store has to do when a deadline is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Due {
    /// Expire the lease with this ID.
    Lease(i64),
    /// Remove the changes before this revision from the history.
    Prune(i64),
    /// End the grace period that leases get after a leader change.
    Reprieve,
    /// The latest time to which leader changes can extend the lease with this ID.
    ///
    /// The deadline is set only once a lease has outlived its TTL, and is never earlier than the lease's own
    /// deadline.
    ReprieveLimit(i64),
}

/// The replicated state of the etcd key space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Store {
    pub(crate) revision: i64,
    /// The oldest revision that clients can read or watch, or -1 before the first compaction.
    pub(crate) compacted: i64,
    /// The history contains every change from this revision onward. It is at most `compacted`, or one more
    /// after a `Reclaim`.
    pub(crate) kept_from: i64,
    pub(crate) keys: Keys,
    pub(crate) leases: OrdMap<i64, Lease>,
    /// The URL of each server's gateway, by server ID.
    pub(crate) gateways: OrdMap<u64, String>,
    pub(super) due: Deadlines<Due>,
    /// The ID of the import in progress, if any.
    pub(super) import: Option<u64>,
    /// The time when the last import finished, or to which a restore advanced. No lease expires less than its
    /// TTL after this time.
    pub(super) opened: ClusterTime,
}

impl Default for Store {
    fn default() -> Self {
        Store {
            revision: 1,
            compacted: -1,
            kept_from: -1,
            keys: Keys::default(),
            leases: OrdMap::new(),
            gateways: OrdMap::new(),
            due: Deadlines::default(),
            import: None,
            opened: ClusterTime(0),
        }
    }
}

impl Store {
    /// Returns the approximate memory used by the keys, their history and the leases. This is the size that
    /// the quota limits.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes_with(MEMORY_OVERHEAD) as u64
    }

    fn bytes_with(&self, overhead: usize) -> usize {
        let usage = self.keys.usage();
        usage.bytes + (usage.entries + self.leases.len()) * overhead
    }

    /// Fails while an import is in progress, because clients would see only some of the keys.
    pub(crate) fn check_open(&self) -> Result<(), Refusal> {
        if self.import.is_some() { Err(Refusal::Importing) } else { Ok(()) }
    }

    pub(crate) fn check_quota(&self, quota: u64) -> Result<(), Refusal> {
        if self.bytes() > quota { Err(Refusal::NoSpace) } else { Ok(()) }
    }

    /// Returns whether `Reclaim` would free memory, and is the only way left to free compacted history.
    pub(crate) fn can_reclaim(&self) -> bool {
        let changes = self.keys.history().1;
        let mut own = changes.take_while(|(position, _)| position.revision == self.compacted);
        self.kept_from == self.compacted && own.any(|(_, change)| change.previous.is_some())
    }

    pub(super) fn check_readable(&self, revision: i64) -> Result<(), Refusal> {
        if revision > self.revision {
            Err(Refusal::FutureRevision)
        } else if revision < self.compacted {
            Err(Refusal::Compacted)
        } else {
            Ok(())
        }
    }

    /// Jumps ahead to `revision` and discards the history. Watches that need older revisions are then
    /// canceled as compacted.
    pub(super) fn skip_to(&mut self, revision: i64) {
        self.revision = revision;
        self.compacted = revision;
        self.kept_from = revision;
        self.keys.prune(revision, usize::MAX);
    }

    fn prune(&mut self, cx: &mut Context<'_>, revision: i64) {
        self.kept_from = self.kept_from.max(revision);
        if !self.keys.prune(revision, PRUNED_PER_ENTRY) {
            self.due.set(cx, Due::Prune(revision), Duration::ZERO);
        }
    }
}

impl Resource for Store {
    const KIND: &'static str = "std/etcd";
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        leader_changed: Some(Self::leader_changed),
        restored_at: Some(Self::restored_at),
        // A lease may protect a lock whose holder kept renewing it after the backup.
        before_time_skip: Some(|store, cx, by| store.opened = cx.time().plus(by)),
        has_large_commands: true,
        read_in_pieces: Hooks::IN_PIECES,
        ..Hooks::NONE
    };
    type Operations = StoreOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Store::default())
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(due) = self.due.next_due(cx, timer) {
            let deleted = match due {
                Due::Lease(id) => self.expire(cx, id),
                Due::Prune(revision) => return self.prune(cx, revision),
                Due::Reprieve | Due::ReprieveLimit(_) => 0,
            };
            // Limit the work in this log entry. The timer fires again in the next entry for the remaining
            // deadlines.
            if deleted >= PRUNED_PER_ENTRY {
                return;
            }
        }
    }

    /// Allows only a forced deletion, so that a script that deletes all resources doesn't reset the revision
    /// while etcd clients are running.
    fn deletion_asked(&mut self, _: &mut Context<'_>, force: bool) -> Deletion {
        if force { Deletion::Now } else { Deletion::InUse }
    }
}

/// The functions that `HOOKS` refers to.
impl Store {
    fn state_size(&self) -> StateSize {
        StateSize::new(self.keys.len(), self.bytes_with(SNAPSHOT_OVERHEAD))
            .with_memory(self.bytes_with(MEMORY_OVERHEAD))
    }

    /// Moves the revision past any that clients may have seen before the restore.
    ///
    /// The new revision is derived from the clock, so it is also higher than the revisions of clusters that
    /// were restored earlier.
    pub(super) fn restored_at(&mut self, first: Index, skipped: u64) {
        if self.import.is_some() {
            return;
        }
        let by_clock = (first.0 / INDEXES_PER_REVISION).cast_signed();
        // The revision may already be higher than `by_clock`, because of an import or a restore with 0.1.2.
        // In that case, advance it in proportion to the number of entry numbers that the restore skipped.
        let ahead = self.revision.saturating_add_unsigned(skipped / INDEXES_PER_REVISION);
        // Cap the revision well below the maximum, so that later writes can't make it overflow.
        self.skip_to(if by_clock > self.revision { by_clock } else { ahead.min(i64::MAX / 4 * 3) });
    }
}

impl Apply<Write> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Write { txn, quota }: Write) -> Result<Done, Refusal> {
        legacy::check_width(cx, &txn)?;
        self.write(&txn, quota, MAX_KEYS)
    }
}

impl Apply<WriteMany> for Store {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        WriteMany { txn, quota }: WriteMany,
    ) -> Result<Done, Refusal> {
        legacy::check_width(cx, &txn)?;
        self.write(&txn, quota, MANY_KEYS)
    }
}

impl Apply<Remove> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Remove { txn }: Remove) -> Result<Done, Refusal> {
        if txn.has_puts() {
            return Err(Refusal::Malformed);
        }
        legacy::check_width(cx, &txn)?;
        self.write(&txn, u64::MAX, MAX_KEYS)
    }
}

impl Apply<RemoveMany> for Store {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        RemoveMany { txn }: RemoveMany,
    ) -> Result<Done, Refusal> {
        if txn.has_puts() {
            return Err(Refusal::Malformed);
        }
        legacy::check_width(cx, &txn)?;
        self.write(&txn, u64::MAX, MANY_KEYS)
    }
}

impl Apply<Compact> for Store {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Compact { revision, quota }: Compact,
    ) -> Result<i64, Refusal> {
        self.check_open()?;
        self.check_readable(revision)?;
        if revision == self.compacted {
            return Err(Refusal::Compacted);
        }
        self.compacted = revision;
        if self.check_quota(quota).is_ok() {
            self.due.set(cx, Due::Prune(revision), GRACE);
        } else {
            self.prune(cx, revision);
        }
        Ok(self.revision)
    }
}

impl Apply<Reclaim> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Reclaim { revision }: Reclaim) {
        if revision == self.compacted {
            self.prune(cx, revision + 1);
        }
    }
}

impl Apply<Announce> for Store {
    fn apply(&mut self, _: &mut CommandContext<'_>, Announce { server, url, members }: Announce) {
        let kept = self.gateways.iter().filter(|(server, _)| members.contains(server));
        self.gateways = kept.map(|(server, url)| (*server, url.clone())).collect();
        if self.gateways.len() < MAX_GATEWAYS && url.len() <= URL_BYTES {
            self.gateways.insert(server, url);
        }
    }
}

impl Answer<Barrier> for Store {
    fn answer(&self, _: &QueryContext, _: Barrier) {}
}
