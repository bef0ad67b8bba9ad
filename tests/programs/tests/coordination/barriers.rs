//! Checks that barriers and latches never release a waiter early, even under faults.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix::coordination::barrier::Passage;
use atomix::{Atomix, DistributedBarrier, DistributedCountDownLatch, Index, LockError};
use atomix_programs::simulate_known;
use atomix_sim::{Result, mark};
use tokio::time::timeout;
use tracing::info;

use crate::coordination::client::{Client, exercise, expect, within};

#[rustfmt::skip]
const MARKS: &[&str] = &[
    "barrier.wait", "barrier.wait_for", "barrier.inspect", "barrier.broken",
    "latch.count_down", "latch.wait", "latch.wait_for", "latch.count", "latch.inspect",
];
const PARTIES: u32 = 3;
const COUNT: u64 = 8;
/// Time after which a waiter drops its call. It is longer than a session, and lets the last waiters rest.
const PATIENCE: Duration = Duration::from_secs(8);

#[test]
fn barriers_and_latches_release_no_waiter_early() {
    simulate_known(MARKS, 10, &[7], |world| exercise(world, Model::default(), program, audit));
}

#[derive(Default)]
struct Model {
    rounds: RefCell<Rounds>,
    /// Number of the latch in use. The next one follows when it is open.
    latch: Cell<u64>,
    latches: RefCell<BTreeMap<u64, Steps>>,
}

/// The arrivals at the barrier, numbered in the order of their calls.
#[derive(Default)]
struct Rounds {
    arrivals: u64,
    /// Arrivals that may have passed in some round without learning it.
    undecided: BTreeSet<u64>,
    passed: BTreeMap<Index, Round>,
}

struct Round {
    /// Number of arrivals before the first party passed.
    arrivals: u64,
    /// `is_last` of each party that has passed.
    parties: Vec<bool>,
}

impl Rounds {
    fn arrive(&mut self) -> u64 {
        self.arrivals += 1;
        self.undecided.insert(self.arrivals);
        self.arrivals
    }

    fn pass(&mut self, arrival: u64, Passage { round: index, is_last }: Passage) {
        info!(arrival, %index, is_last, "passes");
        self.undecided.remove(&arrival);
        let round =
            self.passed.entry(index).or_insert(Round { arrivals: self.arrivals, parties: Vec::new() });
        round.parties.push(is_last);
        let last = round.parties.iter().filter(|is_last| **is_last).count();
        let others = round.parties.len() - last;
        assert!(last <= 1 && others < PARTIES as usize, "round {index} has the parties {:?}", round.parties);
        for (later, round) in self.passed.range(index..) {
            assert!(arrival <= round.arrivals, "round {later} ended before a party of round {index} arrived");
        }
    }

    /// Checks that each round had all its parties. An undecided arrival stands in for one missing party.
    fn check_parties(&self) {
        let mut undecided = self.undecided.iter();
        for (index, round) in &self.passed {
            for _ in round.parties.len()..PARTIES as usize {
                let has_arrived = undecided.next().is_some_and(|arrival| *arrival <= round.arrivals);
                assert!(has_arrived, "round {index} had too few parties");
            }
        }
    }
}

/// Bounds of the steps by which a latch was counted down.
#[derive(Clone, Copy, Default)]
struct Steps {
    certain: u64,
    possible: u64,
}

impl Model {
    fn steps(&self, latch: u64) -> Steps {
        self.latches.borrow().get(&latch).copied().unwrap_or_default()
    }

    fn change(&self, latch: u64, change: impl FnOnce(&mut Steps)) {
        change(self.latches.borrow_mut().entry(latch).or_default());
    }

    /// Checks what a call has found left of a latch. `certain` steps were done before the call took effect.
    fn check_left(&self, latch: u64, certain: u64, left: u64) {
        let expected = COUNT.saturating_sub(self.steps(latch).possible)..=COUNT.saturating_sub(certain);
        assert!(expected.contains(&left), "latch {latch} has {left} left, not {expected:?}");
        if left == 0 {
            self.change(latch, |steps| steps.certain = steps.certain.max(COUNT));
            self.latch.set(self.latch.get().max(latch + 1));
        }
    }
}

async fn program(client: &Client, model: &Model) -> Result {
    let barrier = client.atomix.barrier("/barrier", PARTIES).await?;
    assert_eq!(barrier.path(), "/barrier");
    let activities = async {
        tokio::join!(
            client.repeat("first party", async || arrive(client, model, &barrier).await),
            client.repeat("second party", async || arrive(client, model, &barrier).await),
            client.repeat("count down", async || count_down(client, model).await),
            client.repeat("await latch", async || await_latch(client, model).await),
        )
    };
    client.run(activities).await
}

async fn audit(atomix: &Atomix, model: &Model) -> Result {
    model.rounds.borrow().check_parties();
    let found = atomix.barrier("/barrier", PARTIES).await?.inspect().await?;
    mark("barrier.inspect");
    expect("barrier", (found.parties, found.waiting), (PARTIES, 0))?;
    // A latch stays open, also when no client has it open.
    for number in [0, model.latch.get()] {
        let certain = model.steps(number).certain;
        let found = open_latch(atomix, number).await?.inspect().await?;
        mark("latch.inspect");
        model.check_left(number, certain, found.left);
        expect("latch", (found.count, found.waiting), (COUNT, 0))?;
    }
    Ok(())
}

async fn arrive(client: &Client, model: &Model, barrier: &DistributedBarrier) -> Result {
    let arrival = model.rounds.borrow_mut().arrive();
    let (name, outcome) = if client.one_in(4) {
        // A limit of zero is an attempt, which waits for the answer of the cluster.
        let limit = client.millis(1..800);
        ("barrier.wait_for", within("barrier.wait_for", limit, barrier.wait_for(limit)).await)
    } else {
        let limit = if client.one_in(20) { client.millis(0..50) } else { PATIENCE };
        ("barrier.wait", timeout(limit, barrier.wait()).await?.map(Some))
    };
    if let Err(error) = &outcome
        && error.is_not_done()
    {
        model.rounds.borrow_mut().undecided.remove(&arrival);
        if *error == LockError::Broken {
            mark("barrier.broken");
        }
    }
    model.rounds.borrow_mut().pass(arrival, outcome?.ok_or("the time is up")?);
    mark(name);
    Ok(())
}

async fn open_latch(atomix: &Atomix, number: u64) -> Result<DistributedCountDownLatch> {
    let path = format!("/latches/{number}");
    let latch = atomix.latch(&path, COUNT).await?;
    assert_eq!(latch.path(), path);
    Ok(latch)
}

async fn count_down(client: &Client, model: &Model) -> Result {
    let number = model.latch.get();
    let by = client.random(1..3);
    let latch = open_latch(&client.atomix, number).await?;
    let certain = model.steps(number).certain;
    model.change(number, |steps| steps.possible += by);
    let outcome = latch.count_down(by).await;
    if outcome.as_ref().is_err_and(LockError::is_not_done) {
        model.change(number, |steps| steps.possible -= by);
    }
    let left = outcome?;
    mark("latch.count_down");
    model.change(number, |steps| steps.certain += by);
    model.check_left(number, certain + by, left);
    let certain = model.steps(number).certain;
    model.check_left(number, certain, latch.count().await?);
    mark("latch.count");
    Ok(())
}

async fn await_latch(client: &Client, model: &Model) -> Result {
    let number = model.latch.get();
    let latch = open_latch(&client.atomix, number).await?;
    if client.one_in(2) {
        let limit = client.millis(1..1_000);
        if !within("latch.wait_for", limit, latch.wait_for(limit)).await? {
            return Ok(());
        }
        mark("latch.wait_for");
    } else {
        timeout(PATIENCE, latch.wait()).await??;
        mark("latch.wait");
    }
    model.check_left(number, 0, 0);
    Ok(())
}
