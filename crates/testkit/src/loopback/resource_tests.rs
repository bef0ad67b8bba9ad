//! Tests edge cases of the built-in resources that their own tests don't reach in every run. Each test
//! catches a planted bug.

use std::sync::atomic::{AtomicU32, Ordering};

use atomix_collections::map::MapError;
use atomix_collections::{DistributedMap, DistributedMultiMap, DistributedQueue};
use atomix_coordination::DistributedMembershipGroup;
use atomix_coordination::group::{Task, Tasks};
use atomix_resource::management::{Deleted, delete};
use atomix_resource::{Registry, ResourceError};
use atomix_variables::{DistributedIdGenerator, DistributedValue};
use serde::{Deserialize, Serialize};

use super::*;

fn loopback() -> Loopback {
    let registry = atomix_collections::register(Registry::new());
    Loopback::new(atomix_coordination::register(atomix_variables::register(registry)))
}

/// A client has a view of a map. Another client clears the map.
#[test]
fn a_view_of_a_cleared_map() {
    let loopback = loopback();
    let open = || ready(DistributedMap::<u64, u64>::open(&loopback.session(), "/map")).unwrap();
    let (map, other) = (open(), open());
    ready(map.put(&1, &1)).unwrap();
    let view = ready(map.view()).unwrap();
    ready(other.clear()).unwrap();
    assert_eq!(view.len(), Ok(0), "the view is cleared");
}

/// A handle of a deleted map must not reach the new one at its path.
#[test]
fn a_map_that_is_deleted_and_created_again() {
    let loopback = loopback();
    let open = || ready(DistributedMap::<u64, u64>::open(&loopback.session(), "/map")).unwrap();
    let old = open();
    assert_eq!(ready(delete(&loopback.session(), "/map", false)), Ok(Deleted::Gone));
    let new = open();
    let refused = Err(MapError::Resource(ResourceError::Deleted));
    assert_eq!(ready(old.put(&1, &1)), refused, "the old handle is refused");
    assert_eq!(ready(new.get(&1)), Ok(None));
}

/// The second key of a multimap is the first one plus the character zero.
#[test]
fn keys_that_begin_alike() {
    let session = loopback().session();
    let map: DistributedMultiMap<String, u64> = ready(DistributedMultiMap::open(&session, "/map")).unwrap();
    ready(map.put("a", &1)).unwrap();
    ready(map.put("a\0", &2)).unwrap();
    // The values of the second key can't be decoded as values of the first.
    assert_eq!(ready(map.get("a")).ok(), Some(vec![1]), "a key has only its own values");
}

/// A client sets a value with a time to live, and then without one.
#[test]
fn a_value_that_was_set_again() {
    let loopback = loopback();
    let value: DistributedValue<u64> = ready(DistributedValue::open(&loopback.session(), "/value")).unwrap();
    ready(value.set_for(&1, Duration::from_secs(1))).unwrap();
    ready(value.set(&2)).unwrap();
    loopback.advance(Duration::from_secs(2));
    assert_eq!(ready(value.get()).unwrap(), Some(2), "the value stays");
}

/// A client reads a value and changes it. Another client changes the value in between.
#[test]
fn a_value_that_changes_meanwhile() {
    let loopback = loopback();
    let open = || ready(DistributedValue::<u64>::open(&loopback.session(), "/value")).unwrap();
    let (value, other) = (open(), open());
    ready(value.set(&0)).unwrap();
    let mut is_first = true;
    let changed = ready(value.update(|count| {
        if std::mem::take(&mut is_first) {
            let _ = ready(other.set(&10));
        }
        count.map(|count| count + 1)
    }));
    assert_eq!(changed.unwrap(), Some(11), "no change is lost");
}

/// Two clients draw ids.
#[test]
fn ids_of_two_generators() {
    let loopback = loopback();
    let open = || ready(DistributedIdGenerator::open(&loopback.session(), "/ids")).unwrap();
    let [first, second] = [open(), open()].map(|generator| ready(generator.next_id()).unwrap());
    assert_ne!(first, second, "an id is given twice");
}

/// The session of a client ends while the client holds an item of a queue.
#[test]
fn an_item_whose_client_has_gone() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let open = |session| ready(DistributedQueue::<u64>::open(session, "/queue")).unwrap();
    let queue = open(&ada);
    let other = open(&bob);
    ready(queue.push(&1)).unwrap();
    let _taken = ready(queue.take()).unwrap();
    loopback.expire(ada.id());
    loopback.settle();
    let next = ready(other.take_for(Duration::ZERO)).unwrap();
    assert_eq!(next.map(|item| *item), Some(1), "the item returns");
}

/// A task that never ends.
#[derive(Serialize, Deserialize)]
struct Endless;

impl Task for Endless {
    const NAME: &'static str = "endless";
    type Output = ();
}

/// Runs `Endless` and counts the runs.
fn counted(runs: &'static AtomicU32) -> Tasks {
    Tasks::new().on(|Endless| {
        runs.fetch_add(1, Ordering::Relaxed);
        std::future::pending()
    })
}

fn group(session: Arc<dyn Session>) -> DistributedMembershipGroup {
    ready(DistributedMembershipGroup::open(&session, "/workers")).unwrap()
}

/// The session of a caller ends while a member runs the caller's task. The caller must not send the task
/// again in its next session.
#[test]
fn a_task_whose_caller_recovers() {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let loopback = loopback();
    let cx = &mut task::Context::from_waker(Waker::noop());
    let client = loopback.recovering();
    let caller = group(client.clone());
    let member = group(loopback.session());
    let mut serving = pin!(member.serve(counted(&RUNS)));
    _ = ready(member.join()).unwrap();
    let members = ready(caller.members()).unwrap();
    let mut call = pin!(members[0].execute(&Endless));
    assert!(call.as_mut().poll(cx).is_pending() && serving.as_mut().poll(cx).is_pending());
    loopback.expire(client.id());
    let ended_at_once = call.as_mut().poll(cx).is_ready();
    loopback.recover(&client);
    let has_ended = ended_at_once || call.poll(cx).is_ready();
    assert!(serving.poll(cx).is_pending());
    assert_eq!((has_ended, RUNS.load(Ordering::Relaxed)), (true, 1), "the task runs once");
}

/// A member runs a task. A second client joins with the id of that member. The task is lost, and no member
/// may get it again.
#[test]
fn a_task_of_a_member_that_was_replaced() {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let loopback = loopback();
    let cx = &mut task::Context::from_waker(Waker::noop());
    let [caller, first, second] = [0; 3].map(|_| group(loopback.session()));
    let mut serving = [pin!(first.serve(counted(&RUNS))), pin!(second.serve(counted(&RUNS)))];
    _ = ready(first.join_as("worker", &())).unwrap();
    let members = ready(caller.members()).unwrap();
    let mut call = pin!(members[0].execute(&Endless));
    assert!(call.as_mut().poll(cx).is_pending());
    assert!(serving.iter_mut().all(|member| member.as_mut().poll(cx).is_pending()));
    _ = ready(second.join_as("worker", &())).unwrap();
    serving.iter_mut().for_each(|member| drop(member.as_mut().poll(cx)));
    let is_lost = matches!(call.poll(cx), Poll::Ready(Err(error)) if error.is_unknown());
    assert_eq!((is_lost, RUNS.load(Ordering::Relaxed)), (true, 1), "the task runs once");
}
