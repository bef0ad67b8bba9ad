//! Runs one case inside a child process, and detects when the run ends.
//!
//! A run ends when its scenario returns. It fails early if a program panics, exits the process, starts a
//! thread that the simulator can't schedule, or stalls.
//!
//! Nothing unwinds after a failure. The failing thread parks forever, and the test's original thread reports
//! the result and exits the process.

use std::backtrace::Backtrace;
use std::cell::Cell;
use std::os::unix::process::parent_id;
use std::panic::{self, AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::sync::OnceLock;
use std::time::Duration;
use std::{mem, process, thread};

use rand::RngExt;

use super::{Case, Settings};
use crate::os::{self, Role};
use crate::shared::{SECOND, State, state, state_after_panic, stream};
use crate::{Failure, Run, Source, World, events};

/// The marker that a child prints when its run starts, so that the parent can tell whether the child reached
/// the simulation.
pub(super) const START_MARKER: &str = "\0atomix-sim begins\0\n";
/// The stack size of the thread that runs all tasks, which matches that of a real program's main thread.
const STACK_BYTES: usize = 8 << 20;
/// A run is considered stalled after this many consecutive checks find no progress. We count checks instead
/// of measuring elapsed time, so that a run doesn't fail just because the computer was suspended.
const POLLS: u32 = 10;

/// The test's thread, which waits for the end of the run.
static WATCHER: OnceLock<thread::Thread> = OnceLock::new();
static ENDED: OnceLock<Run> = OnceLock::new();

/// Returns `true` if this process is already running a case.
pub(super) fn is_running() -> bool {
    WATCHER.get().is_some()
}

/// Runs a case on a new thread, passes the result to `report`, and exits the process.
pub(super) fn run(
    case: &Case,
    settings: &Settings,
    prints_panics: bool,
    scenario: impl FnOnce(&mut World) + Send,
    report: fn(&Run),
) -> ! {
    thread_local!(static ON_EXIT: Cell<Option<OnExit>> = const { Cell::new(None) });
    eprint!("{START_MARKER}");
    WATCHER.get_or_init(thread::current);
    state().seed = case.seed;
    PanicHook { prints_panics }.install();
    // Use a new thread, so that `HashMap` gets new keys from the seeded random stream.
    let simulate = || {
        ON_EXIT.set(Some(OnExit(report)));
        os::simulate_thread(Role::Scheduler, stream(case.seed, "os").random());
        os::set_clock(SECOND);
        let timeline = events::dispatch(settings.level);
        let _timeline = tracing::dispatcher::set_default(&timeline);
        let mut world = World::new(case.clone(), settings, timeline);
        if catch_unwind(AssertUnwindSafe(|| scenario(&mut world))).is_err() {
            fail("the scenario itself panicked".into());
        }
        if let Some(name) = world.unknown_wall_clock() {
            fail(format!("the wall clock of `{name}` was set, but there is no machine with that name"));
        }
        match world.idle_program() {
            Some(name) => fail(format!(
                "`{name}` never ran; the scenario must let simulated time pass, for example with \
                 `run_with_faults`"
            )),
            None => stop(None),
        }
    };
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("simulation".into()).stack_size(STACK_BYTES);
        builder.spawn_scoped::<_, ()>(scope, simulate).expect("a thread starts");
        report(watch(settings.stall_timeout));
        process::exit(0)
    })
}

/// A thread-local guard that reports a failure if a program calls `process::exit`. This works because exiting
/// runs the destructors of the calling thread's thread-locals.
struct OnExit(fn(&Run));

impl Drop for OnExit {
    fn drop(&mut self) {
        let message =
            "the program tried to exit the process, which would stop every simulated machine; return from \
             the program instead"
                .into();
        if let Some(mut state) = state_after_panic() {
            (self.0)(&state.end_run(Some(Failure { message, place: None })));
        }
    }
}

/// The panic hook that fails the run. We need a hook because tokio would otherwise swallow a panic in a task
/// that nothing awaits.
struct PanicHook {
    prints_panics: bool,
}

impl PanicHook {
    fn install(self) {
        let earlier = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let hook = &self;
            if hook.prints_panics {
                earlier(panic);
            }
            on_panic(panic);
        }));
    }
}

impl Drop for PanicHook {
    /// Reinstalls our panic hook after a program replaces it. Installing a new hook drops the previous one,
    /// which is how this method gets called.
    fn drop(&mut self) {
        if !thread::panicking() {
            PanicHook { prints_panics: self.prints_panics }.install();
        }
    }
}

/// Waits for the run to end and returns its result. Fails the run if the scheduler makes no progress for
/// `stall_timeout`.
fn watch(stall_timeout: Duration) -> &'static Run {
    let mut steps = 0;
    let mut looks = 0;
    let parent = parent_id();
    loop {
        thread::park_timeout(stall_timeout / POLLS);
        if let Some(run) = ENDED.get() {
            return run;
        }
        if parent_id() != parent {
            process::exit(1);
        }
        let mut state = state();
        looks = if mem::replace(&mut steps, state.steps) == state.steps { looks + 1 } else { 0 };
        if looks >= POLLS {
            let message = stall(&state, stall_timeout);
            return ENDED.get_or_init(|| state.end_run(Some(Failure { message, place: None })));
        }
    }
}

fn stall(state: &State, stall_timeout: Duration) -> String {
    let who = match (state.current, state.journal.spans.last()) {
        (Some(pid), Some(span)) => format!("the task `{span}` of `{}`", state.machines[pid.machine].name),
        (Some(pid), None) => format!("a task of `{}`", state.machines[pid.machine].name),
        (None, _) => "the scenario".into(),
    };
    format!(
        "{who} {STALL} for {stall_timeout:?} of real time. Simulated time advances only while all tasks are \
         waiting, so await a timer or a channel instead of polling or blocking, even in `spawn_blocking`. \
         If the code really needs that long to compute, raise `Simulation::patience`"
    )
}

/// The phrase that identifies the failure message of a stalled run. The public `Failure` type has no field
/// for the cause.
pub(super) const STALL: &str = "spins or blocks";

fn on_panic(panic: &PanicHookInfo<'_>) {
    let mut message = panic.payload_as_str().unwrap_or("a panic without a message").to_owned();
    // A panic has no type, so Tokio's message is the only way to recognize this one.
    if message.contains("IO is disabled") {
        message =
            "the program tried to open a real socket; connect with `Process::atomix`, `Process::dial` or a \
             `Service` instead"
                .into();
    }
    let failure = Failure {
        message,
        place: panic.location().map(|place| format!("{}:{}", place.file(), place.line())),
    };
    let Some(mut state) = state_after_panic() else {
        ENDED.get_or_init(|| without_timeline(0, failure));
        stop_thread();
    };
    if state.runs_dead_code() {
        return;
    }
    if state.journal.tolerated.iter().any(|text| failure.message.contains(text)) {
        let machine = state.current.map(|pid| pid.machine);
        return state.say(machine, Source::Program, format!("panics: {}", failure.message));
    }
    drop(state);
    stop(Some(failure))
}

/// Fails the run if a program started its own thread.
pub(crate) fn fail_on_stray_thread() {
    let Some(backtrace) = os::STRAY_THREAD.get() else { return };
    // Wait briefly for the name, because the new thread sets it only after it has started.
    let name = (0..100).find_map(|_| {
        thread::sleep(Duration::from_millis(5));
        os::STRAY_NAME.get()
    });
    let thread = name.map_or("an unnamed thread".into(), |name| format!("the thread `{name}`"));
    let place = starter(backtrace).map(|function| format!(" in `{function}`")).unwrap_or_default();
    fail(format!(
        "the program started {thread}{place}. The simulator can't schedule threads, so the run may not \
         be reproducible. Use a task or `spawn_blocking`, or call `Simulation::allow_threads`"
    ))
}

/// Returns the innermost function in a backtrace that belongs to neither the standard library nor the
/// simulator.
fn starter(backtrace: &Backtrace) -> Option<String> {
    let text = backtrace.to_string();
    let functions = text.lines().filter_map(|line| Some(line.split_once(": ")?.1));
    let is_ours = |function: &&str| {
        let path = function.trim_start_matches('<');
        !path.contains("::")
            || ["std::", "core::", "alloc::", "atomix_sim::"].iter().any(|name| path.starts_with(name))
    };
    functions.into_iter().find(|function| !is_ours(function)).map(Into::into)
}

/// Fails the run.
pub(crate) fn fail(message: String) -> ! {
    stop(Some(Failure { message, place: None }))
}

fn stop(failure: Option<Failure>) -> ! {
    let mut state = state();
    ENDED.get_or_init(|| state.end_run(failure));
    drop(state);
    stop_thread()
}

fn stop_thread() -> ! {
    if let Some(watcher) = WATCHER.get() {
        watcher.unpark();
    }
    loop {
        thread::park();
    }
}

/// Returns the result for a failed run whose journal isn't available.
pub(super) fn without_timeline(seed: u64, failure: Failure) -> Run {
    State { seed, ..State::default() }.end_run(Some(failure))
}

impl State {
    fn end_run(&mut self, failure: Option<Failure>) -> Run {
        if let Some(failure) = &failure {
            self.say(self.current.map(|pid| pid.machine), Source::Failure, failure.to_string());
        }
        let journal = mem::take(&mut self.journal);
        let time = Duration::from_micros(self.now);
        let faults = journal.drawn;
        let digest = journal.digest;
        Run {
            seed: self.seed,
            failure,
            time,
            faults,
            digest,
            timeline: journal.timeline,
            marks: journal.marks,
        }
    }
}
