//! Tests that clients with spare connections reach a new leader without new handshakes.
//!
//! If the spares are dead, frozen or incomplete, live clients must still keep their sessions, and dead
//! clients must still lose their locks. The same applies if all connections break without a leader change.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use atomix_sim::{Fault, Simulation, mark, now};

use super::clients::CROWD;
use super::handshakes::{Capacity, HANDSHAKES, IS_SLOW};
use super::{FOREVER, MS, Plan, SESSION_TIMEOUT, SLACK, Scenario, choose, crowd_size, spread};

/// With the victims and their heirs, enough sessions for spares.
pub(super) const MIN_CLIENTS: u32 = 60;
/// Time in which the clients are invited and dial their spares.
const SETTLE: Duration = Duration::from_secs(9);
const LONG_STORM: &str = "the storm outlasts the validity of sessions";

/// What is wrong with the spares when the leader fails.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    None,
    /// The clients have opened only some, so the successor may lack them.
    Incomplete,
    /// The likely successor is frozen, or has lost power.
    Successor(Fault),
    /// The likely successor has restarted after a power cut, which its clients have not noticed.
    HalfOpen,
    /// All connections of the clients have just broken.
    Reset,
    /// The successor fails too, while the clients move to it.
    SecondFailure,
}

impl Scenario<'_> {
    fn cause(&mut self, trouble: Trouble) {
        let mut servers = (1..=self.plan.servers).map(|number| format!("server-{number}"));
        let successor = servers.find(|server| *server != self.leader).expect("there are followers");
        if trouble == Trouble::Incomplete {
            return self.pass_up_to(SETTLE);
        }
        self.world.run_for(SETTLE);
        match trouble {
            Trouble::None | Trouble::Incomplete | Trouble::SecondFailure => {}
            Trouble::Successor(fault) => self.world.inject(&successor, fault, FOREVER),
            Trouble::HalfOpen => {
                self.world.inject(&successor, Fault::PowerCut, 100 * MS);
                self.world.run_for(800 * MS);
            }
            Trouble::Reset => self.world.inject(CROWD, Fault::ResetConnections, MS),
        }
    }
}

#[test]
fn s18_spares_save_the_handshakes_and_their_faults_cost_no_session() {
    let clients = crowd_size().max(MIN_CLIENTS);
    let simulation = Simulation::seeds(0..test_sizes::pick(1, 40)).must_reach(["None"]);
    let summary = simulation.check(|world| {
        let troubles = [
            Trouble::None,
            Trouble::Incomplete,
            Trouble::Successor(Fault::Pause),
            Trouble::Successor(Fault::PowerCut),
            Trouble::HalfOpen,
            Trouble::Reset,
            Trouble::SecondFailure,
        ];
        let trouble = troubles[(world.seed() % troubles.len() as u64) as usize];
        let mut plan = Plan { second_fault: None, ..Plan::draw(world, clients) };
        if matches!(trouble, Trouble::Successor(_) | Trouble::SecondFailure) {
            plan.servers = 5;
            // An operator's hand-over could choose the lost server.
            plan.fault = choose(world, &[Fault::Crash, Fault::Pause, Fault::PowerCut]);
        }
        let service_time = spread((MS, plan.capacity.service_time), world.random(0..1_001));
        plan.capacity = Capacity { service_time };
        tracing::info!("{trouble:?} in {plan:?}");
        let mut scenario = Scenario::start(world, plan);
        scenario.cause(trouble);

        IS_SLOW.store(true, Relaxed);
        for victim in scenario.victims.clone() {
            victim.kill(scenario.world);
        }
        scenario.fail_over(plan.fault);
        if trouble == Trouble::SecondFailure {
            let fault = choose(scenario.world, &[Fault::Crash, Fault::Pause, Fault::PowerCut]);
            scenario.fail_over(fault);
        }
        scenario.wait_for("the crowd to return", Scenario::has_returned);
        if trouble == Trouble::None {
            assert!(scenario.return_time() <= SLACK, "the return takes {:?}", scenario.return_time());
        }
        mark(&format!("{trouble:?}"));
        mark(&format!(
            "{trouble:?}: handshakes per client: up to {}",
            HANDSHAKES.load(Relaxed).div_ceil(clients)
        ));
        scenario.expect_free_locks();
    });
    println!("{summary}");
}

#[test]
fn s7_a_reconnect_storm_without_an_election_ends_no_session() {
    let timeout = 3_000 * MS;
    let summary = Simulation::seeds(0..test_sizes::pick(1, 10)).must_reach([LONG_STORM]).check(|world| {
        let is_plain = world.seed().is_multiple_of(20);
        let service_time = if is_plain { 28 * MS } else { spread((MS, 28 * MS), world.random(500..1_001)) };
        let plan = Plan {
            timeouts: (timeout, timeout),
            capacity: Capacity { service_time },
            second_fault: None,
            ..Plan::draw(world, 110)
        };
        tracing::info!("{plan:?}");
        let mut scenario = Scenario::start(world, plan);
        scenario.pass_up_to(timeout);
        IS_SLOW.store(true, Relaxed);
        for victim in scenario.victims.clone() {
            victim.kill(scenario.world);
        }
        let begin = now();
        scenario.world.inject(CROWD, Fault::ResetConnections, MS);
        scenario.wait_for("the locks of the dead clients", |scenario| {
            scenario.victims.iter().all(|victim| victim.freed_at.get().is_some())
        });
        let storm = scenario.last_handshake_at.saturating_sub(begin);
        assert!(
            now() <= begin + storm + SESSION_TIMEOUT + SLACK,
            "a dead client keeps its lock until {:?}",
            now()
        );
        assert!(scenario.connections.iter().all(|since| since.get().is_some()), "a client has not returned");
        if storm > timeout * 2 / 3 {
            mark(LONG_STORM);
        }
    });
    println!("{summary}");
}

#[test]
fn s18_a_crowd_stays_with_a_leader_that_answers_late() {
    let clients = crowd_size().max(MIN_CLIENTS);
    let summary = Simulation::seeds(0..test_sizes::pick(1, 10)).check(|world| {
        let plan = Plan { second_fault: None, ..Plan::draw(world, clients) };
        tracing::info!("{plan:?}");
        let mut scenario = Scenario::start(world, plan);
        // The clients get their invitations, and may open some spares.
        scenario.world.run_for(SESSION_TIMEOUT / 2);
        scenario.pass_up_to(SETTLE);
        IS_SLOW.store(true, Relaxed);
        let position =
            if scenario.world.seed().is_multiple_of(20) { 1_000 } else { scenario.world.random(0..1_001) };
        let silence = spread((500 * MS, 2_000 * MS), position);
        scenario.world.partition(&[CROWD], &[&scenario.leader], silence);
        scenario.world.run_for(silence + SLACK);
        let absent = scenario.connections.iter().filter(|since| since.get().is_none()).count();
        assert!(absent == 0, "{absent} clients still search for a leader that was silent for {silence:?}");
        scenario.world.run_for(SESSION_TIMEOUT);
    });
    println!("{summary}");
}
