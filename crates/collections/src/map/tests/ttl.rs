//! Tests of TTLs in maps, sets and multimaps.

use std::time::Duration;

use atomix_coordination::DistributedLock;
use atomix_resource::{Registry, ResourceError, Ttl};
use atomix_testkit::loopback::{Loopback, ready};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::register::loopback;
use crate::{DistributedMap, DistributedMultiMap, DistributedSet, MapError, register};

const SECOND: Duration = Duration::from_secs(1);

proptest! {
    #[test]
    fn deadlines_match_a_reference_model(steps in vec((0u8..14, 1u32..4), 1..test_sizes::pick(20_usize, 40))) {
        let loopback = loopback();
        let map: DistributedMap<u8, u8> = ready(DistributedMap::open(&loopback.session(), "/map")).unwrap();
        let mut model = Ttl::Absent;
        for (step, seconds) in steps {
            let ttl = SECOND * seconds;
            let exists = model != Ttl::Absent;
            let kept_or = |new| if exists { model } else { new };
            let if_exists = |new| if exists { new } else { Ttl::Absent };
            model = match step {
                0 => ready(map.put(&0, &0)).map(|_| Ttl::Unlimited),
                1 => ready(map.keeping_ttl().put_for(&0, &0, ttl)).map(|_| Ttl::Remaining(ttl)),
                2 => ready(map.keeping_ttl().put(&0, &0)).map(|_| kept_or(Ttl::Unlimited)),
                3 => ready(map.keeping_ttl().with_ttl(ttl).update(&0, |_| Some(0))).map(|_| kept_or(Ttl::Remaining(ttl))),
                4 => ready(map.with_ttl(ttl).keeping_ttl().replace(&0, &0)).map(|_| model),
                5 => ready(map.keeping_ttl().update(&0, |_| None)).map(|_| Ttl::Absent),
                6 => {
                    prop_assert_eq!(ready(map.renew(&0, ttl)), Ok(exists));
                    Ok(if_exists(Ttl::Remaining(ttl)))
                }
                7 => {
                    prop_assert_eq!(ready(map.persist(&0)), Ok(exists));
                    Ok(if_exists(Ttl::Unlimited))
                }
                8 => ready(map.update(&0, |_| Some(0))).map(|_| kept_or(Ttl::Unlimited)),
                9 => ready(map.with_ttl(ttl).update(&0, |_| Some(0))).map(|_| Ttl::Remaining(ttl)),
                10 => ready(map.replace_value(&0, &0, &0)).map(|_| if_exists(Ttl::Unlimited)),
                _ => {
                    loopback.advance(ttl);
                    Ok(match model {
                        Ttl::Remaining(left) if left > ttl => Ttl::Remaining(left - ttl),
                        Ttl::Remaining(_) => Ttl::Absent,
                        other => other,
                    })
                }
            }
            .unwrap();
            prop_assert_eq!(ready(map.ttl(&0)), Ok(model));
            loopback.snapshot_and_restore(register(Registry::new()));
        }
    }
}

#[test]
fn an_earlier_holder_changes_no_deadline() {
    let session = Loopback::new(atomix_coordination::register(register(Registry::new()))).session();
    let map: DistributedMap<u8, u8> = ready(DistributedMap::open(&session, "/map")).unwrap();
    let set: DistributedSet<u8> = ready(DistributedSet::open(&session, "/set")).unwrap();
    let multimap: DistributedMultiMap<u8, u8> =
        ready(DistributedMultiMap::open(&session, "/multimap")).unwrap();
    let lock = ready(DistributedLock::open(&session, "/lock")).unwrap();
    let guard = ready(lock.lock()).unwrap();
    let map = map.fenced(&guard);
    let set = set.fenced(&guard);
    let multimap = multimap.fenced(&guard);
    let calls = |ttl| {
        [
            ready(map.with_ttl(ttl).keeping_ttl().put(&0, &0)).map(|before| before.is_none()),
            ready(map.persist(&0)),
            ready(map.renew(&0, ttl)),
            ready(set.add_for(&0, ttl)),
            ready(set.renew(&0, ttl)),
            ready(multimap.put_for(&0, &0, ttl)),
            ready(multimap.renew(&0, &0, ttl)),
        ]
    };
    assert_eq!(calls(SECOND), [const { Ok(true) }; 7]);
    ready(guard.unlock()).unwrap();
    let _later = ready(lock.lock()).unwrap();
    assert!(calls(SECOND * 2).iter().all(|call| matches!(call, Err(MapError::Fenced(_)))));
    let left = [ready(map.ttl(&0)), ready(set.ttl(&0)), ready(multimap.ttl(&0, &0))];
    assert_eq!(left, [const { Ok(Ttl::Remaining(SECOND)) }; 3]);
}

#[test]
fn earlier_servers_take_heartbeats_and_refuse_the_other_calls() {
    let loopback = Loopback::new(register(Registry::new()).as_of("std/map", 13).as_of("std/set", 13));
    let session = loopback.session();
    let map: DistributedMap<u8, u8> = ready(DistributedMap::open(&session, "/map")).unwrap();
    let set: DistributedSet<u8> = ready(DistributedSet::open(&session, "/set")).unwrap();
    for beat in 0..3 {
        assert_eq!(ready(set.add_for(&0, SECOND * 2)), Ok(beat == 0));
        loopback.advance(SECOND);
    }
    ready(map.put(&0, &1)).unwrap();
    let refused = [
        ready(map.update(&0, |_| Some(2))).err(),
        ready(map.keeping_ttl().put(&0, &2)).err(),
        ready(map.ttl(&0)).err(),
        ready(map.persist(&0)).err(),
    ];
    for error in refused {
        assert!(matches!(error, Some(MapError::Resource(ResourceError::NotUnderstood { .. }))), "{error:?}");
    }
    assert_eq!(ready(map.get(&0)), Ok(Some(1)));
}

#[test]
fn a_copy_keeps_each_ttl_unless_its_handle_has_one() {
    let loopback = loopback();
    let session = loopback.session();
    let open = |path| ready(DistributedMap::<u8, u8>::open(&session, path)).unwrap();
    let seconds = |map: &DistributedMap<u8, u8>| {
        let left =
            |key| ready(map.ttl(&key)).unwrap().remaining().map(|left| left.as_millis().div_ceil(1_000));
        [0, 1, 2, 3, 4].map(left)
    };
    let (old, new, other) = (open("/old"), open("/new"), open("/other"));
    for key in [0, 1] {
        ready(old.put(&key, &0)).unwrap();
    }
    for (key, ttl) in [(2, 9), (3, 9), (4, 1)] {
        ready(old.put_for(&key, &0, ttl * SECOND)).unwrap();
    }
    let copying = ready(new.copy_from(&old)).unwrap();
    assert_eq!(seconds(&new), [None, None, Some(9), Some(9), Some(1)]);

    // A view doesn't see these changes, and the copy of the last key expires in the meantime.
    ready(old.renew(&1, 5 * SECOND)).unwrap();
    ready(old.persist(&3)).unwrap();
    ready(old.renew(&4, 6 * SECOND)).unwrap();
    loopback.advance(2 * SECOND);
    ready(copying.finish()).unwrap();
    assert_eq!(seconds(&new), [None, Some(3), Some(7), None, Some(4)]);
    assert_eq!(ready(new.len()), Ok(5));

    ready(ready(other.with_ttl(60 * SECOND).copy_from(&old)).unwrap().finish()).unwrap();
    assert_eq!(seconds(&other), [Some(60); 5]);
}
