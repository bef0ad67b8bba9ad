//! The `World` type, through which a test sets up the machines of a run and advances virtual time.

mod instances;
mod neighbours;
mod scheduler;
mod wall_clock;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use atomix::ReplicaBuilder;
use rand::RngExt;
use tracing::Dispatch;

pub(crate) use self::instances::AfterStop;
use self::scheduler::LiveProcess;
use crate::runtime::Main;
use crate::shared::{Offset, Random, SECOND, Time, micros, state, stream};
use crate::simulation::{Case, Settings};
use crate::{Process, Result, Service};

type Program = Rc<dyn Fn(Process) -> Main>;

/// The simulated environment of one run: its machines, the network between them, and virtual time.
///
/// A scenario uses the world to start servers and programs, inject faults and advance time. A *program* is an
/// async function that plays the role of your application's `main`. Each machine runs one program and has a
/// name, which you use to refer to the machine in faults and addresses.
///
/// Virtual time advances only inside the methods that run the simulation, such as [`World::run_for`].
pub struct World {
    /// The program and process of each machine, indexed like `State::machines`.
    pub(crate) slots: Vec<Slot>,
    /// The program that instances run, and the number of instances that have been created so far.
    pub(crate) service: Option<(Program, usize)>,
    pub(crate) case: Case,
    /// The random stream for faults. Faults have their own stream so that a changed program still gets the
    /// same faults.
    pub(crate) faults: Random,
    /// The random stream for `World::random`.
    test: Random,
    tick: Time,
    /// Whether random faults are currently being injected.
    pub(crate) is_busy: bool,
    /// Whether all timers may fire up to a tick late, even when no random faults are being injected.
    has_coarse_timers: bool,
    /// The wall clock offsets, keyed by machine name.
    wall_offsets: BTreeMap<String, Offset>,
    timeline: Dispatch,
    allows_threads: bool,
}

pub(crate) struct Slot {
    pub(crate) kind: Kind,
    pub(crate) program: Option<Program>,
    pub(crate) running: Option<LiveProcess>,
    has_run: bool,
}

/// What a machine is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A standalone server that runs none of the test's programs.
    Server,
    /// One of the test's programs, which may embed a server.
    Program,
    /// An auxiliary program that random faults never target, such as a server of a second cluster or a
    /// program that `World::complete` runs.
    Visitor,
    Service,
}

impl World {
    pub(crate) fn new(case: Case, settings: &Settings, timeline: Dispatch) -> Self {
        let [faults, test] = ["faults", "test"].map(|name| stream(case.seed, name));
        let tick = micros(settings.tick).clamp(1, SECOND);
        World {
            slots: Vec::new(),
            service: None,
            case,
            faults,
            test,
            tick,
            is_busy: false,
            has_coarse_timers: false,
            wall_offsets: BTreeMap::new(),
            timeline,
            allows_threads: settings.allows_threads,
        }
    }

    /// Returns the name of a machine whose program never got to run, if there is one. Returns `None` if any
    /// fault was injected, because the fault could be the reason.
    pub(crate) fn idle_program(&self) -> Option<String> {
        let machine = self.slots.iter().position(|slot| slot.kind == Kind::Program && !slot.has_run)?;
        let state = state();
        // A fault, such as a pause, can legitimately keep a program from running.
        (!state.journal.has_faults).then(|| state.machines[machine].name.clone())
    }

    /// Starts a cluster with the given number of servers, on machines called `server-1`, `server-2` and so
    /// on.
    ///
    /// # Panics
    /// Panics if the world already has a cluster, or if `servers` is zero.
    #[track_caller]
    pub fn cluster(&mut self, servers: usize) {
        self.cluster_with(servers, |replica| replica);
    }

    /// Starts a cluster whose servers are configured by `set`, which can change settings or register custom
    /// resource types.
    ///
    /// The machines have the same names as with [`World::cluster`].
    ///
    /// # Panics
    /// Panics if the world already has a cluster, or if `servers` is zero.
    #[track_caller]
    pub fn cluster_with(&mut self, servers: usize, set: impl Fn(ReplicaBuilder) -> ReplicaBuilder + 'static) {
        let program = boxed(async move |process| {
            let replica = set(process.replica()).bootstrap(process.servers()).await;
            let replica = replica.unwrap_or_else(|error| panic!("the server can't start: {error}"));
            panic!("the server has stopped: {}", replica.failed().await)
        });
        self.add_servers((1..=servers).map(|number| format!("server-{number}")), Kind::Server, &program);
    }

    /// Starts `program` on each of the named machines. Each copy of the program embeds a server, and together
    /// these servers form the cluster.
    ///
    /// Use this method only for servers with fixed roles, and [`World::instances`] otherwise. See
    /// [`World::processes`] for what happens when a program returns, fails or crashes.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # atomix_sim::Simulation::seeds(0..1).check(|world| {
    /// world.replicas(["red", "green", "blue"], async |process| {
    ///     let replica = process.replica().bootstrap(process.servers()).await?;
    ///     replica.ready().await?;
    ///     Err(replica.failed().await.into())
    /// });
    /// world.run_with_faults(Duration::from_secs(5));
    /// # });
    /// ```
    ///
    /// # Panics
    /// Panics if the world already has a cluster, or if `names` is empty.
    #[track_caller]
    pub fn replicas(
        &mut self,
        names: impl IntoIterator<Item: AsRef<str>>,
        program: impl AsyncFn(Process) -> Result + 'static,
    ) {
        self.add_servers(names, Kind::Program, &boxed(program));
    }

    #[track_caller]
    fn add_servers(&mut self, names: impl IntoIterator<Item: AsRef<str>>, kind: Kind, program: &Program) {
        assert!(
            state().servers.is_empty(),
            "a world can have only one cluster; call `cluster`, `replicas` or `instances` only once"
        );
        for name in names {
            let machine = self.add(name.as_ref(), kind, Some(program.clone()));
            state().servers.push(machine);
        }
        assert!(!state().servers.is_empty(), "a cluster needs at least one server");
    }

    /// Adds a machine for each name, and starts `program` on each of them.
    ///
    /// What happens next depends on how the program ends:
    ///
    /// - If it returns `Ok`, the process exits along with all of its tasks, as when `main` returns.
    /// - If a fault crashes it, the simulator restarts it.
    /// - If it returns an error after the first fault, the simulator restarts it one second later.
    /// - If it returns an error before the first fault, the run fails, because no fault can explain the
    ///   error.
    /// - If any of its tasks panics, the run fails.
    ///
    /// # Panics
    /// Panics if a name is already in use, is empty, or contains anything other than letters, digits, `-`,
    /// `_` and `.`.
    #[track_caller]
    pub fn processes(
        &mut self,
        names: impl IntoIterator<Item: AsRef<str>>,
        program: impl AsyncFn(Process) -> Result + 'static,
    ) {
        let program = boxed(program);
        for name in names {
            self.add(name.as_ref(), Kind::Program, Some(program.clone()));
        }
    }

    /// Runs a program once on a new machine, and returns the program's result.
    ///
    /// The simulation runs until the program finishes. Use this method to set up the cluster's data before a
    /// test, or to check the data afterward.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # atomix_sim::Simulation::seeds(0..1).check(|world| {
    /// world.cluster(3);
    /// let count = world.complete("auditor", Duration::from_secs(10), async |process| {
    ///     Ok(process.atomix().await?.long("/count").await?.get().await?)
    /// });
    /// assert_eq!(count, 0);
    /// # });
    /// ```
    ///
    /// # Panics
    /// Panics if the program returns an error, or if it doesn't finish within `limit`.
    #[track_caller]
    pub fn complete<T: 'static>(
        &mut self,
        name: &str,
        limit: Duration,
        program: impl AsyncFnOnce(Process) -> Result<T> + 'static,
    ) -> T {
        let result = Rc::new(Cell::new(None));
        let program = Cell::new(Some(program));
        let ended = result.clone();
        let machine = self.visit(name, async move |process| {
            if let Some(program) = program.take() {
                ended.set(Some(program(process).await));
            }
            Ok(())
        });
        self.run_while(limit, |world| world.slots[machine].running.is_some());
        match result.take() {
            Some(Ok(value)) => value,
            Some(Err(error)) => panic!("the program `{name}` failed: {error}"),
            None => panic!("the program `{name}` didn't finish within {limit:?}"),
        }
    }

    /// Starts a one-off program on a *visitor*, which is a machine that random faults never target. If a
    /// visitor with this name already exists, its program is replaced. Returns the machine's index.
    #[track_caller]
    pub(crate) fn visit(&mut self, name: &str, program: impl AsyncFn(Process) -> Result + 'static) -> usize {
        let known = state().find(name);
        match known.filter(|machine| self.slots[*machine].kind == Kind::Visitor) {
            Some(machine) => {
                state().end_process(machine, false);
                self.drop_process(machine);
                self.slots[machine].program = Some(boxed(program));
                self.start(machine);
                machine
            }
            None => self.add(name, Kind::Visitor, Some(boxed(program))),
        }
    }

    /// Adds a machine that hosts `value` as a [`Service`], which simulates an external system such as a
    /// database.
    #[track_caller]
    pub fn service<T>(&mut self, name: &str, value: T) -> Service<T> {
        Service::new(self.add(name, Kind::Service, None), value)
    }

    #[track_caller]
    fn add(&mut self, name: &str, kind: Kind, program: Option<Program>) -> usize {
        let is_plain = |character: char| character.is_alphanumeric() || "-_.".contains(character);
        assert!(
            !name.is_empty() && name.chars().all(is_plain),
            "{name:?} is not a valid machine name; the name is used in addresses, so it can contain only \
             letters, digits and `-_.`"
        );
        assert!(state().find(name).is_none(), "two machines are named `{name}`; rename one of them");
        let machine = state().add_machine(name);
        self.slots.push(Slot { kind, program, running: None, has_run: false });
        self.start(machine);
        machine
    }

    /// Returns the index of the machine with the given name, and panics if there is none.
    #[track_caller]
    pub(crate) fn machine(&self, name: &str) -> usize {
        let names: Vec<String> = state().machines.iter().map(|machine| machine.name.clone()).collect();
        match names.iter().position(|other| other == name) {
            Some(machine) => machine,
            None => panic!("there is no machine named `{name}`; choose one of {}", names.join(", ")),
        }
    }

    /// Runs the simulation until virtual time has advanced by `time`.
    pub fn run_for(&mut self, time: Duration) {
        self.run_while(time, |_| true);
    }

    /// Runs the simulation until `condition` returns `true`.
    ///
    /// # Panics
    /// Panics if the condition isn't met within `limit` of virtual time.
    #[track_caller]
    pub fn run_until(&mut self, limit: Duration, mut condition: impl FnMut() -> bool) {
        assert!(self.run_while(limit, |_| !condition()), "the condition wasn't met within {limit:?}");
    }

    /// Runs the simulation while `condition` returns `true`. Returns `false` if the condition still holds
    /// after `limit`.
    pub(crate) fn run_while(&mut self, limit: Duration, mut condition: impl FnMut(&World) -> bool) -> bool {
        let end = state().now + micros(limit);
        while condition(self) {
            if !self.step(end) {
                return !condition(self);
            }
        }
        true
    }

    /// Returns the seed of this run.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.case.seed
    }

    /// Returns a random number in `range`. The run's seed determines the result, so a replay gets the same
    /// number.
    ///
    /// # Panics
    /// Panics if the range is empty.
    #[track_caller]
    pub fn random(&mut self, range: Range<u64>) -> u64 {
        assert!(!range.is_empty(), "the range {range:?} is empty");
        self.test.random_range(range)
    }

    /// Speeds up the rest of the run by allowing the programs' timers to fire up to one
    /// [tick](crate::Simulation::tick) late.
    ///
    /// By default, these timers are late only while random faults are being injected. A scenario whose
    /// programs spend most of their time waiting runs several times faster with coarse timers.
    pub fn coarse_timers(&mut self) {
        self.has_coarse_timers = true;
    }

    /// Allows panics whose message contains `text` to unwind normally instead of failing the run.
    ///
    /// Use this method to test handlers that panic on purpose.
    pub fn tolerate_panics(&mut self, text: &str) {
        state().journal.tolerated.push(text.into());
    }
}

fn boxed(program: impl AsyncFn(Process) -> Result + 'static) -> Program {
    let program = Rc::new(program);
    Rc::new(move |process| {
        let program = program.clone();
        Box::pin(async move { program(process).await })
    })
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World")
            .field("seed", &self.case.seed)
            .field("now", &crate::now())
            .finish_non_exhaustive()
    }
}
