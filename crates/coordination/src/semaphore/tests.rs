use std::sync::Arc;

use atomix_resource::grant::{Capacity, GrantEvent, Permits, Verdict, Wait};
use atomix_resource::management::{delete, exists};
use atomix_resource::{Registry, Resource, ResourceError, Sequence, Session, SessionId};
use atomix_testkit::loopback::{Loopback, ready, started};
use test_histories::{Client, Step};

use super::op::*;
use super::state::limit::Limit;
use super::*;
use crate::LockError;
use crate::register::{bulk_loopback, loopback};
use crate::tests::support::model::{Model, Subject, run, wait};

impl Subject for Semaphore {
    fn take(client: &Client<Self>, model: &mut Model, step: &Step) {
        let permits = step.pick(&[0, 1, 1, 2, 2, 3, 5, 6, u32::MAX]);
        match step.name {
            "Acquire" => {
                let wait = wait(step);
                assert_eq!(client.run(Acquire { permits, wait }), model.request(client, permits, wait));
            }
            "SetPermits" => {
                assert_eq!(client.run(SetPermits { permits }), model.total);
                model.resize(permits);
            }
            "Inspect" | "IsSet" => Self::check(client, model),
            _ => step.unknown(),
        }
    }

    fn check(client: &Client<Self>, model: &Model) {
        assert_eq!(client.ask(IsSet {}), model.is_resized);
        let found = client.ask(Inspect {});
        let mut holders: Vec<_> = model.granted.iter().map(|grant| (grant.session, grant.wants)).collect();
        holders.sort_by_key(|(session, _)| *session);
        let permits = model.total;
        let available = model.free();
        let mut sorted = found.clone();
        sorted.holders.sort_by_key(|(session, _)| *session);
        assert_eq!(sorted, Inspection { permits, available, waiting: model.waiting.len() as u64, holders });
    }
}

// Rule: L6
#[test]
fn a_semaphore_does_what_its_model_does() {
    let weights = [("Acquire", 14), ("Leave", 9), ("SetPermits", 2), ("Advance", 3), ("EndSession", 2)];
    test_histories::check(SemaphoreOperations::LIST, &weights, |limits, steps| {
        let permits = limits.pick(&[1, 3, 5]);
        run::<Semaphore>(permits, &Some(permits), steps);
    });
}

#[test]
fn the_number_of_permits_is_part_of_the_semaphore() {
    let session = loopback().session();
    let missing = ready(atomix_resource::open::<DistributedSemaphore>(
        &session,
        "/s",
        &None,
        atomix_resource::Sharing::Shared,
    ));
    assert_eq!(missing.unwrap_err(), ResourceError::NotConfigured("/s".into()));
    let semaphore = ready(DistributedSemaphore::open(&session, "/s", 3)).unwrap();
    assert_eq!(ready(semaphore.acquire(4)).unwrap_err(), LockError::TooMany);
    let other = ready(DistributedSemaphore::open(&session, "/s", 4)).unwrap_err();
    assert_eq!(other.to_string(), "/s was created with the configuration 3, not 4");
}

fn cluster() -> Loopback {
    loopback()
}

fn open(session: &Arc<dyn Session>, permits: u32) -> DistributedSemaphore {
    ready(DistributedSemaphore::open(session, "/s", permits)).unwrap()
}

fn open_as_is(session: &Arc<dyn Session>, permits: u32) -> DistributedSemaphore {
    ready(DistributedSemaphore::open_as_is(session, "/s", permits)).unwrap()
}

#[test]
fn fewer_permits_revoke_nothing_and_end_only_requests_that_can_never_fit() {
    let semaphore = open(&cluster().session(), 4);
    let [first, second] = [2, 2].map(|permits| ready(semaphore.acquire(permits)).unwrap());
    let [small, large, last] = [1, 3, 1].map(|permits| started(semaphore.acquire(permits)));
    assert_eq!(ready(semaphore.set_permits(2)), Ok(4));
    assert_eq!(ready(large).unwrap_err(), LockError::TooMany);
    assert!(!first.valid_for().is_zero() && !second.valid_for().is_zero());
    drop(first);
    let found = ready(semaphore.inspect()).unwrap();
    assert_eq!((found.permits, found.available, found.waiting), (2, 0, 2));
    drop(second);
    let _held = [small, last].map(|request| ready(request).unwrap());
    let waiting = started(semaphore.acquire(2));
    assert_eq!(ready(semaphore.set_permits(4)), Ok(2));
    let _served = ready(waiting).unwrap();
}

#[test]
fn a_full_queue_is_served_or_refused() {
    for (permits, is_granted) in [(u32::MAX, true), (1, false)] {
        let loopback = bulk_loopback();
        let semaphore = open(&loopback.session(), 2);
        let _held = ready(semaphore.acquire(2)).unwrap();
        let requests: Vec<_> =
            (0..atomix_resource::limits::LOCK_WAITERS).map(|_| started(semaphore.acquire(2))).collect();
        ready(semaphore.set_permits(permits)).unwrap();
        loopback.advance(std::time::Duration::from_millis(1));
        assert_eq!(ready(semaphore.inspect()).unwrap().waiting, 0);
        for request in requests {
            assert_eq!(ready(request).err(), (!is_granted).then_some(LockError::TooMany));
        }
    }
}

#[test]
fn a_number_that_was_set_stays_until_the_semaphore_is_deleted() {
    let session = cluster().session();
    assert_eq!(ready(open_as_is(&session, 3).available()), Ok(3));
    assert_eq!(ready(exists(&session, "/s")), Ok(None), "an opening alone keeps nothing");
    assert_eq!(ready(open(&session, 3).set_permits(5)), Ok(3));
    for named in [3, 5, 7] {
        assert_eq!(ready(open(&session, named).available()), Ok(5));
    }
    let deleted = open(&session, 3);
    ready(delete(&session, "/s", false)).unwrap();
    assert_eq!(ready(deleted.set_permits(1)), Err(LockError::Deleted));
    assert_eq!(ready(open(&session, 3).available()), Ok(3));
}

#[test]
fn a_handle_recovers_with_the_number_that_was_set() {
    for open_handle in [open, open_as_is] {
        for is_removed_first in [false, true] {
            let loopback = cluster();
            let client = loopback.recovering();
            let semaphore = open_handle(&(client.clone() as _), 3);
            if !is_removed_first {
                ready(semaphore.set_permits(5)).unwrap();
            }
            loopback.expire(client.id());
            let other = loopback.session();
            assert_eq!(ready(exists(&other, "/s")).unwrap().is_none(), is_removed_first);
            if is_removed_first {
                ready(open_as_is(&other, 5).set_permits(5)).unwrap();
            }
            loopback.recover(&client);
            let _permit = ready(semaphore.acquire(5)).unwrap();
        }
    }
}

#[test]
fn only_a_handle_that_was_opened_as_is_recovers_with_a_number_that_was_never_set() {
    let loopback = cluster();
    let client = loopback.recovering();
    let session: Arc<dyn Session> = client.clone();
    let compared = open(&session, 3);
    let as_is = open_as_is(&session, 3);
    loopback.expire(client.id());
    let _other = open(&loopback.session(), 4);
    loopback.recover(&client);
    assert_eq!(ready(compared.available()), Err(LockError::Deleted));
    assert_eq!(ready(as_is.available()), Ok(4));
}

#[test]
fn earlier_servers_refuse_to_set_the_number() {
    let session = Loopback::new(crate::register(Registry::new()).as_of(Semaphore::KIND, 4)).session();
    let _old = open(&session, 3);
    assert!(ready(DistributedSemaphore::open(&session, "/s", 5)).unwrap_err().is_not_done());
    let new = open_as_is(&session, 5);
    let error = ready(new.set_permits(5)).unwrap_err();
    assert!(
        matches!(error, LockError::Resource(ResourceError::NotUnderstood { operation: 5, .. })),
        "{error}"
    );
    assert!(error.is_not_done());
    assert_eq!(ready(new.available()), Ok(3));
}

#[test]
fn a_snapshot_has_its_released_bytes_until_the_number_is_set() {
    for (total, taken) in [(0, 0), (300, 1), (u32::MAX, 0), (u32::MAX, u32::MAX)] {
        let mut limit = Limit::new(total);
        let mut released = Permits::new(total);
        assert!(limit.take(&taken) && released.take(&taken));
        let bytes = postcard::to_allocvec(&released).unwrap();
        assert_eq!(postcard::to_allocvec(&limit).unwrap(), bytes);
        assert_eq!(postcard::from_bytes(&bytes), Ok(limit));
        for total in [0, u32::MAX] {
            limit.set(total);
            let bytes = postcard::to_allocvec(&limit).unwrap();
            assert_eq!(postcard::from_bytes(&bytes), Ok(limit));
            assert!(postcard::from_bytes::<Permits>(&bytes).is_err(), "a released server misreads {limit:?}");
        }
    }
    let mut limit = Limit::new(3);
    limit.take(&3);
    limit.set(2);
    assert_eq!(postcard::to_allocvec(&limit).unwrap(), b"\x02\xff\xff\xff\xff\x1f");
    for free in [1u64 << 32, (1 << 33) + 3, u64::MAX] {
        assert!(postcard::from_bytes::<Limit>(&postcard::to_allocvec(&(2u32, free)).unwrap()).is_err());
    }
}

#[test]
fn released_operations_never_change() {
    assert_eq!(SemaphoreOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Semaphore::KIND, "std/semaphore");
    let asked = (
        Acquire { permits: 300, wait: Wait::Forever },
        Leave { request: Sequence(7) },
        Inspect {},
        Some(300u32),
    );
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\xac\x02\x02\x07\x01\xac\x02");
    let set = (SetPermits { permits: 300 }, IsSet {});
    assert_eq!(postcard::to_allocvec(&set).unwrap(), b"\xac\x02");
    let replies = Inspection { permits: 300, available: 1, waiting: 2, holders: vec![(SessionId(9), 299)] };
    assert_eq!(postcard::to_allocvec(&replies).unwrap(), b"\xac\x02\x01\x02\x01\x09\xab\x02");
    let decided: GrantEvent<()> = GrantEvent::Decided { request: Sequence(7), verdict: Verdict::Granted(()) };
    assert_eq!(postcard::to_allocvec(&decided).unwrap(), b"\0\x07\0");
}
