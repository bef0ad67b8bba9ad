//! Runs one simulation and reports its result.
//!
//! This module contains the main loop, which passes each scheduled event to its handler. The submodules
//! define a run's settings, plan, state, phases and counters.

pub(crate) mod coverage;
pub(crate) mod custom_resource;
pub(crate) mod majority;
pub(crate) mod phases;
pub(crate) mod plan;
pub(crate) mod profile;
pub(crate) mod random;
pub(crate) mod scheduler;
pub(crate) mod server_counters;
pub(crate) mod settings;
pub(crate) mod shrink;
pub(crate) mod time_limits;
pub(crate) mod world;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::sim::checks::{Check, Failure, Invariant, panic_message};
use crate::sim::devices::network::{ConnectionId, Node, Reach, Signal};
use crate::sim::faults::Class;
use crate::sim::faults::divergence::Divergence;
use crate::sim::run::coverage::{Coverage, Situation};
use crate::sim::run::plan::{Options, Plan};
use crate::sim::run::profile::Profile;
use crate::sim::run::random::mix;
use crate::sim::run::scheduler::Event;
use crate::sim::run::settings::{SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::{Verbosity, circumstances};

/// Time before a violation from which the repeated run traces each step.
const DETAILED_TIME: Time = 5 * SECOND;

/// The result of one simulated run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed of the run.
    pub seed: u64,
    /// Which parts of Atomix were simulated.
    pub profile: Profile,
    /// The number of events that were simulated.
    pub events: u64,
    /// The simulated time since the run started.
    pub elapsed: Duration,
    /// The violation that made the run fail, or `None` if the run passed.
    pub violation: Option<Violation>,
    /// Counts of the faults and situations that occurred.
    pub coverage: Coverage,
    /// Whether the run used at most one class of faults.
    pub few_kinds: bool,
    /// A hash of the whole run. Two runs with the same seed have the same hash.
    pub hash: u64,
    /// All of the run's faults, which you can replay with [`run_plan`].
    pub plan: Plan,
    /// The lines of the run's trace.
    pub trace: Vec<String>,
}

/// A report of an invariant that didn't hold during a run.
#[derive(Clone, Debug, PartialEq, Eq)]

pub struct Violation {
    /// The invariant that was violated.
    pub invariant: Invariant,
    /// A description of what the simulator observed.
    pub detail: String,
    /// The seed of the run.
    pub seed: u64,
    /// Which parts of Atomix were simulated.
    pub profile: Profile,
    /// The simulated time since the run started.
    pub at: Duration,
    /// A description of the active faults, the servers and the most recent events.
    pub circumstances: String,
    /// A shell command that replays the run.
    pub replay: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { invariant, detail, seed, profile, at, circumstances, replay } = self;
        writeln!(f, "{invariant} violated in seed {seed} of profile {} at {at:?}", profile.as_str())?;
        writeln!(f, "  must hold: {}", invariant.demand())?;
        writeln!(f, "  seen: {detail}")?;
        write!(f, "{circumstances}replay: {replay}")
    }
}

impl std::error::Error for Violation {}

/// Runs a simulation with the faults in `plan`, and returns its report.
#[must_use]
pub fn run_plan(plan: &Plan, trace: Verbosity) -> Report {
    run(plan.seed, &Options { trace, ..Options::of_plan(plan) })
}

/// Runs a simulation with the given seed and options, and returns its report.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    let mut report = run_once(seed, options, 0);
    if let Some(violation) = &mut report.violation
        && options.explain
        && options.trace != Verbosity::All
    {
        let details_from = (violation.at.as_micros() as Time).saturating_sub(DETAILED_TIME);
        let traced = run_once(seed, &Options { trace: Verbosity::All, ..options.clone() }, details_from);
        // A resource that is not deterministic may fail in another way now.
        let is_same = |again: &Violation| again.invariant == violation.invariant && again.at == violation.at;
        if let Some(again) = traced.violation.filter(is_same) {
            violation.circumstances = again.circumstances;
        }
    }
    report
}

/// Returns the command that repeats a run.
fn replay(seed: u64, options: &Options) -> String {
    if let Some(program) = &options.program {
        let seeds = seed..seed + 1;
        return match program.divergence {
            Some(Divergence::Own) => format!("check_divergence({seeds:?})"),
            Some(Divergence::BuiltIn) => format!("check_built_in_divergence({seeds:?})"),
            None => format!("check_resource({seeds:?}, …)"),
        };
    }
    let mut command = String::from("cargo xtask sim");
    if options.plan.is_some() {
        command += " --plan FILE";
    } else {
        command += &format!(" --profile {} --seed {seed}", options.profile.as_str());
        if options.events != Options::new(options.profile).events {
            command += &format!(" --events {}", options.events);
        }
    }
    if !options.without.is_empty() {
        let names: Vec<&str> = options.without.iter().map(|class| class.name()).collect();
        command += &format!(" --without {}", names.join(","));
    }
    // This variable selects the planted bug of a process.
    if let Ok(mutant) = std::env::var("ATOMIX_MUTANT")
        && !mutant.is_empty()
    {
        command += &format!(" --mutant {mutant}");
    }
    command + " --trace"
}

/// Runs one seed. Its trace has no details before the time `details_from`.
fn run_once(seed: u64, options: &Options, details_from: Time) -> Report {
    let mut world = World::new(seed, options);
    world.trace.details_from = details_from;
    let ended = catch_unwind(AssertUnwindSafe(|| world.run_phases(options)));
    let ended = ended.unwrap_or_else(|panic| fail!(Invariant::NoPanic, "{}", panic_message(panic.as_ref())));
    let profile = options.profile;
    let at = Duration::from_micros(world.now);

    world.coverage.uses = world.model.reference.uses.iter().map(|one| (one.clone(), 1)).collect();
    for situation in &world.history.situations {
        world.coverage.count(*situation, 1);
    }
    world.coverage.count(Situation::RateLimitReached, world.workload.results.lock().permits.close_calls);
    let audits = world.workload.results.lock().appends.audits_after_overlap;
    world.coverage.count(Situation::ReadersOverlapped, audits);
    world.coverage.faults_of(Class::MessageLoss, world.network.delayed);
    let violation = ended.err().map(|Failure { invariant, detail, subject }| {
        let circumstances = circumstances::describe(&world, subject);
        Violation { invariant, detail, seed, profile, at, circumstances, replay: replay(seed, options) }
    });
    let counted =
        world.scheduler.events ^ world.coverage.operations << 20 ^ world.history.ledger.last_chain();
    Report {
        seed,
        profile,
        events: world.scheduler.events,
        elapsed: at,
        few_kinds: world.faults.swarm.classes.len() < 2,
        hash: mix(world.trace.hash, counted),
        plan: world.plan(options.events),
        coverage: world.coverage,
        trace: world.trace.lines(),
        violation,
    }
}

impl World {
    /// Handles events until the condition holds or the deadline has passed. Returns whether the condition
    /// holds.
    pub(crate) fn run(&mut self, deadline: Time, done: impl Fn(&World) -> bool) -> Result<bool, Failure> {
        while !done(self) {
            let Some((time, event)) = self.scheduler.pop(deadline) else {
                self.now = self.now.max(deadline);
                return Ok(done(self));
            };

            self.now = time;

            self.handle(event)?;
        }
        Ok(true)
    }

    fn handle(&mut self, event: Event) -> Check {
        match event {
            Event::Network(connection, signal) => self.on_network(connection, signal),
            Event::Link { at, other, up } => self.on_link(at, other, up),
            Event::Boot(server) => self.boot(server),
            Event::Fault(source, planned) => self.on_fault(source, planned),
            Event::Call(step) => step(self),
        }
    }

    fn on_network(&mut self, connection: ConnectionId, signal: Signal) -> Check {
        let servers = &self.servers;
        let reach = |node: Node| servers.get(node).map_or(Reach::Up, |server| server.reach);
        let delivery = self.network.signal(self.now, connection, signal, reach);
        self.settle_network();
        let Some((node, delivery)) = delivery else { return Ok(()) };
        self.deliver(node, delivery)
    }
}
