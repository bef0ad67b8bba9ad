//! The shared setup for this package's test applications. Each simulator seed chooses a different deployment.
//!
//! The applications use only the public API, and check the guarantees in each resource's documentation.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use atomix::resource::Registry;
use atomix::{Atomix, ReplicaBuilder, Session};
use atomix_sim::{Process, Result, Run, Simulation, World, mark};
use test_sizes::has_chosen_seeds;

/// The machines on which [`deploy`] starts the program.
pub const PROGRAMS: [&str; 3] = ["alice", "bob", "carol"];
/// The default of clients.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Duration of a step in [`in_steps`].
const STEP: Duration = Duration::from_millis(250);
/// Real time after which a run counts as stuck. The search for a linearizable order is one step of a scenario, and
/// on a busy machine it can outlast the default.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);

/// A scenario without its type. Otherwise the simulator's code for threads would be compiled once for each test.
pub type Scenario<'a> = Box<dyn FnOnce(&mut World) + Send + 'a>;

/// Runs a scenario for the seeds below `seeds`, or for a few of them at the small [size](test_sizes).
///
/// # Panics
/// If a seed fails, or no seed reaches one of the marks. If seeds are left out, any one mark is enough.
#[track_caller]
pub fn simulate(marks: &[&str], seeds: u64, scenario: impl FnOnce(&mut World) + Send) {
    // With the first seeds, all tests would draw the same deployment.
    let last = Vec::from_iter(seeds - test_sizes::count(seeds as usize) as u64..seeds);
    run_seeds(marks, seeds, &last, Box::new(scenario));
}

/// As [`simulate`], with the `known` seeds at the small size.
///
/// Choose a seed for each variant of the scenario, with early faults of several kinds. The cost of a seed depends
/// mostly on the number of servers that it draws, and on how often they take snapshots.
#[track_caller]
pub fn simulate_known(marks: &[&str], seeds: u64, known: &[u64], scenario: impl FnOnce(&mut World) + Send) {
    run_seeds(marks, seeds, known, Box::new(scenario));
}

#[track_caller]
fn run_seeds(marks: &[&str], seeds: u64, small: &[u64], scenario: Scenario<'_>) {
    let all = Vec::from_iter(0..seeds);
    let simulation =
        Simulation::seeds(test_sizes::pick(small, all.as_slice()).to_vec()).patience(STALL_TIMEOUT);
    let reached: BTreeSet<String> = if test_sizes::is_full() || has_chosen_seeds() {
        let summary = simulation.check(scenario);
        println!("{summary}");
        summary.marks.into_keys().collect()
    } else {
        run_once(simulation, scenario).into_iter().flat_map(|run| run.marks.into_keys()).collect()
    };
    let missed = Vec::from_iter(marks.iter().filter(|mark| !reached.contains(**mark)));
    let needs_all = test_sizes::is_full() || (all == small && !has_chosen_seeds());
    let is_enough = missed.is_empty() || (!needs_all && missed.len() < marks.len());
    // The replay of one seed need not reach any mark.
    assert!(is_enough || is_set("ATOMIX_SEED"), "no seed reaches {missed:?}");
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Runs each seed once. [`Simulation::check`] runs the first seed twice, which is a large share of a few seeds.
///
/// # Panics
/// If a seed fails, with the command that shrinks it and prints its timeline.
#[track_caller]
pub fn run_once(simulation: Simulation, scenario: Scenario<'_>) -> Vec<Run> {
    let runs = simulation.run(scenario);
    for Run { seed, failure, time, faults, marks, .. } in &runs {
        println!("seed {seed}: {time:.0?}, {faults} drawn faults, {marks:?}");
        if let Some(failure) = failure {
            let test = std::thread::current().name().unwrap_or_default().to_owned();
            let variables = test_sizes::replay(*seed);
            let command = format!("cargo test -p atomix-programs -- {test} --include-ignored");
            panic!("seed {seed} fails: {failure}\nreplay: {variables} {command}");
        }
    }
    runs
}

/// Uses [coarse timers](World::coarse_timers) at the small size. Exact ones wake each program every millisecond,
/// which is most of the cost of a scenario that waits.
pub fn coarse_if_small(world: &mut World) {
    if test_sizes::per_seed(true, false) {
        world.coarse_timers();
    }
}

/// Returns the usual duration of drawn faults. At the small size, a session can still expire in it.
#[must_use]
pub fn fault_time() -> Duration {
    SESSION_TIMEOUT * test_sizes::per_seed(2, 4)
}

/// Runs `work` under a grant, beside steps that go on while the runtime's tasks and timers stand still.
///
/// # Panics
/// If it is polled although `is_valid` is false.
pub async fn in_steps<F: Future>(process: Process, is_valid: impl Fn() -> bool, work: F) -> F::Output {
    let mut work = pin!(work);
    let mut steps = pin!(async {
        loop {
            process.blocking_job(STEP).await;
        }
    });
    poll_fn(move |cx| {
        assert!(is_valid(), "a step of work begins under an invalid grant");
        let _: Poll<()> = steps.as_mut().poll(cx);
        work.as_mut().poll(cx)
    })
    .await
}

/// Returns whether the cluster certainly keeps a session. No grant of the session is valid otherwise.
pub fn is_confirmed(session: &dyn Session) -> bool {
    session.valid_until() > session.now()
}

/// Starts a cluster, and the program on three machines.
///
/// The seed chooses the number of servers, whether the programs embed them, whether clients recover, whether
/// their calls wait for that, and whether leaders use a lease.
pub fn deploy(world: &mut World, program: impl AsyncFn(Process, Atomix) -> Result + 'static) {
    deploy_with(world, |registry| registry, program);
}

/// As [`deploy`], with further kinds of resources.
pub fn deploy_with(
    world: &mut World,
    kinds: fn(Registry) -> Registry,
    program: impl AsyncFn(Process, Atomix) -> Result + 'static,
) {
    deploy_with_timeout(world, kinds, SESSION_TIMEOUT, program);
}

/// As [`deploy_with`], with this session timeout. Returns the machines of the servers.
pub fn deploy_with_timeout(
    world: &mut World,
    kinds: fn(Registry) -> Registry,
    timeout: Duration,
    program: impl AsyncFn(Process, Atomix) -> Result + 'static,
) -> Vec<String> {
    let recovers = world.random(0..2) == 0;
    let lease = Duration::from_millis(if world.random(0..4) == 0 { 250 } else { 0 });
    let settings =
        move |replica: ReplicaBuilder| replica.registry(kinds).lease_reads(lease).session_timeout(timeout);
    mark(if recovers { "deployment: clients recover" } else { "deployment: programs restart" });
    let servers = match world.random(0..8) {
        0..3 => {
            embed(world, settings, recovers, program);
            return PROGRAMS.map(String::from).into();
        }
        3..5 => 1,
        5..7 => 3,
        _ => 5,
    };
    mark(&format!("deployment: {servers} servers"));
    let waits = world.seed() % 2 == 1;
    world.cluster_with(servers, settings);
    world.processes(PROGRAMS, async move |process| {
        let client = match (recovers, waits) {
            (true, true) => process.client().wait_for_recovery(),
            (true, false) => process.client(),
            (false, _) => process.client().end_with_session(),
        };
        program(process, client.session_timeout(timeout).connect(process.servers()).await?).await
    });
    (1..=servers).map(|number| format!("server-{number}")).collect()
}

fn embed(
    world: &mut World,
    settings: impl Fn(ReplicaBuilder) -> ReplicaBuilder + 'static,
    recovers: bool,
    program: impl AsyncFn(Process, Atomix) -> Result + 'static,
) {
    mark("deployment: embedded servers");
    let program = Rc::new(program);
    world.replicas(PROGRAMS, async move |process| {
        let builder = settings(process.replica());
        let replica =
            if recovers { builder } else { builder.end_with_session() }.bootstrap(process.servers()).await;
        let replica = replica.unwrap_or_else(|error| panic!("the server can't start: {error}"));
        let work = async {
            replica.ready().await?;
            program(process, replica.atomix()).await?;
            // The other programs still need this server.
            std::future::pending().await
        };
        tokio::select! {
            biased;
            error = replica.failed() => panic!("the server has stopped: {error}"),
            ended = work => ended,
        }
    });
}
