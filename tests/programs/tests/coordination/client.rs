//! Drives a test application through the phases of a run, and provides its client.
//!
//! An application consists of *activities*, each of which repeats one step. Steps may fail while faults
//! occur, but every activity must succeed again once the faults stop. The applications then go idle with
//! their sessions still open, and an auditor checks what they left behind in the cluster.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::{pending, ready};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use atomix::{Atomix, ClientState, Session};
use atomix_programs::{coarse_if_small, deploy, fault_time};
use atomix_sim::{Process, Result, World, now};
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};
use tracing::info;

/// Number of programs that `deploy` starts.
pub(crate) const PROGRAMS: usize = 3;
/// Number of steps in a row that must succeed after the faults.
const STREAK: u32 = 2;
/// Rate of the fastest clock.
const FASTEST: f64 = 1.05;

#[derive(Clone, Copy, Default, PartialEq)]
enum Phase {
    #[default]
    Faults,
    Calm,
    Rest,
}

#[derive(Default)]
struct Run {
    phase: Cell<Phase>,
    /// Successful steps in a row since the faults, by program and activity.
    streaks: RefCell<BTreeMap<(String, &'static str), u32>>,
}

impl Run {
    fn stalled(&self) -> Vec<(String, &'static str)> {
        let streaks = self.streaks.borrow();
        streaks.iter().filter(|(_, streak)| **streak < STREAK).map(|(key, _)| key.clone()).collect()
    }

    fn programs(&self) -> usize {
        self.streaks.borrow().keys().map(|(program, _)| program).collect::<BTreeSet<_>>().len()
    }
}

/// Runs `program` on each machine. At the end, `audit` must succeed within 30 seconds.
pub(crate) fn exercise<M: 'static>(
    world: &mut World,
    model: M,
    program: impl AsyncFn(&Client, &M) -> Result + Copy + 'static,
    audit: impl AsyncFn(&Atomix, &M) -> Result + Copy + 'static,
) {
    let run = Rc::new(Run::default());
    let model = Rc::new(model);
    let shared = (run.clone(), model.clone());
    deploy(world, async move |process: Process, atomix: Atomix| -> Result {
        let all_sessions = atomix.session().await?;
        let recovers = all_sessions.client().is_some();
        program(&Client { process, atomix, all_sessions, recovers, run: shared.0.clone() }, &shared.1).await
    });
    coarse_if_small(world);
    world.run_with_faults(fault_time());

    run.phase.set(Phase::Calm);
    let deadline = now() + Duration::from_secs(90);
    while run.programs() < PROGRAMS || !run.stalled().is_empty() {
        assert!(now() < deadline, "no progress after the faults: {:?}", run.stalled());
        world.run_for(Duration::from_millis(250));
    }

    run.phase.set(Phase::Rest);
    world.complete("auditor", Duration::from_secs(90), async move |process| {
        let atomix = process.atomix().await?;
        let deadline = now() + Duration::from_secs(30);
        while let Err(error) = audit(&atomix, &model).await {
            assert!(now() < deadline, "the audit fails: {error}");
            sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    });
}

/// One start of a program.
pub(crate) struct Client {
    pub(crate) process: Process,
    pub(crate) atomix: Atomix,
    /// Stands for the present session, also after a recovery.
    pub(crate) all_sessions: Arc<dyn Session>,
    pub(crate) recovers: bool,
    run: Rc<Run>,
}

impl Client {
    /// Runs the activities, and then rests. Returns an error, which restarts the program, when the client has
    /// ended. A client that recovers must go on with its handles.
    pub(crate) async fn run(&self, activities: impl Future) -> Result {
        let mut states = self.atomix.states();
        tokio::select! {
            _ = states.wait_for(|state| *state == ClientState::Ended) => {}
            () = async { activities.await; pending().await } => {}
        }
        assert!(!self.recovers, "a client that recovers has ended");
        Err("the session has ended".into())
    }

    /// Connects again within this start of the program. The new client does not recover.
    pub(crate) async fn reconnect(&self) -> Result<Client> {
        let atomix = self.process.client().end_with_session().connect(self.process.servers()).await?;
        let all_sessions = atomix.session().await?;
        Ok(Client { process: self.process, atomix, all_sessions, recovers: false, run: self.run.clone() })
    }

    /// Repeats a step until the programs rest.
    pub(crate) async fn repeat(&self, activity: &'static str, mut step: impl AsyncFnMut() -> Result) {
        let key = (self.process.name(), activity);
        self.run.streaks.borrow_mut().insert(key.clone(), 0);
        while self.run.phase.get() != Phase::Rest {
            let is_calm = self.run.phase.get() == Phase::Calm;
            // Nested futures multiply their sizes, and would overflow the stack.
            let outcome = Box::pin(step()).await.inspect_err(|error| info!(activity, %error, "a step fails"));
            self.run.streaks.borrow_mut().entry(key.clone()).and_modify(|streak| {
                if is_calm && *streak < STREAK {
                    *streak = if outcome.is_ok() { *streak + 1 } else { 0 };
                }
            });
            sleep(self.millis(0..1_000)).await;
        }
    }

    /// Returns the present session. Unlike the result of `Atomix::session`, it ends at a recovery.
    pub(crate) async fn session(&self) -> Result<Arc<dyn Session>> {
        let session = self.atomix.session().await?;
        Ok(session.client().map_or(session, |client| client.current()))
    }

    /// Waits for a call, but sometimes drops it at a drawn moment.
    pub(crate) async fn impatiently<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        if self.one_in(6) { timeout(self.millis(0..30), call).await.ok() } else { Some(call.await) }
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.run.phase.get() == Phase::Faults
    }

    pub(crate) fn random(&self, range: Range<u64>) -> u64 {
        self.process.random(range)
    }

    pub(crate) fn one_in(&self, cases: u64) -> bool {
        self.random(0..cases) == 0
    }

    pub(crate) fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.random(range))
    }

    /// Draws how long to read a stream. During the faults, that is often longer than a session timeout.
    pub(crate) fn reading_time(&self) -> Duration {
        let is_long = self.run.phase.get() == Phase::Faults && self.one_in(3);
        self.millis(if is_long { 0..12_000 } else { 0..1_000 })
    }

    pub(crate) fn choose<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        (!items.is_empty()).then(|| items.swap_remove(self.random(0..items.len() as u64) as usize))
    }

    /// Draws the number of calls that a step makes at once.
    pub(crate) fn burst(&self) -> u64 {
        if self.one_in(20) { self.random(5..20) } else { 1 }
    }
}

/// Returns the true time before which no machine's clock has advanced by `duration`.
pub(crate) fn earliest_after(duration: Duration) -> Duration {
    now() + duration.div_f64(FASTEST)
}

/// Returns the true time until which the cluster certainly keeps a session of this machine.
pub(crate) fn lasts_until(session: &dyn Session) -> Duration {
    if session.state().is_final() {
        now()
    } else {
        earliest_after(session.valid_until().since(session.now()))
    }
}

/// Waits for a call that promises to end within `limit`.
pub(crate) async fn within<T>(what: &str, limit: Duration, call: impl Future<Output = T>) -> T {
    let overdue = async {
        sleep(limit).await;
        // A pause of the process can use up one of these, but not all.
        for _ in 0..5 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        biased;
        output = call => output,
        () = overdue => panic!("{what} takes longer than {limit:?}"),
    }
}

/// Returns the output of a future if it is ready now.
pub(crate) async fn at_once<T>(future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = unconstrained(future) => Some(output),
        () = ready(()) => None,
    }
}

/// Fails an audit unless the two values are equal.
pub(crate) fn expect<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Result {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, not {expected:?}").into()) }
}
