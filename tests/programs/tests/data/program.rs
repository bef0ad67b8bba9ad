//! Code that the data test applications share. It paces their steps, decides which errors a fault can
//! explain, and checks that they make progress.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use atomix::{Atomix, ClientState, Error, NotDone, ResourceError, TransactionError};
use atomix_programs::{PROGRAMS, coarse_if_small, deploy_with, fault_time, simulate, simulate_known};
use atomix_sim::{Process, World, now};
use tokio::time::{sleep, timeout};

use crate::data::subjects::own::Shelf;

/// The result of a step. A fault can end any step.
pub(crate) type Step<T = ()> = Result<T, Error>;

/// Programs act at multiples of this time, so that their calls overlap.
const BEAT: Duration = Duration::from_millis(200);
/// Longest wait for something that must happen once the faults are over.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// One start of a program.
pub(crate) struct Program {
    pub(crate) process: Process,
    pub(crate) atomix: Atomix,
    shared: Rc<Shared>,
}

#[derive(Default)]
struct Shared {
    last_serial: Cell<i64>,
    /// Number of steps that the program of each machine has completed since its last error.
    streaks: RefCell<BTreeMap<String, u32>>,
}

impl Program {
    pub(crate) fn random(&self, range: Range<i64>) -> i64 {
        range.start + self.process.random(0..range.start.abs_diff(range.end)).cast_signed()
    }

    pub(crate) fn one_in(&self, times: i64) -> bool {
        self.random(0..times) == 0
    }

    /// Returns a number that no other call of this run gets.
    pub(crate) fn serial(&self) -> i64 {
        self.shared.last_serial.update(|serial| serial + 1);
        self.shared.last_serial.get()
    }

    /// Waits for the next beat.
    pub(crate) async fn beat(&self) {
        sleep(BEAT - Duration::from_micros((now().as_micros() % BEAT.as_micros()) as u64)).await;
    }

    /// Runs `step` at each beat, until the client has ended for good.
    pub(crate) async fn repeat(&self, mut step: impl AsyncFnMut() -> Step) -> Step {
        let recovers = self.atomix.session().await?.client().is_some();
        while *self.atomix.states().borrow() != ClientState::Ended {
            self.beat().await;
            let result = step().await.inspect_err(excuse);
            let mut streaks = self.shared.streaks.borrow_mut();
            let streak = streaks.entry(self.process.name()).or_default();
            *streak = if result.is_ok() { *streak + 1 } else { 0 };
        }
        assert!(!recovers, "a client that recovers has ended: {:?}", self.atomix.session_end());
        Err(Error::SessionEnded)
    }
}

/// Returns whether a client reports its end. A task of the client reports it, just after the calls have
/// ended.
pub(crate) async fn ends(atomix: &Atomix) -> bool {
    let mut states = atomix.states();
    let ended = timeout(PATIENCE, states.wait_for(|state| *state == ClientState::Ended)).await;
    ended.is_ok_and(|state| state.is_ok())
}

/// Panics unless a fault can cause this error.
#[track_caller]
pub(crate) fn excuse(error: &Error) {
    use NotDone::{Busy, Full, Recovering, SessionEnded, TimedOut};
    let is_excused = match error {
        Error::Resource(ResourceError::NotDone(reason)) => {
            matches!(reason, Busy | Full | Recovering | SessionEnded | TimedOut)
        }
        Error::Resource(ResourceError::Unknown(_) | ResourceError::PartlyDone(_)) => true,
        // A new cluster opens resources only after all its servers have reported their kinds.
        Error::Resource(ResourceError::UnknownKind(_)) => true,
        Error::SessionEnded | Error::Unreachable { .. } | Error::Lost(_) | Error::StreamEnded(_) => true,
        Error::Transaction(TransactionError::Failed(_, cause)) => return excuse(&cause.clone().into()),
        _ => false,
    };
    assert!(is_excused, "no fault explains this error: {error:?}");
    tracing::info!("a step fails: {error}");
}

/// Connects a client whose calls often end as *unknown*, and whose stale reads can go to a follower.
async fn impatient_client(process: &Process) -> Step<Atomix> {
    let servers = process.servers();
    let reader = servers[process.random(0..servers.len() as u64) as usize].clone();
    let client = process.client().operation_timeout(Duration::from_millis(500));
    client.read_from(reader).connect(servers).await
}

/// Runs `program` on each machine under faults. Then waits until each has completed some steps in a row.
pub(crate) fn run(world: &mut World, program: impl AsyncFn(&Program) -> Step + 'static) {
    run_during(world, fault_time(), program);
}

/// As [`run`], with faults during this time.
pub(crate) fn run_during(
    world: &mut World,
    faults: Duration,
    program: impl AsyncFn(&Program) -> Step + 'static,
) {
    let shared = Rc::new(Shared::default());
    let program = Rc::new(program);
    let of_programs = shared.clone();
    deploy_with(
        world,
        |registry| registry.with::<Shelf>(),
        async move |process: Process, atomix: Atomix| -> atomix_sim::Result {
            let is_impatient = process.random(0..3) == 0;
            let atomix = if is_impatient { impatient_client(&process).await? } else { atomix };
            let started = Program { process, atomix, shared: of_programs.clone() };
            Ok(program(&started).await.inspect_err(excuse)?)
        },
    );
    coarse_if_small(world);
    world.run_with_faults(faults);
    // A server notices only after a while that its disk has room again.
    world.complete("writer", PATIENCE, async |process| {
        let write = async || Step::Ok(process.atomix().await?.long("/writer").await?.set(1).await?);
        while write().await.inspect_err(excuse).is_err() {
            sleep(BEAT).await;
        }
        Ok(())
    });
    shared.streaks.borrow_mut().clear();
    let has_progressed = |name: &&str| shared.streaks.borrow().get(*name).is_some_and(|streak| *streak >= 3);
    world.run_until(PATIENCE, || PROGRAMS.iter().all(has_progressed));
}

/// Runs a scenario for some seeds. Each of the `marks`, which white space separates, must occur.
pub(crate) fn check(marks: &str, seeds: u64, scenario: fn(&mut World)) {
    simulate(&Vec::from_iter(marks.split_whitespace()), seeds, scenario);
}

/// As [`check`], with the `known` seeds at the small size.
pub(crate) fn check_known(marks: &str, seeds: u64, known: &[u64], scenario: fn(&mut World)) {
    simulate_known(&Vec::from_iter(marks.split_whitespace()), seeds, known, scenario);
}
