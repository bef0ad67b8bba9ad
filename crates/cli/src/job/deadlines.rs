//! Tests the deadlines that surround a job: when it may start, when it is killed, and how long its session
//! may take to close.

use std::time::Duration;

use super::deadline::Deadline;
use super::*;
use crate::args::{Command, Lock};
use crate::fixture::{Fixture, Outcome, parse};

#[test]
fn sigkill_is_due_when_a_fifth_of_the_grace_period_is_left() {
    let millis = Duration::from_millis;
    for (sure_until, grace, term, kill) in
        [(5_000, 1_000, 4_400, 4_800), (5_000, 0, 5_000, 5_000), (100, 1_000, 0, 0)]
    {
        let expected = Deadline { term: Some(millis(term)), kill: millis(kill) };
        assert_eq!(Deadline::new(millis(sure_until), millis(grace)), expected, "{sure_until} ms, {grace} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_delays_the_exit_but_does_not_change_the_code() {
    for (row, result, seconds) in [
        ("the job succeeded", Ok(0), 3),
        ("the job failed", Ok(7), 3),
        ("the lock was held", Err(failure!("held")), 3),
        ("the lock was lost", Err(failure!(LockLost, "lost")), 1),
        ("a signal arrived", Err(failure!(Interrupted, "interrupted")), 1),
    ] {
        let mut fixture = Fixture::start(1).await;
        fixture.options.timeout = Duration::from_secs(3);
        let atomix = fixture.connect().await.unwrap();
        let at = At { path: "/lock".into(), cluster: fixture.options.clone() };
        fixture.proxy.stall();
        let outcome = Outcome::of(async {
            assert_eq!(close(&atomix, &at, result.clone()).await, result, "{row}");
            Ok(())
        });
        let outcome = outcome.await;
        assert!(outcome.took(Duration::from_secs(seconds)), "{row}: {outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_does_not_start_without_time_for_its_grace_period() {
    let Command::Lock(Lock::Run { at, job, .. }) = parse("lock run /lock -- true") else { unreachable!() };
    let job = Job::new(&at, &job, Duration::from_secs(1), Vec::new());
    for (row, left) in [("exactly the grace period is left", job.grace), ("the lock expired", Duration::ZERO)]
    {
        let fixture = Fixture::start(1).await;
        let atomix = fixture.connect().await.unwrap();
        let guard = atomix.lock(&at.path).await.unwrap().lock().await.unwrap();
        fixture.proxy.stall();
        tokio::time::sleep(guard.valid_for().saturating_sub(left)).await;
        let failure = Box::pin(hold(guard, &job, &mut Signals::to(&[]).unwrap())).await.expect_err(row);
        assert_eq!(failure.exit, Exit::LockLost, "{row}: {failure}");
        assert!(failure.message.contains("before the command was started"), "{row}: {failure}");
    }
}
