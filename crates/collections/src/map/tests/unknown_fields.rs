//! Tests which unknown fields survive a transaction.

use std::time::Duration;

use atomix_coordination::DistributedLock;
use atomix_resource::{Registry, Transaction};
use atomix_testkit::loopback::{Loopback, ready};
use serde::{Deserialize, Serialize};

use crate::{DistributedMap, register};

#[derive(Serialize, Deserialize)]
struct Old {
    logins: u8,
}

#[derive(Serialize, Deserialize)]
struct New {
    logins: u8,
    #[serde(default)]
    is_blocked: bool,
}

const ONE: Old = Old { logins: 1 };
const TWO: Old = Old { logins: 2 };

/// Runs a transaction of the old release on two blocked users, and returns which of them remain blocked.
fn still_blocked(build: impl FnOnce(&DistributedMap<u8, Old>, &Transaction, &DistributedLock)) -> [bool; 2] {
    let loopback = Loopback::new(atomix_coordination::register(register(Registry::new())));
    let session = loopback.session();
    let new: DistributedMap<u8, New> = ready(DistributedMap::open(&session, "/map")).unwrap();
    for key in [0, 1] {
        ready(new.put(&key, &New { logins: 1, is_blocked: true })).unwrap();
    }
    let old = ready(DistributedMap::open(&session, "/map")).unwrap();
    let txn = Transaction::new();
    build(&old, &txn, &ready(DistributedLock::open(&session, "/lock")).unwrap());
    ready(txn.commit()).unwrap();
    assert_eq!(ready(new.get(&0)).unwrap().unwrap().logins, 2);
    [0, 1].map(|key| ready(new.get(&key)).unwrap().unwrap().is_blocked)
}

#[test]
fn a_write_keeps_the_fields_that_require_value_did_not_compare() {
    let one =
        still_blocked(|map, txn, _| _ = map.within(txn).require_value(&0, &ONE).put(&1, &TWO).put(&0, &TWO));
    assert_eq!(one, [true, false]);
    let both = still_blocked(|map, txn, _| {
        map.keeping_ttl().within(txn).put(&0, &ONE).put(&0, &TWO).require_value(&0, &ONE);
        map.within(txn).require_value(&1, &ONE).put_for(&1, &TWO, Duration::from_secs(9));
    });
    assert_eq!(both, [true, true]);
    let mut guard = None;
    let fenced = still_blocked(|map, txn, lock| {
        let guard = guard.insert(ready(lock.lock()).unwrap());
        map.fenced(&*guard).within(txn).require_value(&0, &ONE).put(&0, &TWO);
    });
    assert_eq!(fenced, [true, true]);
}

#[test]
fn the_fields_of_a_removed_entry_do_not_return() {
    let read = still_blocked(|map, txn, _| {
        let map = map.within(txn);
        ready(map.remove(&0).get_versioned(&0)).unwrap();
        map.put(&0, &TWO);
    });
    assert_eq!(read, [false, true]);
    let cleared = still_blocked(|map, txn, _| {
        let map = map.within(txn);
        ready(map.clear().get_versioned(&0)).unwrap();
        map.put(&0, &TWO).require_value(&1, &ONE).put(&1, &TWO);
    });
    assert_eq!(cleared, [false, false]);
    let compared =
        still_blocked(|map, txn, _| _ = map.within(txn).require_value(&0, &ONE).remove(&0).put(&0, &TWO));
    assert_eq!(compared, [false, true]);
}
