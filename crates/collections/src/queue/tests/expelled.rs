//! Tests that a session receives no more tasks after an operator expels it.

use std::pin::pin;

use atomix_resource::revocation::end_session;
use atomix_testkit::loopback::{ready, started};

use super::{Numbers, loopback, poll};
use crate::queue::QueueSettings;

#[test]
fn l19_a_task_passes_over_an_expelled_worker_and_keeps_its_attempts() {
    let loopback = loopback();
    let (ended, other) = (loopback.session(), loopback.session());
    let open = |session| ready(Numbers::open(session, "/q", QueueSettings::default().attempts(1))).unwrap();
    let (idle, queue) = (open(&ended), open(&other));
    let mut waiting = pin!(idle.take());
    assert!(poll(&mut waiting).is_pending());

    ready(end_session(&other, ended.id())).unwrap().unwrap();
    ready(queue.submit(&7)).unwrap();
    let _late = started(idle.take());
    let taken = ready(queue.take()).unwrap();
    assert_eq!((*taken, taken.attempt().number()), (7, 1));
}
