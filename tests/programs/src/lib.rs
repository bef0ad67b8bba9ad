//! The frame of the programs in `tests`: each seed draws its own deployment.
//!
//! The programs use only the public API. They check what the page of each resource promises.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use atomix::resource::Registry;
use atomix::{Atomix, ReplicaBuilder, Session};
use atomix_sim::{Process, Result, Simulation, World, mark};

/// The machines on which [`deploy`] starts the program.
pub const PROGRAMS: [&str; 3] = ["alice", "bob", "carol"];
/// The default of clients.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Duration of a step in [`in_steps`].
const STEP: Duration = Duration::from_millis(250);

/// Runs a scenario for the seeds below `seeds`, and prints how often each mark was reached.
///
/// # Panics
/// If a seed fails, or no seed reaches one of the marks.
#[track_caller]
pub fn simulate(marks: &[&str], seeds: u64, scenario: impl FnOnce(&mut World) + Send) {
    println!("{}", Simulation::seeds(0..seeds).must_reach(marks).check(scenario));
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
            (true, false) => process.client().recover(),
            (false, _) => process.client(),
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
        let replica = if recovers { builder.recover() } else { builder }.bootstrap(process.servers()).await;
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
