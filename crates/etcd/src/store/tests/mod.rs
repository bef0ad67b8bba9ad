//! Tests the store against a simple model, and checks its formats, its limits and its behavior under
//! simulated faults.

mod model;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use atomix::resource::{Apply, Feature, Handle, Operation, Resource as _, Session, Sharing};
use atomix::{Consistency, Registry};
use atomix_testkit::loopback::{Loopback, ready};
use atomix_testkit::sim;
use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::op::*;
use super::txn::*;
use super::{Budget, MANY_KEYS, MAX_KEYS, PATH, Position, Store};
use crate::gateway::StoreHandle;
use crate::register;

const NO_QUOTA: u64 = u64::MAX;

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> Step {
    Step::Put(Put { key: key.into(), value: Some(value.into()), lease: Some(lease), returns_previous: false })
}

fn delete(span: Span) -> Step {
    Step::Delete(Delete { span, returns_previous: true })
}

fn all() -> Span {
    Span::From(Bytes::from_static(b"\0"))
}

fn steps(success: Vec<Step>) -> Txn {
    Txn { blocks: vec![Block { success, ..Block::default() }] }
}

/// Returns a random put or deletion. `below` returns a number below its argument.
fn random_step(below: &mut dyn FnMut(u64) -> u64) -> Step {
    let mut key = || Bytes::from(vec![b'a' + below(6) as u8]);
    let (first, second) = (key(), key());
    match below(8) {
        0 => delete(Span::Key(first)),
        1 => delete(Span::Between(first, second)),
        _ => put(first, second, NO_LEASE),
    }
}

fn write_and_read(store: &Store) -> Store {
    let bytes = postcard::to_allocvec(store).unwrap();
    Store::restore(Store::VERSION, &bytes.into()).unwrap()
}

#[test]
fn each_kept_revision_reads_as_in_a_model_also_after_a_snapshot() {
    for seed in test_sizes::seeds(0..20) {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut store = Store::default();
        // The whole key space at each revision.
        let mut model = vec![BTreeMap::<Bytes, Record>::new(); 2];
        for _ in 0..60 {
            let txn = steps(
                (0..random.random_range(1..4))
                    .map(|_| random_step(&mut |bound| random.random_range(0..bound)))
                    .collect(),
            );
            if store.write(&txn, NO_QUOTA, MAX_KEYS).is_ok() {
                let (mut next, modified) = (model[model.len() - 1].clone(), model.len() as i64);
                for step in txn.steps() {
                    if let Step::Put(Put { key, value: Some(value), .. }) = step {
                        let (created, version) =
                            next.get(key).map_or((modified, 1), |old| (old.created, old.version + 1));
                        let (key, value) = (key.clone(), value.clone());
                        next.insert(
                            key.clone(),
                            Record { key, value, created, modified, version, lease: NO_LEASE },
                        );
                    } else if let Step::Delete(delete) = step {
                        next.retain(|key, _| !delete.span.contains(key));
                    }
                }
                model.extend((next != model[model.len() - 1]).then_some(next));
            }
            if random.random_bool(0.2) {
                store.kept_from = random.random_range(store.kept_from.max(1)..=store.revision);
                store.keys.prune(store.kept_from, random.random_range(0..9));
            }
            assert_eq!(store.revision, model.len() as i64 - 1, "seed {seed}");
            assert_eq!(write_and_read(&store), store, "seed {seed}");
            for revision in store.kept_from.max(1)..=store.revision {
                let span = all();
                let found = store.keys.at(&span, Position::after(revision)).flatten().map(|entry| &**entry);
                assert!(found.eq(model[revision as usize].values()), "seed {seed}, revision {revision}");
            }
        }
    }
}

#[test]
fn each_combination_of_options_reads_as_in_a_model() {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut below = |bound: u64| random.random_range(0..bound);
    let mut store = Store::default();
    for _ in 0..2_000 {
        store.write(&Txn::of(random_step(&mut below)), NO_QUOTA, MAX_KEYS).unwrap();
        let now = store.revision;
        let mut revisions = || (now - below(30) as i64, now - below(4) as i64);
        let (created, modified) = (revisions(), revisions());
        let fields = [Field::Key, Field::Version, Field::Created, Field::Modified, Field::Value];
        let read = Read {
            limit: Some(below(5)).filter(|limit| *limit > 0),
            sort_by: fields[below(5) as usize],
            is_descending: below(2) == 0,
            created,
            modified,
            ..Read::of(all(), Detail::Values)
        };

        let mut entries = Vec::from_iter(store.keys.at(&read.span, Position::after(now)).flatten().cloned());
        let count = entries.len() as u64;
        entries.retain(|entry| (created.0..=created.1).contains(&entry.created));
        entries.retain(|entry| (modified.0..=modified.1).contains(&entry.modified));
        let rank = |entry: &Entry| match read.sort_by {
            Field::Key => entry.key[0].into(),
            Field::Version => entry.version,
            Field::Created => entry.created,
            Field::Modified => entry.modified,
            Field::Value => entry.value[0].into(),
        };
        entries.sort_by_key(|entry| if read.is_descending { -rank(entry) } else { rank(entry) });
        let limit = read.limit.map_or(usize::MAX, |limit| limit as usize);
        let has_more = entries.len() > limit;
        entries.truncate(limit);
        let found = store.keys.read(&read, Position::after(now), &mut Budget::new(usize::MAX));
        assert_eq!(found, Ok(Page { entries, count, has_more }), "{read:?}");
    }
}

#[test]
fn golden_bytes() {
    let mut store = Store::default();
    let txn = steps(vec![put("a", "1", NO_LEASE), delete(Span::Between("b".into(), "c".into()))]);
    let done = store.write(&txn, NO_QUOTA, MAX_KEYS).unwrap();
    store.write(&steps(vec![delete(Span::Key("a".into()))]), NO_QUOTA, MAX_KEYS).unwrap();
    assert_eq!(
        postcard::to_allocvec(&Write { txn, quota: 7 }).unwrap(),
        [1, 0, 2, 1, 1, b'a', 1, 1, b'1', 1, 0, 0, 2, 1, 1, b'b', 1, b'c', 1, 0, 7]
    );
    assert_eq!(postcard::to_allocvec(&Reclaim { revision: 3 }).unwrap(), [6]);
    assert_eq!(postcard::to_allocvec(&done).unwrap(), [4, 1, 1, 2, 4, 0, 0, 0, 0, 4, 0, 0, 0, 0]);
    let (head, changes) =
        ([6, 1, 1, 0, 0, 0, 0, 0, 0, 0], [0, 2, 0, 1, b'a', 1, b'1', 4, 4, 2, 0, 0, 1, b'a', 0, 0, 6, 0, 0]);
    assert_eq!(postcard::to_allocvec(&store).unwrap(), [&head[..], &changes].concat());
}

#[test]
fn a_transaction_without_a_tree_is_refused() {
    let nested = |number| Block { success: vec![Step::Nested(number)], ..Block::default() };
    let chain = Vec::from_iter((1..100).map(nested).chain([Block::default()]));
    for (blocks, refusal) in [
        (vec![], Refusal::Malformed),
        (vec![nested(0)], Refusal::Malformed),
        (vec![nested(1)], Refusal::Malformed),
        (vec![Block::default(); 2], Refusal::Malformed),
        (chain, Refusal::TooManySteps),
    ] {
        assert_eq!(Store::default().write(&Txn { blocks }, NO_QUOTA, MAX_KEYS), Err(refusal));
    }
}

#[test]
fn only_branches_that_exclude_each_other_may_write_one_key() {
    let both = Block { success: vec![put("a", "1", 0)], failure: vec![delete(all())], ..Block::default() };
    let around = |step| Txn {
        blocks: vec![Block { success: vec![Step::Nested(1), step], ..Block::default() }, both.clone()],
    };
    assert_eq!(around(delete(Span::Key("b".into()))).check(), Ok(()));
    for step in [put("a", "2", 0), put("z", "2", 0), delete(all())] {
        assert_eq!(around(step).check(), Err(Refusal::DuplicateKey));
    }
}

#[test]
fn a_large_write_is_refused_whole_and_a_large_result_is_deferred() {
    let mut store = Store::default();
    let key = |number: usize| Bytes::from(format!("{number:06}"));
    for number in 0..=MAX_KEYS {
        store.keys.adopt(Record { key: key(number), version: 1, ..Record::default() }.into());
    }
    assert_eq!(store.write(&steps(vec![delete(all())]), NO_QUOTA, MAX_KEYS), Err(Refusal::TooManyKeys));
    assert_eq!((store.revision, store.keys.len()), (1, MAX_KEYS + 1));
    let mut emptied = store.clone();
    emptied.write(&steps(vec![delete(all())]), NO_QUOTA, MANY_KEYS).unwrap();
    assert_eq!((emptied.revision, emptied.keys.len()), (2, 0));

    let read = || Step::Read(Read::of(all(), Detail::Count));
    let done = store
        .write(&steps(vec![read(), delete(Span::Between(key(0), key(2_000))), read()]), NO_QUOTA, MAX_KEYS)
        .unwrap();
    assert!(done.outputs.iter().all(|(_, output)| matches!(output, Output::Deferred(..))));
    store.write(&steps(vec![put(key(0), "later", 0)]), NO_QUOTA, MAX_KEYS).unwrap();
    let pages = store.finish(done, Budget::new(usize::MAX)).unwrap().pages;
    let seen =
        Vec::from_iter(pages.iter().map(|(revision, page)| (*revision, page.count, page.entries.len())));
    assert_eq!(seen, [(1, 25_001, 0), (2, 2_000, 2_000), (2, 23_001, 0)]);
}

#[test]
fn long_keys_and_compared_values_count_as_many_keys() {
    let mut store = Store::default();
    let long = Bytes::from(vec![b'a'; 1 << 20]);
    for number in 1..=30 {
        store.write(&steps(vec![put(long.slice(number..), long.clone(), 0)]), NO_QUOTA, MAX_KEYS).unwrap();
        store
            .write(&steps(vec![put(vec![b'b', number as u8], long.clone(), 0)]), NO_QUOTA, MAX_KEYS)
            .unwrap();
    }
    assert_eq!(store.write(&steps(vec![delete(all())]), NO_QUOTA, MAX_KEYS), Err(Refusal::TooManyKeys));
    let span = Span::From("b".into());
    let conditions =
        vec![Condition { span: span.clone(), relation: Relation::Equal, operand: Operand::Value(long) }];
    assert_eq!(
        store.write(&Txn { blocks: vec![Block { conditions, ..Block::default() }] }, NO_QUOTA, MAX_KEYS),
        Err(Refusal::TooManyKeys)
    );
    let sorted = Step::Read(Read { sort_by: Field::Value, ..Read::of(span, Detail::Count) });
    assert!(matches!(
        store.write(&steps(vec![sorted]), NO_QUOTA, MAX_KEYS).unwrap().outputs[..],
        [(_, Output::Deferred(..))]
    ));
}

#[test]
fn reads_and_comparisons_stop_without_their_waiter() {
    let mut store = Store::default();
    store.write(&Txn::of(put("a", "", NO_LEASE)), NO_QUOTA, MAX_KEYS).unwrap();
    let conditions = vec![Condition { span: all(), relation: Relation::Equal, operand: Operand::Version(1) }];
    let comparison = Txn { blocks: vec![Block { conditions, ..Block::default() }] };
    for txn in [comparison, Txn::of(Step::Read(Read::of(all(), Detail::Count)))] {
        let waiter = Arc::new(());
        let [first, second] = [(); 2].map(|()| Budget::for_waiter(1, Arc::downgrade(&waiter)));
        assert!(store.read(&txn, first).is_ok());
        drop(waiter);
        assert!(store.read(&txn, second).is_err());
    }
}

/// A store behind a loop-back, which has a clock.
struct Clocked {
    cluster: Loopback,
    registry: Registry,
    store: Handle<Store>,
}

impl Clocked {
    fn new() -> Self {
        Clocked::of(register(Registry::new()))
    }

    fn of(registry: Registry) -> Self {
        let cluster = Loopback::new(registry.clone()).audit::<Store>();
        let session: Arc<dyn Session> = cluster.session();
        Clocked {
            store: ready(Handle::open(&session, PATH, &(), Sharing::Shared)).unwrap(),
            cluster,
            registry,
        }
    }

    fn run<O: Operation>(&self, command: O) -> O::Reply
    where
        Store: Apply<O>,
    {
        let (_, reply) = ready(self.store.command(&command)).unwrap();
        self.cluster.snapshot_and_restore(self.registry.clone());
        reply
    }

    fn write(&self, step: Step, quota: u64) -> Result<i64, Refusal> {
        self.run(Write { txn: Txn::of(step), quota }).map(|done| done.revision)
    }

    fn seconds_left(&self, id: i64) -> Option<i64> {
        self.run(Inspect { id }).unwrap().seconds.map(|(_, left)| left)
    }

    fn pass(&self, seconds: u64) {
        self.cluster.advance(Duration::from_secs(seconds));
    }
}

// Rule: K4
#[test]
fn a_lease_deletes_the_keys_that_it_has_at_its_end_in_one_revision() {
    let it = Clocked::new();
    assert_eq!(it.run(Grant { id: 7, seconds: -1, quota: NO_QUOTA }).unwrap().seconds, Some((2, 2)));
    for step in [put("a", "", 7), put("b", "", 7), put("c", "", 7), put("c", "", NO_LEASE)] {
        it.write(step, NO_QUOTA).unwrap();
    }
    it.pass(1);
    it.run(KeepAlive { id: 7 }).unwrap();
    it.pass(1);
    assert!(it.seconds_left(7).is_some(), "the keep-alive has not extended the lease");
    it.pass(2);
    assert_eq!(it.run(KeepAlive { id: 7 }), Ok(LeaseReport { revision: 6, id: 7, seconds: None }));
    let left = it.run(Remove { txn: Txn::of(delete(all())) }).unwrap().outputs;
    assert!(
        matches!(&left[..], [(7, Output::Ready(page))] if page.entries.len() == 1 && page.entries[0].key == "c")
    );
}

// Rule: K4
#[test]
fn a_change_of_leader_spares_each_lease_for_a_limited_time() {
    let it = Clocked::new();
    for (id, seconds) in [(1, 6), (2, 20), (3, 600)] {
        it.run(Grant { id, seconds, quota: NO_QUOTA }).unwrap();
    }
    it.pass(5);
    it.cluster.change_leader();
    it.pass(7);
    assert!(it.seconds_left(1).is_some(), "its holder had no time to find the new leader");
    it.pass(2);
    assert_eq!(it.seconds_left(1), None);
    it.cluster.change_leader();
    it.pass(14);
    assert!(it.seconds_left(2).is_some());
    it.pass(2);
    assert_eq!(it.seconds_left(2), None);
    assert!(it.seconds_left(3) <= Some(600 - 30), "a long lease is prolonged");
}

// Rule: K4
#[test]
fn a_lease_that_is_renewed_between_two_leader_changes_gets_a_full_grace_period_at_the_second() {
    for is_granted_again in [false, true] {
        let it = Clocked::new();
        // The grace period of this lease is 8 seconds.
        let grant = || it.run(Grant { id: 1, seconds: 6, quota: NO_QUOTA }).unwrap();
        grant();
        it.pass(5);
        it.cluster.change_leader();
        // The lease's own deadline passes, so it starts to use its first grace period.
        it.pass(1);
        it.pass(1);
        if is_granted_again {
            it.run(Revoke { id: 1 }).unwrap();
            grant();
        } else {
            it.run(KeepAlive { id: 1 }).unwrap();
        }
        it.pass(5);
        it.cluster.change_leader();
        for left in (1..=8).rev() {
            assert_eq!(it.seconds_left(1), Some(left), "the first grace period limits the second");
            it.pass(1);
        }
        assert_eq!(it.seconds_left(1), None);
    }
}

#[test]
fn waiting_for_an_import_uses_up_none_of_a_grace_period() {
    let it = Clocked::new();
    let import = it.run(BeginImport {}).unwrap();
    it.run(Import { import, leases: vec![(1, 6)], entries: Vec::new(), quota: NO_QUOTA }).unwrap();
    it.pass(5);
    it.run(FinishImport { import, revision: 9 }).unwrap();
    // The lease's own deadline passes, but its TTL counts from the end of the import.
    it.pass(1);
    it.pass(4);
    it.cluster.change_leader();
    assert_eq!(it.seconds_left(1), Some(8));
}

#[test]
fn changing_leaders_spare_a_lease_once_after_each_renewal() {
    assert_eq!(postcard::to_allocvec(&super::state::Due::ReprieveLimit(1)).unwrap(), [3, 2]);
    for level in [0, 1] {
        let it = Clocked::of(register(Registry::new()).as_of(Feature::AbsentCallers.name(), level));
        let survives = |seconds: u64| {
            for _ in 0..seconds {
                it.cluster.change_leader();
                it.pass(1);
            }
            it.seconds_left(1).is_some()
        };
        it.run(Grant { id: 1, seconds: 2, quota: NO_QUOTA }).unwrap();
        assert!(survives(3));
        it.run(KeepAlive { id: 1 }).unwrap();
        assert!(survives(5), "the limit outlasts a renewal");
        assert_eq!(survives(2), level == 0);
    }
}

#[test]
fn a_branch_may_have_more_than_128_steps_once_all_servers_accept_that() {
    for (level, max) in [(0, 128), (1, 8_192)] {
        let it = Clocked::of(register(Registry::new()).as_of(Feature::EtcdSteps.name(), level));
        for count in [128, 129, 8_193] {
            let txn = || steps(vec![delete(Span::Key("a".into())); count]);
            let replies = [
                it.run(Write { txn: txn(), quota: NO_QUOTA }),
                it.run(WriteMany { txn: txn(), quota: NO_QUOTA }),
                it.run(Remove { txn: txn() }),
                it.run(RemoveMany { txn: txn() }),
            ];
            assert_eq!(replies.map(Result::err), [(count > max).then_some(Refusal::TooManySteps); 4]);
        }
    }
}

#[test]
fn restored_revisions_have_14_digits_and_ascend_with_the_clock() {
    const YEAR: u64 = 365 * 24 * 3_600 * 1_000_000;
    let restored = |revision, last: u64, first: u64| {
        let mut store = Store { revision, ..Store::default() };
        store.restored_at(atomix::Index(first), first - last);
        store.revision
    };
    let newest = restored(900_000_000, 1_000_000_000, 7 * YEAR);
    // An operator finds the newest backup bad, and restores an older one a second later.
    assert!(restored(5, 10, 7 * YEAR + 1_000_000) >= newest + 50_000);
    let again = restored(newest + 1_000, 7 * YEAR + 2_000, 60 * YEAR);
    assert!(newest + 1_000 < again && again < 10_i64.pow(14));
    let of_earlier_release = 2 * 10_i64.pow(14);
    assert!(restored(of_earlier_release, 7 * YEAR, 7 * YEAR + 1_000_000) >= of_earlier_release + 50_000);
}

#[test]
fn a_full_store_has_room_as_soon_as_it_is_compacted() {
    let it = Clocked::new();
    let large = || put("a", vec![0; 10_000], NO_LEASE);
    let revision = (0..3).map(|_| it.write(large(), 25_000).unwrap()).max().unwrap();
    assert_eq!(it.write(large(), 25_000), Err(Refusal::NoSpace));
    assert_eq!(it.run(Compact { revision, quota: 25_000 }), Ok(revision));
    assert_eq!(it.write(large(), 25_000), Ok(revision + 1));
}

#[test]
fn an_import_hides_its_keys_and_keeps_its_leases_until_it_has_finished() {
    let it = Clocked::new();
    let entry = Entry::from(Record {
        key: "a".into(),
        created: 5,
        modified: 8,
        version: 2,
        lease: 7,
        ..Record::default()
    });
    let batch =
        |import| Import { import, leases: vec![(7, 3)], entries: vec![entry.clone()], quota: NO_QUOTA };
    let (first, import) = (it.run(BeginImport {}).unwrap(), it.run(BeginImport {}).unwrap());
    assert_eq!(it.run(batch(first)), Err(Refusal::ImportReplaced));
    it.run(batch(import)).unwrap();
    assert_eq!(it.write(put("b", "", 0), NO_QUOTA), Err(Refusal::Importing));
    it.pass(11);
    assert_eq!(it.run(FinishImport { import, revision: 9 }), Ok(11));
    assert_eq!(it.run(BeginImport {}), Err(Refusal::NotEmpty));
    it.pass(2);
    assert!(it.seconds_left(7).is_some());
    it.pass(2);
    assert_eq!(it.run(Inspect { id: 7 }), Ok(LeaseReport { revision: 12, id: 7, seconds: None }));
}

#[test]
fn the_store_survives_simulated_faults() {
    sim::check_resource(test_sizes::seeds(0..12), async |StoreHandle(store): &StoreHandle, random| {
        let (id, quota) = (random.below(3) as i64 + 1, 20_000);
        let txn = Txn::of(random_step(&mut |bound| random.below(bound)));
        match random.below(20) {
            0 => _ = store.command(&Remove { txn }).await,
            1 => _ = store.command(&Compact { revision: random.below(60) as i64, quota }).await,
            2 => _ = store.command(&Grant { id: id - 1, seconds: 2, quota }).await,
            3 => _ = store.command(&Revoke { id }).await,
            4 => _ = store.command(&KeepAlive { id }).await,
            5 => _ = store.command(&Inspect { id }).await,
            6 => {
                _ = store.command(&Announce { server: id as u64, url: "a".into(), members: vec![1, 2] }).await
            }
            7 => _ = store.query(&Barrier {}, Consistency::Linearizable).await,
            8 | 9 => {
                let import = store.command(&BeginImport {}).await.map_or(0, |(_, begun)| begun.unwrap_or(0));
                let entries =
                    vec![Record { key: "a".into(), version: 1, lease: id, ..Record::default() }.into()];
                let leases = vec![(id, 2)];
                if id == 1 {
                    _ = store.command(&Import { import, leases, entries, quota }).await;
                } else {
                    _ = store.command(&ImportMany { import, leases, entries, quota }).await;
                }
                _ = store.command(&FinishImport { import, revision: 9 }).await;
            }
            10 => _ = store.command(&Write { txn: Txn::of(put("b", "", id)), quota }).await,
            11 | 12 => _ = store.command(&RemoveMany { txn }).await,
            15 => _ = store.command(&Reclaim { revision: random.below(60) as i64 }).await,
            13 | 14 => _ = store.command(&WriteMany { txn, quota }).await,
            _ => _ = store.command(&Write { txn, quota }).await,
        }
    });
}
