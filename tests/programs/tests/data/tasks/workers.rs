//! The workers in each process: a pool that restarts occasionally, and a single worker that uses `work` or
//! `take`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use atomix::queue::{Attempt, TakenTask};
use atomix::{DistributedTaskQueue, Error, QueueError};
use atomix_programs::in_steps;
use atomix_sim::{mark, now};
use tokio::time::sleep;

use super::handler::{Handler, Service, excused};
use super::ledger::{End, Fate, at_least};
use super::release::{Decoded, MIN_PATIENCE, MIN_TIME_LIMIT, new_settings, until};
use crate::data::program::{Program, Step, ends, excuse};

/// Runs one worker with several handlers after the other, until the release ends. Each stops gracefully.
pub(super) async fn pool<J: Decoded>(service: &Service<'_>, queue: &DistributedTaskQueue<J>) -> Step {
    let program = service.program;
    while service.end.is_none_or(|end| now() < end) {
        let limit = program.random(1..5).unsigned_abs() as usize;
        let grace = [Duration::ZERO, Duration::from_millis(200), Duration::MAX];
        let grace = grace[program.random(0..3).unsigned_abs() as usize];
        // Each running handler has a clone of `places`.
        let places = Rc::new(());
        let runs = RefCell::new(Vec::new());
        let session = Cell::new(None);
        let stop = async {
            let restart = now() + Duration::from_millis(program.random(1_000..6_000).unsigned_abs());
            until(Some(service.end.map_or(restart, |end| end.min(restart)))).await;
            if service.ledger.is_closed.get() {
                until(service.end).await;
            }
            let id = session_of(program).await;
            session.set(Some((id, now())));
        };
        let handler = async |job: J, attempt: Attempt| {
            let _place = places.clone();
            let running = Rc::strong_count(&places) - 1;
            assert!(running <= limit, "a worker with a limit of {limit} runs {running} handlers");
            assert!(session.get().is_none(), "a worker begins a task after its stop");
            mark(if running == limit && limit > 1 { "worker.at_limit" } else { "worker.concurrent" });
            let handler = Handler::begin(service, job.into(), Some(attempt));
            runs.borrow_mut().push((handler.serial, handler.run));
            handler.handle().await
        };
        let end = queue.worker().concurrency(limit).grace(grace).run_until(stop, handler).await;
        match (end, session.get()) {
            (Ok(()), Some((session, stopped))) => check_stop(service, runs.take(), session, stopped).await,
            (Ok(()), None) => panic!("a worker has ended before its stop"),
            // A last result may not have reached the cluster.
            (Err(end), Some(_)) if end.is_unknown() => mark("stop.unknown"),
            (Err(end), _) => return Err(ended(program, end).await),
        }
    }
    Ok(())
}

/// Returns the id of the client's session, without waiting for a recovery.
async fn session_of(program: &Program) -> Option<u64> {
    tokio::select! {
        biased;
        session = program.atomix.session() => Some(session.ok()?.id().0),
        () = async {} => None,
    }
}

/// Checks that a worker which has stopped owns no task any more. If its session has ended, the cluster may
/// not know that yet.
async fn check_stop(service: &Service<'_>, runs: Vec<(i64, usize)>, session: Option<u64>, stopped: Duration) {
    for (serial, run) in runs {
        let (end, ended) = service.ledger.of(serial).runs[run].end.expect("a handler outlives its worker");
        if ended < stopped {
            continue;
        }
        let is_owner = service.write(serial, run).await;
        if is_owner.is_some() && session.is_some() && session == session_of(service.program).await {
            assert_eq!(is_owner, Some(false), "a worker that has stopped keeps task {serial}");
            mark(if end == End::Dropped { "stop.gave_back" } else { "stop.finished" });
        }
    }
}

/// Does one task at a time, until the release ends.
pub(super) async fn single<J: Decoded>(service: &Service<'_>, queue: &DistributedTaskQueue<J>) -> Step {
    if service.program.one_in(3) {
        let handler = async |job: J| {
            mark("worker.work");
            Handler::begin(service, job.into(), None).handle().await
        };
        return tokio::select! {
            Err(end) = queue.work(handler) => Err(ended(service.program, end).await),
            () = until(service.end) => Ok(()),
        };
    }
    while service.end.is_none_or(|end| now() < end) {
        let asked = now();
        let taken = tokio::select! {
            taken = queue.take() => taken,
            () = until(service.end) => break,
        };
        match excused(taken) {
            Some(taken) => do_taken(service, taken, asked).await,
            None => sleep(Duration::from_millis(200)).await,
        }
    }
    Ok(())
}

/// Does a task that was requested at `asked`. Half of these runs go on after they have lost their task.
async fn do_taken<J: Decoded>(service: &Service<'_>, taken: TakenTask<J>, asked: Duration) {
    mark("worker.take");
    let program = service.program;
    let mut handler = Handler::begin(service, (*taken).into(), Some(taken.attempt().clone()));
    handler.is_cancellable = program.one_in(2);
    let end = if handler.is_cancellable {
        let working = in_steps(program.process, || !taken.valid_for().is_zero(), Box::pin(handler.perform()));
        taken.run(working).await.ok()
    } else {
        Some(handler.perform().await)
    };
    // A panic would drop the task too.
    let Some(end) = end.filter(|end| *end != End::Panicked) else { return };
    let end = if program.one_in(10) { End::GivenBack } else { end };
    let serial = handler.serial;
    let run = handler.run;
    let reported = now();
    let is_stale = service.ledger.of(serial).has_passed_from(run);
    let report = match handler.finish(end) {
        Ok(()) => taken.done().await,
        Err(_) if end == End::GivenBack => taken.give_back().await,
        Err(failure) => taken.fail(failure).await,
    };
    let Some(has_counted) = excused(report) else { return };
    let mut task = service.ledger.of(serial);
    if !has_counted {
        let patient_until = handler.extended_until.max(asked + at_least(MIN_PATIENCE));
        let owned_until = patient_until.min(asked + at_least(MIN_TIME_LIMIT));
        assert!(now() >= owned_until, "a result in time does not count: run {run} of {task:?}");
        return mark("run.lost_result");
    }
    assert!(!is_stale, "a task has two valid owners: the result of run {run} counts, {task:?}");
    task.runs[run].has_counted = true;
    task.alive_at = task.alive_at.max(reported);
    match end {
        End::Done => task.ends_as(Fate::Done),
        End::Permanent => task.ends_as(Fate::Dead),
        _ => {}
    }
    let is_late =
        service.end.is_none() && Some(reported - task.runs[run].began) > new_settings().get_patience();
    if is_late && handler.extended_until.is_zero() {
        mark("run.late_result");
    }
}

/// Checks the error that has ended a worker or a schedule. Only the end of its client may do that.
pub(super) async fn ended(program: &Program, end: QueueError) -> Error {
    let error = end.into();
    excuse(&error);
    assert!(ends(&program.atomix).await, "a worker or a schedule has ended before its client: {error}");
    error
}
