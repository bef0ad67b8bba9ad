//! Checks that an instance in a crash loop costs the service at most one member's share of the shards.
//!
//! The limit applies once the grace periods of the instance's first names have expired, no matter which
//! member names and application versions it restarts with. A handoff that is lost during an election may
//! temporarily cost another share (see `Service::excuse_lost_handoffs`).
//!
//! The tests also check that this protection does no harm. A healthy new member must still get its share, and
//! no member may be held back during a normal start, scale-out or deployment.

use std::cell::Cell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use atomix::shards::{Departure, Shard};
use atomix_sim::{Fault, Process, Result, Simulation, World, now};
use atomix_storage::MemoryStorage;
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::Level;

use super::rules::Rules;
use super::situation::Dice;
use super::{MS, SECOND};

/// The cost of a run grows with its ticks, so a slow service gets a long tick.
const TICKS_MS: [u32; 4] = [25, 100, 400, 1_600];
const DEPLOYMENT_PAUSE: Duration = Duration::from_secs(120);
/// How long a stopping member waits for the cluster before it exits anyway.
const LEAVE_LIMIT: Duration = Duration::from_secs(6);
const FOR_GOOD: Duration = Duration::from_secs(1 << 20);
const FAILING: &str = "failing";
const TOO_COSTLY: &str = "the failing instance costs more than one share";

#[derive(Clone, Copy, Debug)]
struct Plan {
    tick: Duration,
    shards: usize,
    sound: usize,
    has_faults: bool,
    grace: Duration,
    /// Time that a handler needs to stop.
    handler: Duration,
    /// Session timeouts of the first members, of later ones, and of the failing instance.
    timeouts: [Duration; 3],
    life: Duration,
    restart: Duration,
    /// How the failing instance ends, and the old ones of a deployment. `None` is a kill.
    departure: Option<Departure>,
    starts_per_name: u32,
    /// The failing instance takes the releases from 1 on in turn. With zero, all members have release 0.
    releases: u32,
}

impl Plan {
    fn draw(dice: &mut Dice, tick: Duration) -> Self {
        let has_faults = dice.below(3) == 0;
        let sound = 1 + dice.below(4) as usize;
        loop {
            let plan = Plan {
                tick,
                shards: 2 * (sound + 1) + dice.below(12) as usize,
                sound,
                has_faults,
                grace: dice.time(100 * MS) * dice.pick([0, 1, 1, 1, 1]),
                handler: dice.time(4 * MS),
                timeouts: [(); 3].map(|()| dice.time(250 * MS)),
                life: dice.time(100 * MS),
                restart: dice.time(100 * MS),
                departure: dice.pick([None, None, None, Some(Departure::Restart), Some(Departure::HandOver)]),
                starts_per_name: dice.pick([1, 1, 1, 2, u32::MAX]),
                releases: dice.pick([0, 0, 1, u32::MAX]),
            };
            let min_timeout = if has_faults { plan.recovery() } else { 10 * tick };
            let keeps_sessions = plan.timeouts.iter().all(|timeout| *timeout >= min_timeout);
            let length = plan.timeouts[0].max(plan.first_names() + plan.wait());
            let is_cheap = length < 800 * tick && length < 40 * plan.period() && plan.hold() < 1_600 * tick;
            if keeps_sessions && is_cheap {
                return plan;
            }
        }
    }

    /// Returns the time for the messages and the late timers of a start or a move.
    fn slack(&self) -> Duration {
        400 * MS + 4 * self.tick
    }

    /// Returns the time in which clients get over the loss of a leader.
    fn recovery(&self) -> Duration {
        2 * SECOND + 40 * self.tick
    }

    /// Returns the time for which several releases hold the balance back.
    fn hold(&self) -> Duration {
        if self.releases == 0 { Duration::ZERO } else { DEPLOYMENT_PAUSE }
    }

    /// Returns the number of shards that the failing instance may have.
    fn share(&self) -> usize {
        self.shards.div_ceil(self.sound + 1)
    }

    /// Returns the number of shards that a healthy newcomer must get. Nobody gains more than two shares
    /// (L32), and the dead names of the failing instance count as running until their sessions expire.
    fn share_of_newcomer(&self) -> usize {
        let session = self.timeouts[2] * 4 / 3 + self.slack();
        let names = 2 + session.div_duration_f64(self.period()) as usize;
        (self.shards / (self.sound + 2)).min(2 * self.shards.div_ceil(self.sound + 1 + names))
    }

    fn period(&self) -> Duration {
        self.life + self.restart
    }

    /// Returns the time until the grace periods of the first two names have ended, and the sessions of the names
    /// that have joined before the cluster knew of their ends.
    fn first_names(&self) -> Duration {
        let timeout = self.timeouts[2];
        let processes = (self.period() + self.handler + self.slack()) * 2 * self.starts_per_name.min(2);
        processes + timeout + self.grace.max(timeout) + self.slack()
    }

    fn wait(&self) -> Duration {
        2 * self.timeouts[1].max(self.timeouts[2])
    }

    /// Returns how long a process that was killed can keep its shards.
    fn vacancy(&self, timeout: Duration) -> Duration {
        // Timers are up to a tick late in each heartbeat of three ticks. The leader takes that for stalls,
        // which don't count as the silence of a session.
        timeout * 4 / 3 + self.grace
    }
}

#[derive(Default)]
struct Instance {
    /// Each running handler has a clone.
    handlers: Rc<()>,
    stop: Notify,
    /// Whether its process waits to be killed.
    has_ended: Cell<bool>,
    /// The time when its latest process began to stop.
    stopped_at: Cell<Duration>,
}

impl Instance {
    fn shards(&self) -> usize {
        Rc::strong_count(&self.handlers) - 1
    }

    /// Returns whether a process that just exited gave up on telling the cluster, because of an outage that
    /// lasts until `recovered`. The servers see such an exit as a crash.
    fn gave_up(&self, recovered: Duration) -> bool {
        (self.stopped_at.get() + LEAVE_LIMIT..recovered).contains(&now())
    }

    async fn serve(&self, process: &Process, plan: Plan, release: u32, timeout: Duration) -> Result {
        let atomix =
            process.client().end_with_session().session_timeout(timeout).connect(process.servers()).await?;
        let shards = atomix.shards::<()>("/orders", plan.shards as u32).await?;
        let name = format!("{}-{}", process.name(), process.restarts() / plan.starts_per_name);
        let stop = async {
            if process.name() == FAILING {
                sleep(plan.life).await;
            } else {
                self.stop.notified().await;
            }
            self.stopped_at.set(now());
            match plan.departure {
                Some(departure) => departure,
                None => self.end().await,
            }
        };
        let handler = async |shard: Shard| {
            let _running = self.handlers.clone();
            shard.stopping().await;
            sleep(plan.handler).await;
            Ok(())
        };
        shards
            .member(&name, &())
            .grace(plan.grace)
            .release(release.to_string())
            .run_until(stop, handler)
            .await?;
        self.end().await
    }

    async fn end<T>(&self) -> T {
        self.has_ended.set(true);
        pending().await
    }
}

struct Service<'a> {
    world: &'a mut World,
    plan: Plan,
    sound: Vec<Rc<Instance>>,
    failing: Rc<Instance>,
    /// Number of shards on which sound members must work.
    min_served: usize,
    /// Time at which fewer are a violation. A shard that moves has no owner for a moment.
    due: Duration,
    /// The time when the cluster and its clients will have recovered from the latest fault.
    recovered: Duration,
    /// The number of recent handoffs that were lost in an outage. Each may cost another share.
    lost_handoffs: usize,
    /// The time when those handoffs must no longer have any effect.
    excused_until: Duration,
    /// Whether a healthy instance exited during an outage, without the cluster learning of it.
    has_lost_departure: bool,
}

fn served(instances: &[Rc<Instance>]) -> usize {
    instances.iter().map(|instance| instance.shards()).sum()
}

impl<'a> Service<'a> {
    fn start(world: &'a mut World, rules: Rules, plan: Plan) -> Self {
        world.coarse_timers();
        world.cluster_with(if plan.has_faults { 3 } else { 1 }, move |replica| {
            let replica = replica.heartbeat(3 * plan.tick).election_timeout(9 * plan.tick, 18 * plan.tick);
            let replica = if plan.has_faults {
                replica.snapshot_log_bytes(4 << 10)
            } else {
                replica.storage(Box::new(MemoryStorage::new())).snapshot_log_bytes(64 << 20)
            };
            replica.registry(|registry| rules.restrict(registry))
        });
        world.leader();
        world.run_for(SECOND + 4 * plan.tick);
        let mut service = Service {
            world,
            plan,
            sound: Vec::new(),
            failing: Rc::default(),
            min_served: 0,
            due: now(),
            recovered: Duration::ZERO,
            lost_handoffs: 0,
            excused_until: Duration::ZERO,
            has_lost_departure: false,
        };
        (0..plan.sound).for_each(|_| service.add(0, plan.timeouts[0]));
        service.expect_even("the start", 0, plan.handler);
        service
    }

    fn add(&mut self, release: u32, timeout: Duration) {
        let plan = self.plan;
        let instance = Rc::new(Instance::default());
        let name = format!("sound-{}", self.sound.len());
        self.sound.push(instance.clone());
        self.world
            .processes([name], async move |process| instance.serve(&process, plan, release, timeout).await);
    }

    /// Supervises the processes and checks the promise, until the time is over or the goal is reached.
    fn run(&mut self, time: Duration, goal: impl Fn(&[Rc<Instance>]) -> bool) -> bool {
        let end = now() + time;
        while now() < end && !goal(&self.sound) {
            self.world.run_for(self.plan.tick);
            if self.failing.has_ended.take() {
                self.world.inject(FAILING, Fault::Crash, self.plan.restart);
                if self.failing.gave_up(self.recovered) && self.plan.departure == Some(Departure::HandOver) {
                    self.lost_handoffs += 1;
                    self.excuse_lost_handoffs();
                }
            }
            if now() >= self.excused_until {
                self.lost_handoffs = 0;
            }
            for (number, instance) in self.sound.iter().enumerate().filter(|(_, it)| it.has_ended.take()) {
                self.has_lost_departure |= instance.gave_up(self.recovered);
                self.world.inject(&format!("sound-{number}"), Fault::Crash, FOR_GOOD);
            }
            let served = served(&self.sound);
            if served + self.lost_handoffs * self.plan.share() >= self.min_served {
                self.due = self.due.max(now() + self.plan.slack());
            }
            assert!(now() < self.due, "{TOO_COSTLY}: {served} are served in {:?}", self.plan);
        }
        goal(&self.sound)
    }

    /// Sets the time until which the lost handoffs may cost extra shares.
    ///
    /// A process that can't reach a leader exits without its handoff, which the servers see as a crash.
    /// Handoffs don't start a crash loop, so the instance's next name gets a share while the dead name still
    /// has one. If the instance's release differs from that of the healthy members, the next name then
    /// inherits the dead name's shards, and keeps them until it exits too. L32 allows this, because it
    /// doesn't limit the names that joined before a crash loop was detected.
    fn excuse_lost_handoffs(&mut self) {
        let plan = self.plan;
        self.excused_until = self.recovered + plan.vacancy(plan.timeouts[2]) + plan.life + plan.handler;
    }

    fn pass(&mut self, time: Duration) {
        self.run(time, |_| false);
    }

    /// Expects a goal within this time and that of one move.
    fn expect(&mut self, what: &str, time: Duration, goal: impl Fn(&[Rc<Instance>]) -> bool) {
        let is_reached = self.run(time + self.plan.handler + self.plan.slack(), goal);
        let counts = Vec::from_iter(self.sound.iter().map(|instance| instance.shards()));
        assert!(is_reached, "{what} takes too long: {counts:?} in {:?}", self.plan);
    }

    /// Expects the members from `first` on to share all shards.
    fn expect_even(&mut self, what: &str, first: usize, time: Duration) {
        let all = self.plan.shards;
        self.expect(what, time, |sound| {
            let members = &sound[first..];
            served(members) == all && members.iter().all(|member| member.shards() >= all / members.len())
        });
    }

    /// Replaces the leader. After a crash, it starts from its snapshot.
    fn upset(&mut self, dice: &mut Dice) {
        if self.plan.has_faults {
            let leader = self.world.leader();
            self.world.inject(
                &leader,
                dice.pick([Fault::ChangeLeader, Fault::Crash, Fault::PowerCut]),
                SECOND,
            );
            self.recovered = now() + self.plan.recovery();
            self.due = self.recovered;
            if self.lost_handoffs > 0 {
                // The new leader resets the timeout of the dead process's session.
                self.excuse_lost_handoffs();
            }
            self.pass(self.plan.recovery());
        }
    }

    fn crash_loop(&mut self, dice: &mut Dice) {
        let plan = self.plan;
        let [_, later_timeout, timeout] = plan.timeouts;
        let failing = self.failing.clone();
        self.world.processes([FAILING], async move |process| {
            let release = process.restarts().checked_rem(plan.releases).map_or(0, |release| release + 1);
            failing.serve(&process, plan, release, timeout).await
        });
        self.pass(plan.first_names());
        self.min_served = plan.shards - plan.share();
        for _ in 0..3 {
            self.upset(dice);
            self.pass((plan.period() + timeout) / 2);
        }

        let release = dice.below(2).min(plan.releases);
        self.add(release, later_timeout);
        // Some of its shards may have to come from a dead process.
        self.expect("the share of a newcomer", plan.wait() + plan.hold() + timeout, |sound| {
            sound[plan.sound].shards() >= plan.share_of_newcomer()
        });
    }

    fn deployment(&mut self, dice: &mut Dice) {
        let plan = self.plan;
        let [timeout, later_timeout, _] = plan.timeouts;
        self.add(0, timeout);
        self.expect_even("the scale-out", 0, Duration::ZERO);
        // Servers date a kill by the last keep-alive. Only a later one shows that the members have run side by side.
        self.pass(timeout / 3 + plan.life);
        let old = Vec::from_iter(self.sound.iter().cloned());
        // A rolling deployment, or a blue-green one.
        for batch in old.chunks(dice.pick([1, old.len()])) {
            self.upset(dice);
            batch.iter().for_each(|_| self.add(plan.releases.min(1), later_timeout));
            self.pass(plan.restart);
            batch.iter().for_each(|instance| instance.stop.notify_one());
        }
        let vacancy = match plan.departure.filter(|_| !self.has_lost_departure) {
            None => plan.vacancy(timeout),
            Some(Departure::Restart) => plan.grace,
            Some(_) => Duration::ZERO,
        };
        self.expect_even("the deployment", old.len(), vacancy + plan.handler);
        self.add(plan.releases.min(1), later_timeout);
        self.expect_even("the scale-out after a deployment", old.len(), plan.handler);
    }
}

#[test]
fn l32_a_failing_instance_costs_one_share_and_sound_ones_get_theirs() {
    let seeds = test_sizes::seeds(0..40);
    let is_replay = seeds.end - seeds.start == 1;
    let mut runs = Vec::new();
    for (first, _) in seeds.clone().zip(TICKS_MS) {
        let tick = TICKS_MS[first as usize % TICKS_MS.len()] * MS;
        let simulation = Simulation::seeds((first..seeds.end).step_by(TICKS_MS.len())).tick(tick);
        runs.extend(simulation.level(if is_replay { Level::INFO } else { Level::ERROR }).run(|world| {
            let is_deployment = world.seed() % 3 == 1;
            let dice = &mut Dice(world.seed());
            let mut service = Service::start(world, Rules::chosen(), Plan::draw(dice, tick));
            if is_deployment { service.deployment(dice) } else { service.crash_loop(dice) }
        }));
    }
    if is_replay {
        runs[0].timeline.iter().for_each(|line| println!("{line}"));
    }
    let failed = runs.iter().filter_map(|run| Some((test_sizes::replay(run.seed), run.failure.as_ref()?)));
    let failed = Vec::from_iter(failed.map(|(replay, failure)| format!("{replay}: {failure:?}")));
    assert!(failed.is_empty(), "{} of {} seeds fail:\n{}", failed.len(), runs.len(), failed.join("\n"));
}

#[test]
fn the_rules_of_0_1_4_fail_with_a_crash_loop_under_new_names() {
    let plan = Plan {
        tick: 100 * MS,
        shards: 12,
        sound: 2,
        has_faults: false,
        grace: 10 * SECOND,
        handler: MS,
        timeouts: [5 * SECOND; 3],
        life: 500 * MS,
        restart: 2 * SECOND,
        departure: None,
        starts_per_name: 1,
        releases: 0,
    };
    let runs = Simulation::seeds(0..2).tick(plan.tick).run(|world| {
        let rules = [Rules::V0_1_4, Rules::Present][world.seed() as usize];
        Service::start(world, rules, plan).crash_loop(&mut Dice(0));
    });
    assert!(format!("{:?}", runs[0].failure).contains(TOO_COSTLY), "{:?}", runs[0].failure);
    assert_eq!(runs[1].failure, None);
}
