//! Tests that a leader postpones session expiry while it is overloaded, and only then.
//!
//! In one test, a large number of lock holders (a *crowd*) reconnect after a failover, and their handshakes
//! take up to three session timeouts in total. In the other, idle holders with very different timeouts
//! reconnect one at a time.
//!
//! The clients, the servers and their drivers are real, as is the path by which a transport tells the session
//! that a server is busy. TLS is replaced by the model in [`handshakes`]. The tests check that:
//!
//! - No live client loses its session, although its guard may lapse while it waits.
//! - A dead client's lock is released after its guard's validity period, and no later than
//!   [`Scenario::expiry_deadline`].
//! - The overload is temporary: the number of handshakes is bounded, and they eventually stop.
//!
//! The `CROWD_CLIENTS` environment variable sets the number of live holders. To replay a seed, you must use
//! the same value.

mod clients;
mod handshakes;
mod spares;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use atomix_sim::{Fault, Simulation, World, mark, now};

use self::clients::{Connections, Victim};
use self::handshakes::{ABANDONED, BUSY_TIMES, Capacity, HANDSHAKES, IS_SLOW, LATER_CHECK};

const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
const MS: Duration = Duration::from_millis(1);
/// Time to commit an expiry and to tell the next holder. It also covers the simulator's late timers, which the
/// leader takes for stalls and does not count as silence.
const SLACK: Duration = Duration::from_secs(1);
/// Maximum mean time of a handshake. It is well below the 2 s for which a client waits for one.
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
const RETURNS_GO_ON: &str = "the locks are free while idle clients still return";

#[derive(Clone, Copy, Debug)]
struct Plan {
    servers: u64,
    clients: u32,
    /// Range of their session timeouts.
    timeouts: (Duration, Duration),
    /// Session timeouts of the two holders that die.
    victim_timeouts: [Duration; 2],
    /// Number of transports that the clients share. Each stands for a process.
    transports: u32,
    capacity: Capacity,
    fault: Fault,
    /// Hits the next leader while the crowd returns.
    second_fault: Option<Fault>,
    /// Whether the clients overload the servers. Otherwise they may ask for the leader many times during an election.
    is_crowd: bool,
    /// Whether the clients keep spare connections. They give up a dial if a leader announces itself first.
    has_spares: bool,
}

impl Plan {
    fn draw(world: &mut World, clients: u32) -> Plan {
        let slowest = (SESSION_TIMEOUT * 5 / 2 / clients).min(MAX_SERVICE_TIME);
        let plain = Plan {
            servers: 3,
            clients,
            timeouts: (SESSION_TIMEOUT, SESSION_TIMEOUT),
            victim_timeouts: [SESSION_TIMEOUT; 2],
            transports: 1,
            capacity: Capacity { service_time: slowest },
            fault: Fault::Crash,
            second_fault: None,
            is_crowd: true,
            has_spares: clients >= spares::MIN_CLIENTS,
        };
        // These seeds have the plainest long return, so that even a short range of seeds has one.
        if world.seed().is_multiple_of(20) {
            return plain;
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
        Plan { servers, transports, capacity: Capacity { service_time }, fault, second_fault, ..plain }
    }

    /// Draws holders that notice a silent leader at very different times, each with its next keep-alive.
    fn draw_idle(world: &mut World) -> Plan {
        let plain = Plan {
            servers: 3,
            clients: 20,
            timeouts: (10_000 * MS, 30_000 * MS),
            victim_timeouts: [3_000 * MS; 2],
            transports: 20,
            capacity: Capacity { service_time: MS },
            fault: Fault::Pause,
            second_fault: None,
            is_crowd: false,
            has_spares: false,
        };
        if world.seed().is_multiple_of(20) {
            return plain;
        }
        let mut draw = |range| spread(range, world.random(0..1_001));
        Plan {
            timeouts: (3_000 * MS, draw((30_000 * MS, 3_000_000 * MS))),
            victim_timeouts: [(); 2].map(|()| draw((1_000 * MS, 20_000 * MS))),
            capacity: Capacity { service_time: draw((MS / 10, 100 * MS)) },
            fault: choose(
                world,
                &[Fault::Pause, Fault::Pause, Fault::PowerCut, Fault::Crash, Fault::ChangeLeader],
            ),
            ..plain
        }
    }

    /// Returns whether all dials wait in one queue that keeps moving. No client has a reason to leave it.
    fn has_steady_queue(&self) -> bool {
        self.transports == 1 && self.fault == Fault::Crash && self.second_fault.is_none() && !self.has_spares
    }
}

/// Returns the time at a position from 0 to 1,000 within a range, on a logarithmic scale.
fn spread((shortest, longest): (Duration, Duration), position: u64) -> Duration {
    shortest.mul_f64(longest.div_duration_f64(shortest).powf(position as f64 / 1_000.0))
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
            let transport = handshakes::transport(process, plan.capacity);
            let builder = process.replica().transport(transport.clone());
            // The simulator's default would take a snapshot of the whole crowd after every few entries.
            let replica = builder.snapshot_log_bytes(1 << 20).bootstrap(process.servers()).await?;
            tokio::select! {
                error = replica.failed() => panic!("the server has stopped: {error}"),
                result = handshakes::serve(&transport) => Ok(result?),
            }
        });
        let [early, late] = plan.victim_timeouts;
        let victims =
            [Victim::start(world, "early-victim", early), Victim::start(world, "late-victim", late)];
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
            !plan.is_crowd || handshakes <= HANDSHAKES_PER_CLIENT * plan.clients * failovers,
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

    /// Returns when the lock of a dead client must be free: its timeout after the last election, plus twice the
    /// time for which the leader was busy with handshakes, but at most the time to the last return.
    fn expiry_deadline(&self, victim: &Victim) -> Duration {
        let busy_time = BUSY_TIMES.lock().get(&self.leader).copied().unwrap_or_default();
        self.elected_at + victim.timeout + self.return_time().min(2 * busy_time) + SLACK
    }

    fn expect_free_locks(&mut self) {
        for victim in self.victims.clone() {
            self.wait_for("the lock of a dead client", |_| victim.freed_at.get().is_some());
            let deadline = self.expiry_deadline(&victim);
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

#[test]
fn s7_idle_clients_that_return_one_by_one_keep_no_dead_client_alive() {
    let simulation = Simulation::seeds(0..test_sizes::pick(1, 20)).must_reach([RETURNS_GO_ON]);
    let summary = simulation.check(|world| {
        let plan = Plan::draw_idle(world);
        tracing::info!("{plan:?}");
        let mut scenario = Scenario::start(world, plan);
        IS_SLOW.store(true, Relaxed);
        for victim in scenario.victims.clone() {
            victim.kill(scenario.world);
        }
        scenario.fail_over(plan.fault);
        scenario.expect_free_locks();
        if !scenario.has_returned() && scenario.return_time() > SLACK {
            mark(RETURNS_GO_ON);
        }
    });
    println!("{summary}");
}
