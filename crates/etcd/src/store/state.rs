//! The replicated state, its compaction and its timers.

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
    Announce, Barrier, Compact, Done, Refusal, Remove, RemoveMany, StoreOperations, Write, WriteMany,
};
use super::{MANY_KEYS, MAX_KEYS, legacy};

/// Time for which compacted changes stay. Deferred reads and the watches of a lagging server still need them.
const GRACE: Duration = Duration::from_secs(5);
/// Maximum number of changes that one entry of the log removes.
const PRUNED_PER_ENTRY: usize = 1_000;
/// About the memory of an entry or a lease beside its key and value, and the same in a snapshot.
const MEMORY_OVERHEAD: usize = 384;
const SNAPSHOT_OVERHEAD: usize = 16;
/// Log indexes for each revision of a restored store. The first index of a restored log is the time in
/// microseconds since 2020. So this allows for 50,000 writes a second, and revisions have at most 14 digits until
/// 2083. Lua writes no longer number exactly.
const INDEXES_PER_REVISION: u64 = 20;
/// Maximum number of recorded gateways, and maximum length of their URLs.
const MAX_GATEWAYS: usize = 256;
const URL_BYTES: usize = 1_024;

/// Work that has a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Due {
    /// The end of the lease with this id.
    Lease(i64),
    /// The removal of the changes before this revision.
    Prune(i64),
    /// The end of the time after a change of leader in which leases are spared.
    Reprieve,
    /// The time beyond which no leader spares the lease with this id. Only a lease that has outlived its lifetime
    /// has one. Invariant: it is not before that lease's end.
    ReprieveLimit(i64),
}

/// The key space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Store {
    pub(crate) revision: i64,
    /// The first revision that clients may read or watch. It is -1 before the first compaction.
    pub(crate) compacted: i64,
    /// The history has all changes from this revision on. Invariant: at most `compacted`.
    pub(crate) kept_from: i64,
    pub(crate) keys: Keys,
    pub(crate) leases: OrdMap<i64, Lease>,
    /// The URL of each server's gateway.
    pub(crate) gateways: OrdMap<u64, String>,
    pub(super) due: Deadlines<Due>,
    /// Number of the import that has not finished.
    pub(super) import: Option<u64>,
    /// End of the import. The time of imported leases runs from then on.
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
    /// Returns about the memory of keys, history and leases. The quota applies to it.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes_with(MEMORY_OVERHEAD) as u64
    }

    fn bytes_with(&self, overhead: usize) -> usize {
        let usage = self.keys.usage();
        usage.bytes + (usage.entries + self.leases.len()) * overhead
    }

    /// Refuses while an import runs, because clients would see a part of the keys.
    pub(crate) fn check_open(&self) -> Result<(), Refusal> {
        if self.import.is_some() { Err(Refusal::Importing) } else { Ok(()) }
    }

    pub(crate) fn check_quota(&self, quota: u64) -> Result<(), Refusal> {
        if self.bytes() > quota { Err(Refusal::NoSpace) } else { Ok(()) }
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

    /// Continues at a later revision without a history. Each watch from before then ends as compacted.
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
            // The timer fires again for what is left, at the next entry.
            if deleted >= PRUNED_PER_ENTRY {
                return;
            }
        }
    }

    /// A script that deletes all resources must not take the revisions from running clients.
    fn deletion_asked(&mut self, _: &mut Context<'_>, force: bool) -> Deletion {
        if force { Deletion::Now } else { Deletion::InUse }
    }
}

/// The hooks.
impl Store {
    fn state_size(&self) -> StateSize {
        StateSize::new(self.keys.len(), self.bytes_with(SNAPSHOT_OVERHEAD))
            .with_memory(self.bytes_with(MEMORY_OVERHEAD))
    }

    /// The clock sets the revision, so it is also above those of other clusters that were restored before.
    pub(super) fn restored_at(&mut self, first: Index, skipped: u64) {
        if self.import.is_some() {
            return;
        }
        let by_clock = (first.0 / INDEXES_PER_REVISION).cast_signed();
        // An import, or a restore by 0.1.2, may have put the revision ahead of the clock.
        let ahead = self.revision.saturating_add_unsigned(skipped / INDEXES_PER_REVISION);
        // The margin keeps the revision from overflowing later.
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
