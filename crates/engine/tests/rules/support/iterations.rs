//! Finishes an iteration of a server's event loop by running the state machine calls that are due.

use std::cell::Cell;
use std::time::Duration;

use atomix_engine::{Engine, Output, Returned};
use atomix_protocol::LocalTime;

thread_local! {
    static WORK: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Lets the current call take this time, if a world runs it.
pub(crate) fn work(time: Duration) {
    WORK.set(time);
}

/// Runs all calls that are due, in no time, and returns the outputs.
pub(crate) fn finish_iteration(engine: &mut Engine, now: LocalTime) -> Vec<Output> {
    let mut outputs = engine.drain(now);
    while engine.has_work() {
        engine.run_calls(&|| now);
        outputs.extend(engine.drain(now));
    }
    outputs
}

/// The same up to a call that takes time, or up to any call if calls `hang`. Returns that one with its time.
pub(crate) fn finish_iteration_until_slow(
    engine: &mut Engine,
    now: LocalTime,
    hang: bool,
) -> (Vec<Output>, Option<(Duration, Returned)>) {
    let mut outputs = engine.drain(now);
    let mut slow = None;
    while engine.has_work() {
        while let Some(call) = engine.next_call(&|| now) {
            WORK.take();
            let returned = call.run();
            match WORK.take() {
                Duration::ZERO if !hang => engine.finish_call(&|| now, returned),
                time => slow = Some((time, returned)),
            }
        }
        outputs.extend(engine.drain(now));
    }
    (outputs, slow)
}
