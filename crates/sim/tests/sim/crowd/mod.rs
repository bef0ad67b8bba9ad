//! A crowd of lock holders returns after a failover, through handshakes that together take up to three session
//! timeouts.
//!
//! Clients, servers and their drivers are real, and so is the way of a busy report from the transport to the
//! session. TLS is not: [`handshakes`] models its queues. The test checks that
//!
//! - no session of a live client ends, although its guard may lapse while it waits;
//! - the lock of a dead client is freed after its guard's validity, and by [`Scenario::expiry_deadline`];
//! - the overload passes: the handshakes are bounded, and they stop.
//!
//! The variable `CROWD_CLIENTS` sets the number of live holders. The replay of a seed needs the same value.

mod clients;
mod handshakes;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use atomix_sim::{Fault, Simulation, World, mark, now};

use self::clients::{Connections, Victim};
use self::handshakes::{ABANDONED, Capacity, HANDSHAKES, IS_SLOW, LATER_CHECK};

const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time by which one returned session postpones expiries.
const RETURN_CREDIT: Duration = Duration::from_millis(500);
/// Time to commit an expiry and to tell the next holder. It also covers the simulator's late timers, which the
/// leader takes for stalls and does not count as silence.
const SLACK: Duration = Duration::from_secs(1);
/// Maximum mean time of a handshake. Sessions are safe only while they return faster than their credit runs out.
const MAX_SERVICE_TIME: Duration = Duration::from_millis(250);
/// Maximum mean number of handshakes for one client and one failover, at all servers together.
const HANDSHAKES_PER_CLIENT: u32 = 8;
/// Time between two looks at the cluster.
const STEP: Duration = Duration::from_millis(50);
/// No phase of a run takes this long.
const LIMIT: Duration = Duration::from_secs(60);
const FOREVER: Duration = Duration::from_secs(3_600);

const OUTLASTS_TIMEOUT: &str = "the return outlasts the session timeout";
const OUTLASTS_TWO_TIMEOUTS: &str = "the return outlasts two session timeouts";

#[derive(Clone, Copy, Debug)]
struct Plan {
    servers: u64,
    clients: u32,
    /// Number of transports that the clients share. Each stands for a process.
    transports: u32,
    capacity: Capacity,
    fault: Fault,
    /// Hits the next leader while the crowd returns.
    second_fault: Option<Fault>,
}

impl Plan {
    fn draw(world: &mut World, clients: u32) -> Plan {
        let slowest = (SESSION_TIMEOUT * 5 / 2 / clients).min(MAX_SERVICE_TIME);
        // These seeds have the plainest long return, so that even a short range of seeds has one.
        if world.seed().is_multiple_of(20) {
            let capacity = Capacity { service_time: slowest };
            return Plan {
                servers: 3,
                clients,
                transports: 1,
                capacity,
                fault: Fault::Crash,
                second_fault: None,
            };
        }
        let service_time = slowest * choose(world, &[20, 40, 60, 80, 90, 100]) / 100;
        // A real process has so many dials under way that some succeed between any two checks of its queue.
        // With the model's few places, that holds only for a few processes.
        let few = (LATER_CHECK.div_duration_f64(service_time) as u32).min(8);
        let transports = choose(world, &[1, few, clients]);
        let servers = choose(world, &[3, 5]);
        let fault = choose(world, &[Fault::Crash, Fault::Pause, Fault::PowerCut, Fault::ChangeLeader]);
        let can_lose_server = servers == 5 || fault == Fault::ChangeLeader;
        let second_fault = match world.random(0..8) {
            0 => Some(Fault::ChangeLeader),
            1 if can_lose_server => Some(Fault::Crash),
            _ => None,
        };
        Plan { servers, clients, transports, capacity: Capacity { service_time }, fault, second_fault }
    }

    /// Returns whether all dials wait in one queue that keeps moving. No client has a reason to leave it.
    fn has_steady_queue(&self) -> bool {
        self.transports == 1 && self.fault == Fault::Crash && self.second_fault.is_none()
    }
}

fn choose<T: Copy>(world: &mut World, choices: &[T]) -> T {
    choices[world.random(0..choices.len() as u64) as usize]
}

struct Scenario<'a> {
    world: &'a mut World,
    plan: Plan,
    connections: Connections,
    victims: [Rc<Victim>; 2],
    leader: String,
    /// A time at most one step before that leader's election.
    elected_at: Duration,
    last_handshake_at: Duration,
}

impl<'a> Scenario<'a> {
    /// Starts all machines, and lets time pass until each holder has its lock.
    fn start(world: &'a mut World, plan: Plan) -> Self {
        world.coarse_timers();
        world.replicas((1..=plan.servers).map(|number| format!("server-{number}")), async move |process| {
            let builder = process.replica().transport(handshakes::transport(process, plan.capacity));
            // The simulator's default would take a snapshot of the whole crowd after every few entries.
            let replica = builder.snapshot_log_bytes(1 << 20).bootstrap(process.servers()).await?;
            tokio::select! {
                error = replica.failed() => panic!("the server has stopped: {error}"),
                result = handshakes::serve(process, plan.capacity) => Ok(result?),
            }
        });
        let victims = ["early-victim", "late-victim"].map(|machine| Victim::start(world, machine));
        world.run_until(LIMIT, || victims.iter().all(|victim| victim.holds_lock()));
        let connections = clients::start_crowd(world, plan, victims.clone());
        let leader = world.leader();
        let mut scenario = Scenario {
            world,
            plan,
            connections,
            victims,
            leader,
            elected_at: now(),
            last_handshake_at: now(),
        };
        scenario.wait_for("the crowd to gather", Self::has_returned);
        scenario
    }

    fn step(&mut self) {
        let plan = self.plan;
        let before = HANDSHAKES.load(Relaxed);
        self.world.run_for(STEP);
        let leader = self.world.leader();
        if leader != self.leader {
            self.leader = leader;
            self.elected_at = now() - STEP;
        }
        let handshakes = HANDSHAKES.load(Relaxed);
        if handshakes > before {
            self.last_handshake_at = now();
        }
        let failovers = 1 + u32::from(plan.second_fault.is_some());
        assert!(
            handshakes <= HANDSHAKES_PER_CLIENT * plan.clients * failovers,
            "a storm of {handshakes} handshakes"
        );
        if plan.has_steady_queue() {
            assert!(ABANDONED.load(Relaxed) == 0, "a client has given up its place at a busy server");
        }
    }

    fn wait_for(&mut self, goal: &str, is_reached: impl Fn(&Self) -> bool) {
        let end = now() + LIMIT;
        while !is_reached(self) {
            assert!(now() < end, "the test has waited {LIMIT:?} for {goal}");
            self.step();
        }
    }

    fn pass_up_to(&mut self, longest: Duration) {
        let end = now() + longest * self.world.random(0..100) as u32 / 100;
        self.wait_for("time to pass", |_| now() >= end);
    }

    fn fail_over(&mut self, fault: Fault) {
        let old = self.leader.clone();
        if fault == Fault::ChangeLeader {
            self.leader = self.world.change_leader();
            self.elected_at = now();
        } else {
            self.world.inject(&old, fault, FOREVER);
            self.wait_for("an election", |scenario| scenario.leader != old);
        }
    }

    fn has_returned(&self) -> bool {
        self.connections.iter().all(|since| since.get().is_some_and(|since| since >= self.elected_at))
    }

    /// Returns the time from the election to the last return so far.
    fn return_time(&self) -> Duration {
        let last = self.connections.iter().filter_map(Cell::get).max();
        last.unwrap_or_default().saturating_sub(self.elected_at)
    }

    /// Returns when the lock of a dead client must be free: one session timeout after the last election, plus the
    /// time to the last return, but at most 500 ms for each returned session.
    fn expiry_deadline(&self) -> Duration {
        // Each victim has a waiter, which returns too.
        let sessions = self.plan.clients + self.victims.len() as u32;
        self.elected_at + SESSION_TIMEOUT + self.return_time().min(RETURN_CREDIT * sessions) + SLACK
    }

    fn expect_free_locks(&mut self) {
        for victim in self.victims.clone() {
            self.wait_for("the crowd to return", |scenario| {
                let is_decided = victim.freed_at.get().is_some() || now() > scenario.expiry_deadline();
                scenario.has_returned() && is_decided
            });
            let deadline = self.expiry_deadline();
            let is_in_time = victim.freed_at.get().is_some_and(|freed_at| freed_at <= deadline);
            assert!(is_in_time, "a dead client keeps its lock beyond {deadline:?}: {}", victim.machine);
        }
    }
}

fn crowd_size() -> u32 {
    let Ok(text) = std::env::var("CROWD_CLIENTS") else { return 50 };
    let clients = text.parse::<u32>().ok().filter(|clients| *clients >= 50);
    clients.unwrap_or_else(|| panic!("CROWD_CLIENTS is {text:?}: write a number of at least 50"))
}

#[test]
fn s7_a_slow_crowd_keeps_its_sessions_and_dead_clients_lose_their_locks() {
    let clients = crowd_size();
    let simulation = Simulation::seeds(0..test_sizes::pick(1, 40))
        .must_reach([OUTLASTS_TIMEOUT])
        .must_reach(test_sizes::rare([OUTLASTS_TWO_TIMEOUTS, "a listener refuses a dial"]));
    let summary = simulation.check(|world| {
        let plan = Plan::draw(world, clients);
        let mut scenario = Scenario::start(world, plan);
        let [early, late] = scenario.victims.clone();
        // The old leader may expire this session, or be about to.
        early.kill(scenario.world);
        scenario.pass_up_to(SESSION_TIMEOUT);

        tracing::info!("{plan:?}");
        IS_SLOW.store(true, Relaxed);
        late.kill(scenario.world);
        scenario.fail_over(plan.fault);
        if let Some(fault) = plan.second_fault {
            scenario.pass_up_to(plan.capacity.service_time * clients);
            scenario.fail_over(fault);
        }

        scenario.expect_free_locks();
        scenario.wait_for("the handshakes to stop", |scenario| {
            scenario.has_returned() && now() >= scenario.last_handshake_at + SESSION_TIMEOUT
        });
        for (timeouts, situation) in [(1, OUTLASTS_TIMEOUT), (2, OUTLASTS_TWO_TIMEOUTS)] {
            if scenario.return_time() > SESSION_TIMEOUT * timeouts {
                mark(situation);
            }
        }
        mark(&format!("handshakes per client: up to {}", HANDSHAKES.load(Relaxed).div_ceil(clients)));
    });
    println!("{summary}");
}
