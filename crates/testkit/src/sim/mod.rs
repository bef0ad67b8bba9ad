//! The simulator: whole clusters with their clients in one thread, on a simulated clock, network and disk.
//!
//! It runs the product's own code. [`Profile::Full`] has the whole engine, the real log and registry, and the real client cores.
//! [`Profile::Core`] has only Raft and the real log. Its network can lose, duplicate and reorder single messages.
//!
//! A seed decides everything. It first draws a cluster with its limits and fault classes. The run begins with faults. Later all faults end,
//! the cluster must work again, and finally all servers lose power. After every step, the checkers compare the server that has stepped with
//! what they know of the whole history. A violation names the invariant, the time and the server.
//!
//! | modules | content |
//! |---|---|
//! | `world` `phases` `majority` | time and events, and the phases of a run |
//! | `server` `bare` `steps` `states` `messages` | servers, their steps and states |
//! | `client` `users` `requests` `answers` | clients, their steps and requests, and checks of the answers |
//! | `operation` `contender` `watcher` | users of maps and locks |
//! | `application` `workload` `line` `raw` `program` `slips` | programs with real handles, and resources of other programs |
//! | `network` `clock` `disk` `file` `loss` `decay` `strays` `storage` `room` | simulated devices and their faults |
//! | `faults` `plan` `numbers` `shrink` | what goes wrong and when, as a plan that can be written and reduced |
//! | `inject` `cuts` `crashes` `server_faults` `damage` `foreign` `lost_leader` `leases` `situations` `flood` | the effects of faults |
//! | `recoverability` | which data may be lost without loss of service |
//! | `operator` `operator_requests` `members` `console` `asked` | operators, and checks of the outcomes |
//! | `hostile` `impostor` `rivals` `frames` | invalid messages, false identities and damaged frames |
//! | `checker` `ledger` `recoveries` `contents` `membership` `configurations` `fresh` | invariants of servers |
//! | `model` `reference` `inspect` `promises` `guarded` | invariants of sessions and resources |
//! | `versions` `restored` `aged` | upgrades, restores from a backup, and a scenario of one disk |
//! | `check` `coverage` `marks` `trace` `random` `settings` | violations, counters, trace, random streams and settings |

#[macro_use]
mod check;

mod aged;
mod answers;
mod application;
mod asked;
mod bare;
mod checker;
mod client;
mod clock;
mod configurations;
mod console;
mod contender;
mod contents;
mod coverage;
mod crashes;
mod cuts;
mod damage;
mod decay;
mod disk;
mod faults;
mod file;
mod flood;
mod foreign;
mod frames;
mod fresh;
mod guarded;
mod hostile;
mod impostor;
mod inject;
mod inspect;
mod leases;
mod ledger;
mod line;
mod loss;
mod lost_leader;
mod majority;
mod marks;
mod members;
mod membership;
mod messages;
mod model;
mod network;
mod numbers;
mod operation;
mod operator;
mod operator_requests;
mod phases;
mod plan;
mod program;
mod promises;
mod proposals;
mod random;
mod raw;
mod recoverability;
mod recoveries;
mod reference;
mod requests;
mod restored;
mod rivals;
mod room;
mod server;
mod server_faults;
mod settings;
mod shrink;
mod situations;
mod slips;
mod states;
mod steps;
mod storage;
mod strays;
mod trace;
mod users;
mod versions;
mod watcher;
mod workload;
mod world;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

pub use aged::a_mark_from_before_a_truncation;
pub use coverage::{Coverage, Mark};
pub use faults::Class;
pub use plan::{NoPlan, Plan};
pub use program::{Program, check_resource};
pub use random::Random;
pub use shrink::shrink;
pub use slips::{Slips, check_slips, wrong_copies};
pub use trace::Verbosity;

use checker::Broken;
use world::World;

/// What is simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Whole servers and clients.
    Full,
    /// Raft state machines with the real log, without sessions.
    Core,
}

impl Profile {
    /// Name on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Profile::Full => "full",
            Profile::Core => "core",
        }
    }
}

/// Settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// What is simulated.
    pub profile: Profile,
    /// Minimum number of events.
    pub events: u64,
    /// Detail of the trace.
    pub trace: Verbosity,
    /// Classes of faults that are left out.
    pub without: Vec<Class>,
    /// A plan that replaces the seed's faults. Its profile, seed and length also apply.
    pub plan: Option<Plan>,
    /// A resource of another program.
    pub program: Option<Program>,
}

impl Options {
    /// The default length: 20,000 events for whole servers, 5,000 for Raft alone.
    #[must_use]
    pub fn new(profile: Profile) -> Self {
        let events = match profile {
            Profile::Full => 20_000,
            Profile::Core => 5_000,
        };
        Options { profile, events, trace: Verbosity::Silent, without: Vec::new(), plan: None, program: None }
    }
}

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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the invariant in `docs/testing.md`, or `assert` for a failed assertion.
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

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { name, detail, seed, at, replay, .. } = self;
        let seconds = at.as_secs_f64();
        writeln!(f, "{name} violated in seed {seed} at {seconds:.6} s: {detail}")?;
        write!(f, "replay: {replay}")
    }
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
    let (profile, at) = (options.profile, Duration::from_micros(world.now));
    let replay = match (&options.plan, &options.program) {
        (_, Some(program)) if program.slips => format!("check_slips({seed}..{})", seed + 1),
        (_, Some(_)) => format!("check_resource({seed}..{}, …)", seed + 1),
        (Some(_), None) => "cargo xtask sim --plan FILE --trace".into(),
        (None, None) => format!("cargo xtask sim --profile {} --seed {seed} --trace", profile.as_str()),
    };
    let violation = |Broken { name, detail }| Violation { name, detail, seed, profile, at, replay };
    world.coverage.uses = world.model.reference.uses.iter().map(|one| (one.clone(), 1)).collect();
    world.coverage.faults_of(Class::N1, world.network.delayed);
    let counted = world.events ^ world.coverage.operations << 20 ^ world.checker.ledger.last_chain();
    Report {
        seed,
        profile,
        events: world.events,
        elapsed: at,
        few_kinds: world.swarm.classes.len() < 2,
        hash: random::mix(world.hash, counted),
        plan: world.plan(options.events),
        coverage: world.coverage,
        trace: world.trace.lines,
        violation: ended.err().map(violation),
    }
}

fn said(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "a panic without words".into())
}
