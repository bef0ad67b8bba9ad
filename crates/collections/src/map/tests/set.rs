//! Tests of `DistributedMap::set`.

use std::time::Duration;

use atomix_coordination::DistributedLock;
use atomix_resource::fencing::Fencing as _;
use atomix_resource::idempotency::{Finding, Keyable, KeyedRequest};
use atomix_resource::{Registry, Ttl};
use atomix_testkit::loopback::{Loopback, ready};

use super::taken;
use crate::register::loopback;
use crate::{DistributedMap, MapError, register};

const SECOND: Duration = Duration::from_secs(1);

fn open(loopback: &Loopback) -> DistributedMap<u8, String> {
    ready(DistributedMap::open(&loopback.session(), "/map")).unwrap()
}

#[test]
fn set_has_the_effects_of_put() {
    let loopback = loopback();
    let map = open(&loopback);
    let mut changes = ready(map.watch()).unwrap();
    for round in 0..4 {
        let value = round.to_string();
        ready(map.with_ttl(SECOND).set(&0, &value)).unwrap();
        ready(map.keeping_ttl().set(&0, &value)).unwrap();
        assert_eq!(ready(map.ttl(&0)), Ok(Ttl::Remaining(SECOND)));
        ready(map.set(&0, &value)).unwrap();
        assert_eq!((ready(map.get(&0)), ready(map.ttl(&0))), (Ok(Some(value)), Ok(Ttl::Unlimited)));
        assert_eq!(taken(&mut changes).len(), 3);
    }
}

#[test]
fn set_is_not_done_until_an_upgrade_enables_it() {
    let loopback = Loopback::new(register(Registry::new()).as_of("std/map", 21));
    let map = open(&loopback);
    let error = ready(map.set(&0, "a")).unwrap_err();
    assert!(error.is_not_done() && error.to_string().contains("`atomix upgrade finish`"), "{error}");
    assert_eq!(ready(map.get(&0)), Ok(None));
}

#[test]
fn the_servers_keep_no_previous_value_for_a_retry() {
    let loopback = loopback();
    let map = open(&loopback);
    let large = "x".repeat(10_000);
    for _ in 0..4 {
        ready(map.set(&0, &large)).unwrap();
    }
    assert!(loopback.snapshot().len() < 15_000);
    ready(map.put(&0, &large)).unwrap();
    assert!(loopback.snapshot().len() > 20_000);
}

#[test]
fn an_earlier_holder_sets_nothing() {
    let loopback = Loopback::new(atomix_coordination::register(register(Registry::new())));
    let map = open(&loopback);
    let lock = ready(DistributedLock::open(&loopback.session(), "/lock")).unwrap();
    let granted = || ready(lock.lock()).unwrap().fencing_token();
    drop(map.fenced(&granted()));
    let fenced = map.fenced(&granted());
    for _ in 0..3 {
        ready(fenced.set(&0, "in time")).unwrap();
    }
    granted();
    assert!(matches!(ready(fenced.set(&0, "late")), Err(MapError::Fenced(_))));
    assert_eq!(ready(map.get(&0)), Ok(Some("in time".into())));
}

#[test]
fn another_handle_can_repeat_a_keyed_set() {
    let loopback = loopback();
    let warm = open(&loopback);
    for _ in 0..3 {
        ready(warm.set(&0, "a")).unwrap();
    }
    let set = |map: &DistributedMap<u8, String>| {
        let request = KeyedRequest::new(&[b"key"], &[]);
        ready(map.keyed(&request).set(&0, "b")).unwrap();
        request.finding()
    };
    assert_eq!(set(&warm), Some(Finding::Recorded));
    assert!(matches!(set(&open(&loopback)), Some(Finding::Replayed(_))));
}
