//! Compares a counter with a simple model, and tests the wire format of its operations.

use atomix_resource::{CallError, Registry, Resource, Sequence};
use atomix_testkit::loopback::ready;
use test_histories::{Client, PATH};

use super::op::*;
use super::*;
use crate::register::loopback;

/// Some of them overflow when they are added.
const NUMBERS: [i64; 7] = [i64::MIN, i64::MAX, -2, -1, 0, 1, 2];

// Rule: L14
#[test]
fn a_number_does_what_its_model_does() {
    test_histories::check(LongOperations::LIST, &[("Add", 4), ("Set", 6)], |_, steps| {
        let loopback = loopback();
        let long = ready(DistributedLong::open(&loopback.session(), PATH)).unwrap();
        let watcher = Client::<Long>::open(&loopback, &());
        let mut numbers = ready(long.watch()).unwrap();
        assert_eq!(ready(numbers.next()), Ok(0));
        let mut model = 0i64;
        for step in steps {
            let one = step.pick(&NUMBERS);
            let before = model;
            match step.name {
                "Add" => {
                    let sum = before.checked_add(one);
                    let (found, expected) = match step.below(2) {
                        0 => (ready(long.add_and_get(one)), sum),
                        _ => (ready(long.get_and_add(one)), sum.map(|_| before)),
                    };
                    assert_eq!(found, expected.ok_or(CallError::Refused(Overflow)));
                    model = sum.unwrap_or(before);
                }
                "Set" if step.one_in(3) => {
                    assert_eq!(ready(long.get_and_set(one)), Ok(before));
                    model = one;
                }
                "Set" => {
                    let old = step.pick(&[before, one]);
                    let other = step.pick(&NUMBERS);
                    assert_eq!(ready(long.compare_and_set(old, other)), Ok(old == before));
                    model = if old == before { other } else { before };
                }
                "Watch" => assert_eq!(watcher.watch(Watch {}), model),
                "Unwatch" => watcher.run(Unwatch { watch: watcher.draw_watch(step) }),
                "Get" => assert_eq!(watcher.ask(Get {}), model),
                _ => step.unknown(),
            }
            let is_told = model != before && watcher.is_watching();
            assert_eq!(watcher.events(), Vec::from_iter(is_told.then_some(LongEvent::Value(model))));
            assert_eq!(ready(long.get()), Ok(model));
            if model != before {
                assert_eq!(ready(numbers.next()), Ok(model));
            }
            loopback.snapshot_and_restore(crate::register(Registry::new()));
        }
        loopback.assert_undone();
    });
}

#[test]
fn increments_of_one_client_ascend() {
    let session = loopback().session();
    let long = ready(DistributedLong::open(&session, "/n")).unwrap();
    let calls: Vec<_> = (0..100).map(|_| long.increment_and_get()).collect();
    let sums: Vec<i64> = calls.into_iter().map(|call| ready(call).unwrap()).collect();
    assert!(sums.iter().copied().eq(1..=100));
    assert_eq!(ready(long.get_and_decrement()), Ok(100));
    assert_eq!((ready(long.decrement_and_get()), ready(long.get_and_increment())), (Ok(98), Ok(98)));
}

#[test]
fn released_operations_never_change() {
    assert_eq!(LongOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Long::KIND, "std/long");
    let asked = (
        (Add { delta: -1 }, Set { value: 300, when: Some(1) }),
        (Watch {}, Unwatch { watch: Sequence(7) }, Get {}),
    );
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x01\xd8\x04\x01\x02\x07");
    let replies =
        (Ok::<i64, Overflow>(1), Err::<i64, Overflow>(Overflow), LongEvent::Value(1), LongEvent::Deleted);
    assert_eq!(postcard::to_allocvec(&replies).unwrap(), b"\x00\x02\x01\x00\x02\x01");
}
