//! Tests which unknown fields survive a transaction, and how it updates an entry.

use std::time::Duration;

use atomix_coordination::DistributedLock;
use atomix_resource::{Registry, Transaction, Ttl};
use atomix_testkit::loopback::{Loopback, ready};
use serde::{Deserialize, Serialize};

use super::slow::Slow;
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

#[test]
fn an_update_keeps_the_fields_and_the_ttl() {
    const TTL: Duration = Duration::from_secs(9);
    let loopback = Loopback::new(register(Registry::new()));
    let new: DistributedMap<u8, New> = ready(DistributedMap::open(&loopback.session(), "/map")).unwrap();
    for key in 0..4 {
        ready(new.put_for(&key, &New { logins: 1, is_blocked: true }, TTL)).unwrap();
    }
    let slow = Slow::new(&loopback, false);
    let old: DistributedMap<u8, Old> = slow.ready(DistributedMap::open(&slow.session(), "/map")).unwrap();
    let log_in = |user: Option<Old>| Some(Old { logins: user.map_or(1, |user| user.logins + 1) });
    let updates = Transaction::run(async |txn| {
        let users = old.within(&txn);
        // Both of these read the entry before either has written it.
        futures_util::future::try_join(users.update(&0, log_in), users.update(&0, log_in)).await?;
        old.with_ttl(2 * TTL).within(&txn).update(&1, log_in).await?;
        users.update(&2, |_| None).await?;
        users.update(&3, |_| None).await?;
        users.update(&3, log_in).await
    });
    assert_eq!(slow.ready(updates).unwrap().unwrap().logins, 1);
    let entry = |key| ready(new.get(&key)).unwrap().map(|user| (user.logins, user.is_blocked));
    assert_eq!([0, 1, 2, 3].map(entry), [Some((3, true)), Some((2, true)), None, Some((1, false))]);
    let ttls = [Ttl::Remaining(TTL), Ttl::Remaining(2 * TTL), Ttl::Absent, Ttl::Unlimited];
    assert_eq!([0, 1, 2, 3].map(|key| ready(new.ttl(&key)).unwrap()), ttls);
}
