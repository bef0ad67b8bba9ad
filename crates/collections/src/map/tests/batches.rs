//! Tests of one client's updates that share a read and submit their writes together.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::time::Duration;

use atomix_coordination::DistributedLock;
use atomix_resource::idempotency::{Finding, Keyable, KeyedRequest};
use atomix_resource::{ResourceHandle, Ttl};
use serde::Deserialize;

use super::slow::Slow;
use super::*;
use crate::map::table::Table;

const SECOND: Duration = Duration::from_secs(1);

type Map = DistributedMap<u8, u32>;
type Outcome = Result<Result<Option<u32>, ()>, MapError>;

/// One update of key 0, which the test polls.
struct Caller<'a> {
    future: Option<Pin<Box<dyn Future<Output = Outcome> + 'a>>>,
    outcome: Option<Outcome>,
}

impl<'a> Caller<'a> {
    fn new(map: &Map, change: impl FnMut(Option<u32>) -> Result<Option<u32>, ()> + 'a) -> Self {
        let map = map.clone();
        let future = Box::pin(async move { map.try_update(&0, change).await });
        let mut caller = Caller { future: Some(future), outcome: None };
        caller.poll();
        caller
    }

    /// Appends a decimal digit, so that the value shows which updates took effect, and in what order.
    fn append(map: &Map, digit: u32) -> Self {
        Self::new(map, move |value| Ok(Some(10 * value.unwrap_or(0) + digit)))
    }

    fn poll(&mut self) {
        if let Some(Poll::Ready(outcome)) = self.future.as_mut().map(poll_once) {
            *self = Caller { future: None, outcome: Some(outcome) };
        }
    }
}

struct Scene {
    loopback: Loopback,
    slow: Arc<Slow>,
    map: Map,
    /// The same map in another client.
    other: Map,
    changes: MapStream<u8, u32>,
}

impl Scene {
    fn new() -> Self {
        Self::with(atomix_coordination::register(register(Registry::new())))
    }

    fn with(registry: Registry) -> Self {
        let loopback = Loopback::new(registry);
        let slow = Slow::new(&loopback, false);
        let map = slow.ready(Map::open(&slow.session(), "/map")).unwrap();
        // Opening leaves a detached command in flight, and the tests count the replies.
        slow.arrive_all();
        let other = ready(Map::open(&loopback.session(), "/map")).unwrap();
        let changes = ready(other.watch()).unwrap();
        Scene { loopback, slow, map, other, changes }
    }

    /// Polls the callers until none of them can proceed without a reply.
    fn poll(callers: &mut [Caller<'_>]) {
        for _ in 0..2 * callers.len() {
            callers.iter_mut().for_each(Caller::poll);
        }
    }

    /// Runs the callers to their end. Returns the outcomes of those that weren't canceled.
    fn finish(&self, callers: &mut [Caller<'_>]) -> Vec<Outcome> {
        Self::poll(callers);
        while self.slow.arrive() {
            Self::poll(callers);
        }
        assert!(callers.iter().all(|caller| caller.future.is_none()), "an update is stuck");
        callers.iter_mut().filter_map(|caller| caller.outcome.take()).collect()
    }

    fn values(&self, callers: &mut [Caller<'_>]) -> Vec<u32> {
        self.finish(callers).into_iter().map(|outcome| outcome.unwrap().unwrap().unwrap()).collect()
    }

    /// Returns the values that were written, with 0 for a removal.
    fn written(&mut self) -> Vec<u32> {
        let value = |change| match change {
            Ok(MapChange::Added { entry, .. } | MapChange::Updated { new: entry, .. }) => entry.value,
            Ok(MapChange::Removed { .. }) => 0,
            other => panic!("{other:?}"),
        };
        taken(&mut self.changes).into_iter().map(value).collect()
    }

    /// Starts three updates, and stops when the first two closures have run and the third hasn't.
    fn gathering(&self) -> [Caller<'static>; 3] {
        let mut callers = [1, 2, 3].map(|digit| Caller::append(&self.map, digit));
        assert!(self.slow.arrive());
        Self::poll(&mut callers[..2]);
        callers
    }
}

#[test]
fn waiting_updates_get_their_own_results_and_writes() {
    let mut scene = Scene::new();
    // A closure that borrows a `Cell` is neither `Send` nor `'static`.
    let seen = Cell::new(None);
    let refuse = |value| {
        assert_eq!(seen.replace(value), None, "the closure runs once");
        Err(())
    };
    let map = &scene.map;
    let mut callers = [Caller::append(map, 1), Caller::new(map, refuse), Caller::append(map, 2)];
    assert_eq!(scene.finish(&mut callers), [Ok(Ok(Some(1))), Ok(Err(())), Ok(Ok(Some(12)))]);
    assert_eq!((seen.get(), scene.written()), (Some(1), vec![1, 12]));
}

#[test]
fn the_version_of_an_earlier_value_in_a_batch_cannot_overwrite_a_later_one() {
    let mut scene = Scene::new();
    assert_eq!(scene.values(&mut [1, 2, 3].map(|digit| Caller::append(&scene.map, digit))), [1, 12, 123]);
    let replace = |change| match change {
        Ok(MapChange::Added { entry, .. } | MapChange::Updated { new: entry, .. }) => {
            ready(scene.other.replace_if(&0, entry.version, &9)).unwrap().is_some()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(Vec::from_iter(taken(&mut scene.changes).into_iter().map(replace)), [false, false, true]);
}

#[test]
fn a_write_in_the_middle_of_a_batch_is_not_overwritten() {
    let mut scene = Scene::new();
    let slow = Slow::new(&scene.loopback, true);
    (scene.map, scene.slow) = (slow.ready(Map::open(&slow.session(), "/map")).unwrap(), slow);
    scene.slow.arrive_all();
    let refuse_small = |value| if value < Some(90) { Err(()) } else { Ok(value) };
    let map = &scene.map;
    let mut callers = [Caller::append(map, 1), Caller::append(map, 2), Caller::new(map, refuse_small)];
    // The read arrives, and then only the first write.
    for _ in 0..2 {
        assert!(scene.slow.arrive());
        Scene::poll(&mut callers);
    }
    ready(scene.other.put(&0, &9)).unwrap();
    assert_eq!(scene.values(&mut callers), [1, 92, 92]);
    assert_eq!(scene.written(), [1, 9, 92, 92]);
}

#[test]
fn updates_are_batched_before_the_servers_are_upgraded() {
    let mut scene = Scene::with(register(Registry::new()).as_of("std/map", 24));
    assert_eq!(scene.values(&mut [1, 2, 3].map(|digit| Caller::append(&scene.map, digit))), [1, 12, 123]);
    let mut callers = [4, 5, 6].map(|digit| Caller::append(&scene.map, digit));
    assert!(scene.slow.arrive());
    Scene::poll(&mut callers);
    assert_eq!(scene.written(), [1, 12, 123, 1_234, 12_345, 123_456], "one read serves all three");
}

/// Returns the number of writes in each batch, if `count` updates store values of `bytes` each.
fn batch_sizes(count: usize, bytes: usize) -> Vec<usize> {
    let scene = Scene::new();
    let map = scene.slow.ready(DistributedMap::<u8, String>::open(&scene.slow.session(), "/texts")).unwrap();
    scene.slow.arrive_all();
    let runs = Cell::new(0);
    let update = || {
        Box::pin(map.update(&0, |_| {
            runs.set(runs.get() + 1);
            Some("x".repeat(bytes))
        }))
    };
    let mut updates = Vec::from_iter((0..count).map(|_| update()));
    let mut sizes = Vec::new();
    while !updates.is_empty() {
        // A pass lets at least one closure run, unless the updates are waiting for a reply.
        let mut before = None;
        while before.replace((runs.get(), updates.len())) != Some((runs.get(), updates.len())) {
            for _ in 0..2 {
                updates.retain_mut(|update| poll_once(update).map(Result::unwrap).is_pending());
            }
        }
        sizes.extend(Some(runs.take()).filter(|runs| *runs > 0));
        scene.slow.arrive_all();
    }
    sizes
}

#[test]
fn a_hot_key_needs_few_round_trips_but_a_batch_is_limited() {
    assert_eq!(batch_sizes(200, 1), [128, 72]);
    assert_eq!(batch_sizes(5, 100 << 10), [3, 2]);
}

#[test]
fn after_a_conflict_no_result_of_the_failed_batch_is_returned() {
    let mut scene = Scene::new();
    let refuse_small = |value| if value < Some(10) { Err(()) } else { Ok(value) };
    let map = &scene.map;
    let mut callers = [Caller::append(map, 1), Caller::new(map, refuse_small), Caller::append(map, 2)];
    ready(scene.other.put(&0, &9)).unwrap();
    assert_eq!(scene.values(&mut callers), [91, 91, 912]);
    assert_eq!(scene.written(), [9, 91, 91, 912]);
}

#[test]
fn an_update_that_writes_nothing_never_relies_on_a_read_from_before_it_began() {
    let scene = Scene::new();
    let first = Caller::new(&scene.map, |_| Err(()));
    ready(scene.other.put(&0, &9)).unwrap();
    let seen = Cell::new(None);
    let look = |value| {
        seen.set(value);
        Err(())
    };
    assert_eq!(scene.finish(&mut [first, Caller::new(&scene.map, look)]), [Ok(Err(())), Ok(Err(()))]);
    assert_eq!(seen.get(), Some(9));
}

#[test]
fn a_leader_that_writes_nothing_shares_its_read() {
    let mut scene = Scene::new();
    let map = &scene.map;
    let refusing = || Caller::new(map, |_| Err(()));
    let mut callers = [refusing(), refusing(), refusing(), Caller::append(map, 1), Caller::append(map, 2)];
    // The first update reads alone, because the others began after it.
    for _ in 0..2 {
        assert!(scene.slow.arrive());
        Scene::poll(&mut callers);
    }
    assert!(callers[..3].iter().all(|caller| caller.outcome == Some(Ok(Err(())))));
    assert_eq!(scene.values(&mut callers[3..]), [1, 12]);
    assert_eq!(scene.written(), [1, 12]);
}

#[test]
fn a_change_is_not_written_if_its_caller_is_canceled_before_the_write() {
    for (canceled, results) in [(0, [2, 23]), (1, [1, 13]), (2, [1, 12])] {
        let mut scene = Scene::new();
        let mut callers = scene.gathering();
        callers[canceled].future = None;
        assert_eq!(scene.values(&mut callers), results);
        assert_eq!(scene.written(), results);
    }
}

#[test]
fn members_learn_the_outcome_without_their_leader() {
    for is_dropped in [false, true] {
        let mut scene = Scene::new();
        let mut callers = scene.gathering();
        Scene::poll(&mut callers);
        if is_dropped {
            callers[0].future = None;
        }
        assert_eq!(scene.values(&mut callers[1..]), [12, 123]);
        assert_eq!(scene.written(), [1, 12, 123]);
    }
}

#[test]
fn a_member_that_is_not_polled_delays_the_batch_only_briefly() {
    let mut scene = Scene::new();
    let mut callers = scene.gathering();
    scene.loopback.advance(SECOND / 10);
    assert_eq!(scene.values(&mut callers[..2]), [1, 12]);
    assert_eq!(scene.values(&mut callers[2..]), [123]);
    assert_eq!(scene.written(), [1, 12, 123]);
}

#[test]
fn members_leave_a_leader_that_is_not_polled() {
    let mut scene = Scene::new();
    let mut callers = scene.gathering();
    for _ in 0..2 {
        scene.loopback.advance(SECOND);
        callers[1].poll();
    }
    assert_eq!(scene.values(&mut callers[1..]), [2, 23]);
    assert_eq!(scene.values(&mut callers[..1]), [231]);
    assert_eq!(scene.written(), [2, 23, 231]);
}

#[test]
fn a_closure_runs_again_if_its_batch_ends_while_it_runs() {
    let mut scene = Scene::new();
    let leader = std::cell::RefCell::new(Caller::append(&scene.map, 1));
    let outlast_leader = |value: Option<u32>| {
        leader.borrow_mut().future = None;
        Ok(Some(10 * value.unwrap_or(0) + 2))
    };
    let mut member = [Caller::new(&scene.map, outlast_leader)];
    assert!(scene.slow.arrive());
    leader.borrow_mut().poll();
    assert_eq!(scene.values(&mut member), [2]);
    assert_eq!(scene.written(), [2]);
}

#[test]
fn a_closure_that_panics_affects_only_its_own_caller() {
    let mut scene = Scene::new();
    let map = &scene.map;
    let mut callers = [Caller::append(map, 1), Caller::new(map, |_| panic!("a bug")), Caller::append(map, 3)];
    assert!(scene.slow.arrive());
    callers[0].poll();
    assert!(catch_unwind(AssertUnwindSafe(|| callers[1].poll())).is_err());
    callers[1].future = None;
    assert_eq!(scene.values(&mut callers), [1, 13]);
    assert_eq!(scene.written(), [1, 13]);
}

#[test]
fn a_closure_that_writes_its_own_key_fails_alone() {
    let scene = Scene::new();
    let map = &scene.map;
    let runs = Cell::new(0);
    let meddle = |value| {
        runs.set(runs.get() + 1);
        drop(map.put(&0, &9));
        Ok(value)
    };
    let outcomes =
        scene.finish(&mut [Caller::append(map, 1), Caller::new(map, meddle), Caller::append(map, 3)]);
    assert!(matches!(outcomes[1], Err(MapError::Resource(ResourceError::PartlyDone(_)))), "{outcomes:?}");
    assert_eq!((&outcomes[0], &outcomes[2], runs.get()), (&Ok(Ok(Some(91))), &Ok(Ok(Some(913))), 1));
}

#[test]
fn only_neighbors_with_the_same_ttl_share_a_batch() {
    let mut scene = Scene::new();
    let (plain, brief) = (&scene.map, &scene.map.with_ttl(SECOND));
    let mut callers = [(plain, 1), (brief, 2), (brief, 3), (plain, 4)].map(|(map, n)| Caller::append(map, n));
    assert_eq!(scene.values(&mut callers), [1, 12, 123, 1234]);
    assert_eq!(scene.written(), [1, 12, 123, 1234]);
    assert_eq!(ready(scene.other.ttl(&0)), Ok(Ttl::Remaining(SECOND)));
}

#[test]
fn a_key_that_is_removed_and_added_again_loses_its_ttl() {
    let scene = Scene::new();
    ready(scene.other.put_for(&0, &9, SECOND)).unwrap();
    let mut callers = [Caller::new(&scene.map, |_| Ok(None)), Caller::append(&scene.map, 1)];
    assert_eq!(scene.finish(&mut callers), [Ok(Ok(None)), Ok(Ok(Some(1)))]);
    assert_eq!(ready(scene.other.ttl(&0)), Ok(Ttl::Unlimited));
}

#[test]
fn a_stale_fence_rejects_only_its_own_updates() {
    let mut scene = Scene::new();
    let lock = ready(DistributedLock::open(&scene.loopback.session(), "/lock")).unwrap();
    let stale = scene.map.fenced(&ready(lock.lock()).unwrap());
    let guard = ready(lock.lock()).unwrap();
    let current = scene.map.fenced(&guard);
    ready(scene.other.fenced(&guard).put(&0, &9)).unwrap();
    let mut callers =
        [(&current, 1), (&stale, 2), (&stale, 3), (&scene.map, 4)].map(|(map, n)| Caller::append(map, n));
    let outcomes = scene.finish(&mut callers);
    assert!(outcomes[1..3].iter().all(|outcome| matches!(outcome, Err(MapError::Fenced(_)))), "{outcomes:?}");
    assert_eq!(scene.written(), [9, 91, 914]);
}

#[test]
fn the_fence_of_an_underlying_handle_is_not_bypassed() {
    let mut scene = Scene::new();
    let lock = ready(DistributedLock::open(&scene.loopback.session(), "/lock")).unwrap();
    let opening = Handle::<Table>::open(&scene.slow.session(), "/map", &(), Sharing::Shared);
    let table = scene.slow.ready(opening).unwrap();
    let stale = Map::from_handle(table.fenced(&ready(lock.lock()).unwrap()));
    let _guard = ready(lock.lock()).unwrap();
    let plain = &scene.map;
    let mut callers = [(plain, 1), (&stale, 2), (plain, 3)].map(|(map, n)| Caller::append(map, n));
    let outcomes = scene.finish(&mut callers);
    assert!(outcomes[1].is_err(), "{outcomes:?}");
    assert_eq!(scene.written(), [1, 13]);
}

#[test]
fn an_update_with_an_idempotency_key_writes_alone() {
    let mut scene = Scene::new();
    let request = KeyedRequest::new(&[b"key"], &[b"request"]);
    let (plain, keyed) = (&scene.map, &scene.map.keyed(&request));
    let mut callers = [(plain, 1), (keyed, 2), (plain, 3)].map(|(map, n)| Caller::append(map, n));
    assert_eq!(scene.values(&mut callers), [1, 12, 123]);
    assert_eq!((scene.written(), request.finding()), (vec![1, 12, 123], Some(Finding::Recorded)));
}

#[test]
fn a_batch_keeps_the_fields_of_a_newer_release() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        logins: u8,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        logins: u8,
        is_blocked: bool,
    }

    let scene = Scene::new();
    let new = ready(DistributedMap::<u8, New>::open(&scene.loopback.session(), "/users")).unwrap();
    ready(new.put(&0, &New { logins: 0, is_blocked: true })).unwrap();
    let old = scene.slow.ready(DistributedMap::<u8, Old>::open(&scene.slow.session(), "/users")).unwrap();
    let log_in = || old.update(&0, |user| Some(Old { logins: user?.logins + 1 }));
    let mut changes = ready(new.watch()).unwrap();
    let mut all = pin!(futures_util::future::join_all([log_in(), log_in(), log_in()]));
    for _ in 0..10 {
        assert!(poll_once(all.as_mut()).is_pending());
        if taken(&mut changes).len() == 3 {
            break;
        }
        scene.slow.arrive();
    }
    assert_eq!(ready(new.get(&0)), Ok(Some(New { logins: 3, is_blocked: true })));
}
