//! Tests every store operation against a reference model of the keys, leases and imports.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use test_histories::Step as Drawn;

use super::*;

#[derive(Default)]
struct Model {
    /// The lease of each key.
    keys: BTreeMap<Bytes, i64>,
    leases: BTreeSet<i64>,
    revision: i64,
    compacted: i64,
    import: Option<u64>,
}

/// Keys of different lengths have different weights.
fn key(step: &Drawn) -> Bytes {
    vec![b'a'; step.pick(&[1, 1, 2, 2, 3, 1_024])].into()
}

impl Model {
    /// Returns whether a command was accepted. It must be if it `is_valid`, unless the store is closed or full.
    fn accepts<T>(&self, reply: Result<T, Refusal>, is_valid: bool, quota: u64) -> bool {
        let is_full = quota == 0 && !(self.keys.is_empty() && self.leases.is_empty());
        let refusal = reply.err();
        // The history counts for the quota too, and the model does not keep it.
        if quota != 0 || refusal != Some(Refusal::NoSpace) {
            assert_eq!(refusal.is_none(), is_valid && !is_full && self.import.is_none(), "{refusal:?}");
        }
        refusal.is_none()
    }

    fn end_lease(&mut self, id: i64) {
        self.leases.remove(&id);
        self.revision += i64::from(self.keys.values().any(|lease| *lease == id));
        self.keys.retain(|_, lease| *lease != id);
    }

    fn take(&mut self, it: &Clocked, step: &Drawn) {
        let key = key(step);
        let id = step.pick(&[1, 2]);
        let has_lease = self.leases.contains(&id);
        let quota = if step.one_in(6) { 0 } else { NO_QUOTA };
        match step.name {
            "Write" | "WriteMany" => {
                let lease = step.pick(&[NO_LEASE, id, id]);
                let txn = Txn::of(put(key.clone(), "", lease));
                let reply = if step.name == "Write" {
                    it.run(Write { txn, quota })
                } else {
                    it.run(WriteMany { txn, quota })
                };
                if self.accepts(reply, has_lease || lease == NO_LEASE, quota) {
                    self.keys.insert(key, lease);
                    self.revision += 1;
                }
            }
            "Remove" | "RemoveMany" => {
                let txn = Txn::of(delete(Span::Key(key.clone())));
                let reply =
                    if step.name == "Remove" { it.run(Remove { txn }) } else { it.run(RemoveMany { txn }) };
                if self.accepts(reply, true, NO_QUOTA) {
                    self.revision += i64::from(self.keys.remove(&key).is_some());
                }
            }
            "Compact" => {
                let revision = (self.revision + step.pick(&[-1_i64, 0, 1])).max(1);
                let is_valid = self.compacted < revision && revision <= self.revision;
                if self.accepts(it.run(Compact { revision, quota }), is_valid, NO_QUOTA) {
                    self.compacted = revision;
                }
            }
            "Reclaim" => it.run(Reclaim { revision: self.compacted + step.pick(&[-1_i64, 0, 0, 1]) }),
            "Grant" => {
                let is_granted = self.accepts(it.run(Grant { id, seconds: 3, quota }), !has_lease, quota);
                self.leases.extend(is_granted.then_some(id));
            }
            "Revoke" => {
                let reply = it.run(Revoke { id });
                if self.accepts(reply, has_lease, NO_QUOTA) {
                    self.end_lease(id);
                }
            }
            "KeepAlive" | "Inspect" => {
                let reply =
                    if step.name == "Inspect" { it.run(Inspect { id }) } else { it.run(KeepAlive { id }) };
                if self.accepts(reply, true, NO_QUOTA) {
                    assert_eq!(reply.unwrap().seconds.is_some(), has_lease);
                }
            }
            "Announce" => {
                it.run(Announce { server: id as u64, url: "a".into(), members: vec![step.below(3)] })
            }
            "Barrier" => ready(it.store.query(&Barrier {}, Consistency::Linearizable)).unwrap().1,
            "Pass" => self.pass(it, 1),
            "ChangeLeader" => it.cluster.change_leader(),
            "Read" => self.compare(it),
            "BeginImport" => self.begin_import(it),
            "Import" | "ImportMany" => self.import(it, step, Record { key, lease: id, ..Record::default() }),
            "FinishImport" => self.finish_import(it, step.around(self.import.unwrap_or(0))),
            _ => step.unknown(),
        }
    }

    /// Lets time pass. The store tells which leases have ended.
    fn pass(&mut self, it: &Clocked, seconds: u64) {
        it.pass(seconds);
        for id in self.leases.clone() {
            if self.import.is_none() && it.seconds_left(id).is_none() {
                self.end_lease(id);
            }
        }
    }

    fn begin_import(&mut self, it: &Clocked) {
        let import = it.run(BeginImport {}).ok();
        assert_eq!(import.is_some(), self.import.is_some() || (self.revision == 1 && self.leases.is_empty()));
        if import.is_some() {
            *self = Model { revision: 1, import, ..Model::default() };
        }
    }

    fn import(&mut self, it: &Clocked, step: &Drawn, record: Record) {
        let import = step.around(self.import.unwrap_or(0));
        let leases = vec![(record.lease, 3)];
        let entries = vec![Record { created: 2, modified: 3, version: 1, ..record.clone() }.into()];
        let reply = match step.name {
            "Import" => it.run(Import { import, leases, entries, quota: NO_QUOTA }),
            _ => it.run(ImportMany { import, leases, entries, quota: NO_QUOTA }),
        };
        assert_eq!(reply.is_ok(), self.import == Some(import));
        if reply.is_ok() {
            self.leases.insert(record.lease);
            self.keys.entry(record.key).or_insert(record.lease);
        }
    }

    fn finish_import(&mut self, it: &Clocked, import: u64) {
        let reply = it.run(FinishImport { import, revision: 9 });
        assert_eq!(reply.is_ok(), self.import.take_if(|current| *current == import).is_some());
        if let Ok(revision) = reply {
            self.revision = revision;
            self.compacted = revision;
        }
    }

    fn compare(&self, it: &Clocked) {
        let reply = it.run(Remove { txn: Txn::of(Step::Read(Read::of(all(), Detail::Values))) });
        if self.import.is_some() {
            return assert_eq!(reply, Err(Refusal::Importing));
        }
        let done = reply.unwrap();
        let [(_, Output::Ready(page))] = &done.outputs[..] else { panic!("{done:?}") };
        let keys = BTreeMap::from_iter(page.entries.iter().map(|entry| (entry.key.clone(), entry.lease)));
        assert_eq!((done.revision, &keys), (self.revision, &self.keys));
    }
}

/// Compacts a store without keys, and returns the smallest quota at which it takes a lease. A compaction keeps
/// the changes of its own revision, so all stores first get the same last change.
fn smallest_quota(it: &Clocked) -> u64 {
    it.write(put("last", "", NO_LEASE), NO_QUOTA).unwrap();
    let revision = it.write(delete(all()), NO_QUOTA).unwrap();
    it.run(Compact { revision, quota: 0 }).unwrap();
    it.pass(3_600);
    let is_refused = |quota: &u64| match it.run(Grant { id: 9, seconds: 9, quota: *quota }) {
        Ok(_) => it.run(Revoke { id: 9 }).is_err(),
        Err(_) => true,
    };
    Vec::from_iter(0..4_096).partition_point(is_refused) as u64
}

static QUOTA_OF_NEW_STORE: LazyLock<u64> = LazyLock::new(|| smallest_quota(&Clocked::new()));

#[test]
fn a_random_history_does_what_its_model_does_and_can_be_undone() {
    let weights = [
        ("Write", 7),
        ("Grant", 4),
        ("Import", 3),
        ("FinishImport", 5),
        ("Read", 3),
        ("Pass", 4),
        ("ChangeLeader", 1),
    ];
    test_histories::check(StoreOperations::LIST, &weights, |limits, steps| {
        let it = Clocked::new();
        let mut model = Model { revision: 1, ..Model::default() };
        // Only an empty store takes an import.
        if limits.one_in(3) {
            model.begin_import(&it);
        }
        steps.iter().for_each(|step| model.take(&it, step));
        model.finish_import(&it, model.import.unwrap_or(0));
        model.compare(&it);
        model.pass(&it, 60);
        assert!(model.leases.is_empty(), "a lease outlasts its time");
        model.compare(&it);
        it.write(delete(all()), NO_QUOTA).unwrap();
        let new = *QUOTA_OF_NEW_STORE;
        assert!((1..4_096).contains(&new));
        assert_eq!(smallest_quota(&it), new);
    });
}
