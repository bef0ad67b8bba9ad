//! The commands that import the keys and leases of an etcd cluster into an empty store.

use atomix::resource::{Apply, CommandContext};

use super::op::{BeginImport, FinishImport, Import, ImportMany, Refusal};
use super::state::Store;
use super::txn::NO_LEASE;
use super::{MANY_KEYS, MAX_KEYS};

/// An imported revision must be below this limit, so that later writes can never make it overflow.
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
    /// Adds a batch of imported leases and entries, allowing at most `max` keys per lease.
    ///
    /// A rejected batch may have been partly added. Clients can't see that, because the store is closed to
    /// them until the import finishes. Sending the batch again is safe, because existing leases and keys are
    /// skipped.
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
        // A watcher that saw all of the source's changes resumes at `finish.revision + 1`. Skip past that
        // revision so that it counts as compacted too, because the import may have missed the source's last
        // changes.
        self.skip_to(finish.revision + 2);
        self.import = None;
        self.opened = cx.time();
        Ok(self.revision)
    }
}
