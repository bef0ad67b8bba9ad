//! The commands that fill an empty store with the keys and leases of an etcd.

use atomix::resource::{Apply, CommandContext};

use super::op::{BeginImport, FinishImport, Import, ImportMany, Refusal};
use super::state::Store;
use super::txn::NO_LEASE;
use super::{MANY_KEYS, MAX_KEYS};

/// Maximum revision of a source. Counting on from it never overflows.
const MAX_REVISION: i64 = i64::MAX / 2;

impl Store {
    fn check_import(&self, import: u64) -> Result<(), Refusal> {
        if self.import == Some(import) { Ok(()) } else { Err(Refusal::ImportReplaced) }
    }
}

impl Apply<BeginImport> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: BeginImport) -> Result<u64, Refusal> {
        if self.import.is_none() && (self.revision > 1 || !self.leases.is_empty()) {
            return Err(Refusal::NotEmpty);
        }
        self.due.clear_all(cx);
        *self = Store { import: Some(cx.index().0), gateways: self.gateways.clone(), ..Store::default() };
        Ok(cx.index().0)
    }
}

impl Apply<Import> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, batch: Import) -> Result<(), Refusal> {
        self.add_imported(cx, batch, MAX_KEYS)
    }
}

impl Apply<ImportMany> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, batch: ImportMany) -> Result<(), Refusal> {
        let ImportMany { import, leases, entries, quota } = batch;
        self.add_imported(cx, Import { import, leases, entries, quota }, MANY_KEYS)
    }
}

impl Store {
    /// After a refusal, a part of the entries may be there. No client sees them, because the import can't
    /// finish. A lease may have `max` keys.
    fn add_imported(
        &mut self,
        cx: &mut CommandContext<'_>,
        batch: Import,
        max: usize,
    ) -> Result<(), Refusal> {
        let Import { import, leases, entries, quota } = batch;
        self.check_import(import)?;
        self.check_quota(quota)?;
        if leases.len() + entries.len() > MAX_KEYS {
            return Err(Refusal::TooManyKeys);
        }
        for (id, seconds) in leases {
            if id != NO_LEASE && !self.leases.contains_key(&id) {
                self.add_lease(cx, id, seconds);
            }
        }
        for entry in entries {
            match self.leases.get(&entry.lease) {
                None if entry.lease != NO_LEASE => return Err(Refusal::LeaseNotFound),
                Some(lease) if lease.weight >= max => return Err(Refusal::LeaseFull),
                _ if entry.version <= 0 || entry.key.is_empty() => return Err(Refusal::Malformed),
                _ => {}
            }
            if self.keys.adopt(entry.clone()) {
                self.move_key(entry.key.clone(), NO_LEASE, entry.lease);
            }
        }
        Ok(())
    }
}

impl Apply<FinishImport> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, finish: FinishImport) -> Result<i64, Refusal> {
        self.check_import(finish.import)?;
        if !(1..MAX_REVISION).contains(&finish.revision) {
            return Err(Refusal::Malformed);
        }
        // A watcher that has seen all of the source continues at the next revision. That one must count as
        // compacted too, because the copy may lack the source's last changes.
        self.skip_to(finish.revision + 2);
        self.import = None;
        self.opened = cx.time();
        Ok(self.revision)
    }
}
