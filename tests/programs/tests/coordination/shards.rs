//! Tests shards whose members join, leave, restart, crash and freeze.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use atomix::shards::{Departure, HandlerResult, MOST_SHARDS, Shard, ShardId};
use atomix::{DistributedMap, Fencing, FencingToken, Transaction};
use atomix_programs::{in_steps, simulate};
use atomix_sim::{Fault, Process, Result, World, mark, now};
use tokio::time::{sleep, timeout};

use crate::coordination::client::earliest_after;

const MACHINES: [&str; 5] = ["m0", "m1", "m2", "m3", "m4"];
const GRACE: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

#[rustfmt::skip]
const MARKS: &[&str] = &[
    "shards: join", "shards: leave", "shards: restart", "shards: death", "shards: short freeze",
    "shards: long freeze", "shards: former token refused",
];

#[test]
fn l20_shards_have_one_owner_and_move_only_as_needed() {
    simulate(MARKS, 4, |world| scenario(world, 13));
}

#[test]
#[ignore = "takes many seconds for each seed"]
fn a_thousand_shards() {
    simulate(MARKS, 4, |world| scenario(world, 1_000));
}

/// The releases, offers and changes of one handover must not overflow any session.
#[test]
#[ignore = "takes many seconds"]
fn the_most_shards_move_without_ending_a_session() {
    simulate(&[], 1, |world| {
        world.cluster(1);
        world.complete("members", 120 * SECOND, async |process| {
            let clients = [process.atomix().await?, process.atomix().await?];
            let first = clients[0].shards::<()>("/shards", MOST_SHARDS).await?;
            let second = clients[1].shards::<()>("/shards", MOST_SHARDS).await?;
            let table = second.table().await?;
            let until_owns = async |member: &str, count: u32| {
                while table.owners().unwrap().iter().filter(|owner| owner.member() == member).count()
                    != count as usize
                {
                    sleep(SECOND / 2).await;
                }
            };
            let handler = async |shard: Shard| {
                shard.stopping().await;
                Ok(())
            };
            let first = tokio::spawn(first.member("a", &()).grace(Duration::ZERO).run(handler));
            until_owns("a", MOST_SHARDS).await;
            let _second = tokio::spawn(second.member("b", &()).run(handler));
            until_owns("b", MOST_SHARDS / 2).await;
            first.abort();
            until_owns("b", MOST_SHARDS).await;
            assert!(clients.iter().all(|client| client.session_end().is_none()));
            Ok(())
        });
    });
}

#[test]
fn a_member_stops_although_the_cluster_is_out_of_reach() {
    simulate(&[], 2, |world| {
        let phase = Rc::new(Cell::new("joining"));
        let shared = phase.clone();
        world.cluster(1);
        world.processes(["member"], async move |process| {
            let atomix = process.atomix().await?;
            let stop = async {
                while shared.get() != "cut off" {
                    sleep(SECOND / 4).await;
                }
                Departure::HandOver
            };
            let handler = async |shard: Shard| {
                shared.set("working");
                shard.stopping().await;
                Ok(())
            };
            atomix.shards("/shards", 2).await?.member("a", &()).run_until(stop, handler).await?;
            shared.set("stopped");
            Ok(())
        });
        world.run_until(30 * SECOND, || phase.get() == "working");
        world.run_for(SECOND);
        world.inject("member", Fault::Isolate, 600 * SECOND);
        phase.set("cut off");
        world.run_until(30 * SECOND, || phase.get() == "stopped");
    });
}

/// The latest grant of a shard.
struct Tenure {
    machine: usize,
    token: FencingToken,
    /// True time until which the owner may rely on the shard. `None` after its handler has ended.
    promised: Option<Duration>,
}

struct Model {
    count: u32,
    /// Whether each machine should be a member.
    wanted: [Cell<bool>; MACHINES.len()],
    tenures: RefCell<BTreeMap<ShardId, Tenure>>,
    /// Number of grants so far.
    grants: Cell<usize>,
}

impl Model {
    /// Records for how long the owner relies on a shard. Fails if the shard has a later owner.
    fn relies(&self, shard: &Shard) {
        let left = shard.valid_for();
        if !left.is_zero() {
            let mut tenures = self.tenures.borrow_mut();
            let tenure = tenures.get_mut(shard.id()).expect("it has begun");
            assert_eq!(tenure.token, shard.fencing_token(), "{shard:?} is valid beside a later grant");
            tenure.promised = Some(earliest_after(left));
        }
    }

    /// Records a grant, and returns the token of the one before.
    fn begin(&self, machine: usize, shard: &Shard) -> Option<FencingToken> {
        self.grants.set(self.grants.get() + 1);
        let tenure = Tenure { machine, token: shard.fencing_token(), promised: Some(Duration::ZERO) };
        let earlier = self.tenures.borrow_mut().insert(shard.id().clone(), tenure)?;
        assert!(earlier.promised <= Some(now()), "{shard:?} is granted while its former owner relies on it");
        assert!(earlier.token.token < shard.fencing_token().token, "{shard:?} follows a greater token");
        Some(earlier.token)
    }

    fn members(&self) -> Vec<usize> {
        (0..MACHINES.len()).filter(|machine| self.wanted[*machine].get()).collect()
    }

    /// Returns the machine of each shard, if these members work on all shards, evenly.
    fn spread_over(&self, members: &[usize]) -> Option<Vec<usize>> {
        let tenures = self.tenures.borrow();
        let working = tenures.values().filter(|tenure| tenure.promised > Some(now()));
        let owners = Vec::from_iter(working.map(|tenure| tenure.machine));
        let counts = members.iter().map(|member| owners.iter().filter(|owner| *owner == member).count());
        let is_complete = counts.clone().sum::<usize>() == self.count as usize;
        let is_even = counts.clone().max()? - counts.min()? <= 1;
        (is_complete && is_even).then_some(owners)
    }
}

/// Ends the reliance of a handler, also when it is dropped or its process ends.
struct Reliance<'a>(&'a Model, &'a Shard);

impl Drop for Reliance<'_> {
    fn drop(&mut self) {
        let mut tenures = self.0.tenures.borrow_mut();
        if let Some(tenure) = tenures.get_mut(self.1.id()).filter(|it| it.token == self.1.fencing_token()) {
            tenure.promised = None;
        }
    }
}

fn scenario(world: &mut World, count: u32) {
    let wanted = std::array::from_fn(|machine| Cell::new(machine < 3));
    let model = Rc::new(Model { count, wanted, tenures: RefCell::default(), grants: Cell::new(0) });
    let recovers = world.random(0..2) == 0;
    let shared = model.clone();
    world.cluster(3);
    world.coarse_timers();
    world.processes(MACHINES, async move |process| program(process, &shared, recovers).await);
    rest(world, &model, &model.members());

    let mut changes = [join, leave, restart, die, freeze_briefly, freeze_long, join];
    for at in 1..changes.len() {
        changes.swap(at, world.random(0..at as u64 + 1) as usize);
    }
    let mut hits = [0; MACHINES.len()];
    for change in test_sizes::cases(changes) {
        let members = model.members();
        let member = members[world.random(0..members.len() as u64) as usize];
        // A third short life in a row would move a shard for a trial (L30).
        hits[member] += 1;
        if hits[member] >= 3 {
            world.run_for(60 * SECOND);
        }
        let before = rest(world, &model, &members);
        change(world, &model, member, &before);
    }

    for _ in 0..test_sizes::count(3) {
        let machine = world.random(1..MACHINES.len() as u64) as usize;
        model.wanted[machine].set(!model.wanted[machine].get());
        model.wanted[0].set(true);
        world.run_with_faults(6 * SECOND);
    }
    rest(world, &model, &model.members());
}

/// Waits until these members work on all shards, and nothing has moved for a second.
fn rest(world: &mut World, model: &Model, members: &[usize]) -> Vec<usize> {
    // Drawn faults can lead to a trial, and a loan follows.
    let deadline = now() + 300 * SECOND;
    loop {
        let before = (model.spread_over(members), model.grants.get());
        world.run_for(SECOND);
        if before == (model.spread_over(members), model.grants.get())
            && let Some(owners) = before.0
        {
            return owners;
        }
        assert!(now() < deadline, "the shards are not spread evenly over {members:?}");
    }
}

fn join(world: &mut World, model: &Model, _: usize, _: &[usize]) {
    let grants = model.grants.get();
    let newcomer = model.wanted.iter().position(|wanted| !wanted.get()).expect("a free machine");
    model.wanted[newcomer].set(true);
    let members = model.members();
    let share = rest(world, model, &members).into_iter().filter(|owner| *owner == newcomer).count();
    assert_eq!(model.grants.get() - grants, share, "only the newcomer's share moves");
    mark("shards: join");
}

fn leave(world: &mut World, model: &Model, member: usize, before: &[usize]) {
    model.wanted[member].set(false);
    only_its_shards_move(world, model, member, before);
    mark("shards: leave");
}

fn only_its_shards_move(world: &mut World, model: &Model, member: usize, before: &[usize]) {
    let grants = model.grants.get();
    let others = Vec::from_iter(model.members().into_iter().filter(|other| *other != member));
    rest(world, model, &others);
    assert_eq!(model.grants.get() - grants, before.iter().filter(|owner| **owner == member).count());
}

fn restart(world: &mut World, model: &Model, member: usize, before: &[usize]) {
    world.inject(MACHINES[member], Fault::Crash, SECOND);
    assert_eq!(rest(world, model, &model.members()), before);
    mark("shards: restart");
}

fn die(world: &mut World, model: &Model, member: usize, before: &[usize]) {
    world.inject(MACHINES[member], Fault::Crash, 2 * GRACE + 5 * SECOND);
    only_its_shards_move(world, model, member, before);
    mark("shards: death");
}

/// The session ends, and the grace period does not.
fn freeze_briefly(world: &mut World, model: &Model, member: usize, before: &[usize]) {
    world.inject(MACHINES[member], Fault::Pause, 8 * SECOND);
    world.run_for(9 * SECOND);
    assert_eq!(rest(world, model, &model.members()), before);
    mark("shards: short freeze");
}

fn freeze_long(world: &mut World, model: &Model, member: usize, before: &[usize]) {
    world.inject(MACHINES[member], Fault::Pause, 2 * GRACE + 5 * SECOND);
    only_its_shards_move(world, model, member, before);
    mark("shards: long freeze");
}

/// Is a member while the scenario wants that.
async fn program(process: Process, model: &Model, recovers: bool) -> Result {
    let machine = MACHINES.iter().position(|name| *name == process.name()).expect("a machine");
    let client = if recovers { process.client() } else { process.client().end_with_session() };
    let atomix = client.connect(process.servers()).await?;
    let shards = atomix.shards::<usize>("/shards", model.count).await?;
    let progress = atomix.map::<String, u64>("/progress").await?;
    let until_wanted = async |is_wanted| {
        while model.wanted[machine].get() != is_wanted {
            sleep(SECOND / 4).await;
        }
        Departure::HandOver
    };
    loop {
        until_wanted(true).await;
        let member = shards.member(MACHINES[machine], &machine).grace(GRACE).stop_timeout(SECOND / 2);
        let handler = async |shard: Shard| {
            let working = work(process, model, machine, &progress, &shard);
            in_steps(process, || !shard.valid_for().is_zero(), working).await
        };
        let ended = member.run_until(until_wanted(false), handler).await;
        assert!(ended.is_ok() || !recovers, "a member that recovers has ended: {ended:?}");
        ended?;
    }
}

/// Works on a shard. Some handlers take longer to stop than they may.
async fn work(
    process: Process,
    model: &Model,
    machine: usize,
    progress: &DistributedMap<String, u64>,
    shard: &Shard,
) -> HandlerResult {
    let former = model.begin(machine, shard);
    let _reliance = Reliance(model, shard);
    let key = shard.id().to_string();
    if let Some(former) = former {
        assert!(write(process, progress, &key, former).await.is_err(), "a former token of {shard:?} passes");
        mark("shards: former token refused");
    }
    write(process, progress, &key, shard.fencing_token()).await?;
    while !shard.is_stopping() {
        model.relies(shard);
        let _ = timeout(SECOND, shard.stopping()).await;
    }
    sleep(Duration::from_millis(process.random(0..700))).await;
    model.relies(shard);
    Ok(())
}

/// Writes with a token: as a fenced command, or in a transaction.
async fn write(
    process: Process,
    progress: &DistributedMap<String, u64>,
    key: &str,
    token: FencingToken,
) -> HandlerResult {
    if process.random(0..2) == 0 {
        progress.fenced(&token).put(key, &token.token.0).await?;
    } else {
        let txn = Transaction::new();
        progress.within(txn.require_held(&token)).put(key, &token.token.0);
        txn.commit().await?;
    }
    Ok(())
}
