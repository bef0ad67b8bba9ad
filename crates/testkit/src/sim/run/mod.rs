//! Runs one seed: hands each event to its handler, and reports the result.

pub(crate) mod coverage;
pub(crate) mod custom_resource;
pub(crate) mod majority;
pub(crate) mod phases;
pub(crate) mod plan;
pub(crate) mod profile;
pub(crate) mod random;
pub(crate) mod server_counters;
pub(crate) mod settings;
pub(crate) mod shrink;
pub(crate) mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::sim::checks::{Broken, Check, said};
use crate::sim::devices::network::{ConnectionId, Node, Reach, Signal};
use crate::sim::faults::Class;
use crate::sim::run::coverage::Coverage;
use crate::sim::run::plan::{Options, Plan};
use crate::sim::run::profile::Profile;
use crate::sim::run::random::mix;
use crate::sim::run::settings::Time;
use crate::sim::run::world::{Event, World};
use crate::sim::trace::Verbosity;

/// Result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// What was simulated.
    pub profile: Profile,
    /// Number of events.
    pub events: u64,
    /// Simulated time.
    pub elapsed: Duration,
    /// The violated invariant.
    pub violation: Option<Violation>,
    /// Faults and situations.
    pub coverage: Coverage,
    /// Whether the seed has at most one class of faults.
    pub few_kinds: bool,
    /// Hash of the whole run. It is equal for two runs of the same seed.
    pub hash: u64,
    /// All faults of the run, so that they can be repeated.
    pub plan: Plan,
    /// Lines of the trace.
    pub trace: Vec<String>,
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} violated in seed {seed} at {:.6} s: {detail}\nreplay: {replay}", at.as_secs_f64())]
pub struct Violation {
    /// Name of the invariant in `docs/internals/testing.md`, or `assert` for a failed assertion.
    pub name: &'static str,
    /// Description.
    pub detail: String,
    /// The seed.
    pub seed: u64,
    /// The profile.
    pub profile: Profile,
    /// Simulated time.
    pub at: Duration,
    /// Command that repeats the run.
    pub replay: String,
}

/// Runs a plan.
#[must_use]
pub fn run_plan(plan: &Plan, trace: Verbosity) -> Report {
    let usual = Options::new(plan.profile);
    run(plan.seed, &Options { events: plan.events, trace, plan: Some(plan.clone()), ..usual })
}

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    let mut world = World::new(seed, options);
    let ended = catch_unwind(AssertUnwindSafe(|| world.run_phases(options)));
    let ended = ended.unwrap_or_else(|panic| fail!("assert", "{}", said(panic.as_ref())));
    let profile = options.profile;
    let at = Duration::from_micros(world.now);
    let replay = match (&options.plan, &options.program) {
        (_, Some(program)) if program.slips => format!("check_slips({seed}..{})", seed + 1),
        (_, Some(_)) => format!("check_resource({seed}..{}, …)", seed + 1),
        (Some(_), None) => "cargo xtask sim --plan FILE --trace".into(),
        (None, None) => format!("cargo xtask sim --profile {} --seed {seed} --trace", profile.as_str()),
    };
    let violation = |Broken { name, detail }| Violation { name, detail, seed, profile, at, replay };
    world.coverage.uses = world.model.reference.uses.iter().map(|one| (one.clone(), 1)).collect();
    world.checker.situations.iter().for_each(|situation| world.coverage.count(*situation, 1));
    world.coverage.faults_of(Class::N1, world.network.delayed);
    let counted = world.events ^ world.coverage.operations << 20 ^ world.checker.ledger.last_chain();
    Report {
        seed,
        profile,
        events: world.events,
        elapsed: at,
        few_kinds: world.swarm.classes.len() < 2,
        hash: mix(world.hash, counted),
        plan: world.plan(options.events),
        coverage: world.coverage,
        trace: world.trace.lines,
        violation: ended.err().map(violation),
    }
}

impl World {
    /// Handles events until the condition holds or the deadline has passed. Returns whether the condition
    /// holds.
    pub(crate) fn run(&mut self, deadline: Time, done: impl Fn(&World) -> bool) -> Result<bool, Broken> {
        while !done(self) {
            let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= deadline) else {
                self.now = self.now.max(deadline);
                return Ok(done(self));
            };
            let ((time, _), event) = next.remove_entry();
            self.now = time;
            // An omitted fault is no event. So a plan without it has the same length.
            self.events += u64::from(!matches!(event, Event::Fault(..)));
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
        let told = self.network.signal(self.now, connection, signal, reach);
        self.settle_network();
        told.map_or(Ok(()), |(node, told)| self.deliver(node, told))
    }
}
