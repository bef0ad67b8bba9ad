use atomix_resource::grant::{GrantEvent, Verdict, Wait};
use atomix_resource::{Index, Resource, Sequence, SessionId};

use super::operations::{Acquire, Inspect, Inspection, Leave, LockOperations};
use super::state::Lock;
use crate::register::loopback;
use crate::{DistributedLock, DistributedSemaphore};

/// `ATOMIX_LOCKS` sets another number.
const LOCKS: usize = 5_000;

#[tokio::test]
async fn locks_and_semaphores_that_were_used_and_closed_leave_nothing_in_the_snapshot() {
    let locks = std::env::var("ATOMIX_LOCKS")
        .map_or(test_sizes::count(LOCKS), |locks| locks.parse().expect("a number"));
    let loopback = loopback();
    let session = loopback.session();
    let use_once = async |number: usize| {
        let lock = DistributedLock::open(&session, &format!("/jobs/{number}")).await.unwrap();
        lock.lock().await.unwrap().unlock().await.unwrap();
        let semaphore =
            DistributedSemaphore::open(&session, &format!("/jobs/{number}/permits"), 3).await.unwrap();
        semaphore.acquire(1).await.unwrap().release().await.unwrap();
    };
    use_once(0).await;
    let before = loopback.snapshot().len();
    for number in 0..locks {
        use_once(number).await;
    }
    let after = loopback.snapshot();
    println!("{locks} locks and semaphores: a snapshot of {before} bytes before, {} after", after.len());
    assert!(!after.windows(6).any(|bytes| bytes == b"/jobs/"));
    // Numbers in it have grown.
    assert!(after.len() < before + 50);
}

#[test]
fn released_operations_never_change() {
    assert_eq!(LockOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Lock::KIND, "std/lock");
    let asked = (Acquire { wait: Wait::Milliseconds(300) }, Leave { request: Sequence(7) }, Inspect {});
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x01\xac\x02\x07");
    let replies = (Verdict::Granted(()), Inspection { holder: Some((SessionId(9), Index(300))), waiting: 2 });
    assert_eq!(postcard::to_allocvec(&replies).unwrap(), b"\0\x01\x09\xac\x02\x02");
    let decided = GrantEvent::Decided { request: Sequence(7), verdict: Verdict::Granted(()) };
    let events = [decided, GrantEvent::Revoked { through: Index(300) }];
    assert_eq!(postcard::to_allocvec(&events).unwrap(), b"\0\x07\0\x01\xac\x02");
}
