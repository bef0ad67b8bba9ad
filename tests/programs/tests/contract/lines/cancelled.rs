//! Checks that a canceled call leaves nothing behind: no grant, request, subscription or state on the server,
//! and no task or memory on the client.

use tokio::runtime::Handle;

use crate::contract::frame::{Stage, Trial, Verdict, run_costly_line};

/// Sweeps of the first round. A leak must show in each round, and each has twice the sweeps of the one
/// before.
const FIRST_SWEEPS: u64 = 2;
const ROUNDS: u32 = 5;
/// These calls ask the server to keep an outcome for ten minutes, which is longer than a round. The tests of
/// the queue check that outcomes expire.
const KEEPS_STATE: [&str; 7] = [
    "DistributedTaskQueue::submit_tracked",
    "DistributedTaskQueue::submit_and_wait",
    "DistributedTaskQueue::submit_and_wait (waiting)",
    "DistributedTaskQueue::submit_and_wait_with",
    "DistributedTaskQueue::result",
    "TaskFollower::next",
    "Attempt::progress",
];

#[test]
fn cancelled_at_each_await_point() {
    run_costly_line("cancelled", 1, async |stage| {
        let check = async |trial: &mut Trial| {
            let steps = leaves_no_claim(trial).await?;
            leaks_nothing(stage, trial, steps).await?;
            trial.works("a later call").await
        };
        stage.each_row(check).await;
    });
}

/// Cancels the call once at each step. Returns the number of its steps.
async fn leaves_no_claim(trial: &Trial) -> Verdict<usize> {
    let mut steps = 0;
    loop {
        let has_ended = cancel(trial, steps + 1).await?;
        trial.expect_no_claims(&format!("after a cancel at step {}", steps + 1)).await?;
        if has_ended {
            return Ok(steps);
        }
        steps += 1;
    }
}

/// Drops the row's call after some steps. Returns whether it has ended before.
async fn cancel(trial: &Trial, steps: usize) -> Verdict<bool> {
    trial.reset().await?;
    match trial.call().advance(steps).await {
        Some(outcome) => trial.expect_usual(outcome, "the call after cancelled ones").map(|()| true),
        None => Ok(false),
    }
}

/// Buffers grow to their size and then stay, whereas a leak grows with the calls. So one round without growth
/// acquits a gauge.
async fn leaks_nothing(stage: &Stage, trial: &Trial, steps: usize) -> Verdict {
    // The name of each gauge, and its least growth in one sweep that counts.
    let gauges = [("bytes of the client's heap", 8), ("tasks", 1), ("bytes of the server's state", 2)];
    let mut leaks = [true, true, !KEEPS_STATE.iter().any(|name| trial.row.name() == *name)];
    let mut growth = [0; 3];
    let mut sweeps = 0;
    for round in 0..ROUNDS {
        sweeps = FIRST_SWEEPS << round;
        growth = growth_in(stage, trial, steps, sweeps).await?;
        for (gauge, (_, least)) in gauges.iter().enumerate() {
            leaks[gauge] &= growth[gauge] >= least * sweeps;
        }
        if !leaks.contains(&true) {
            return Ok(());
        }
    }
    let gauge = leaks.iter().position(|leaks| *leaks).unwrap_or_default();
    Err(format!("{sweeps} cancels at each step leave {} {}", growth[gauge], gauges[gauge].0))
}

/// Cancels the call at each of its steps, in each sweep. Returns the growth of the gauges.
async fn growth_in(stage: &Stage, trial: &Trial, steps: usize, sweeps: u64) -> Verdict<[u64; 3]> {
    let before = measure_at_rest(stage, trial).await?;
    for _ in 0..sweeps {
        // A call without an await point runs to its end.
        for steps in 1..=steps.max(1) {
            cancel(trial, steps).await?;
        }
    }
    let after = measure_at_rest(stage, trial).await?;
    Ok(std::array::from_fn(|gauge| after[gauge].saturating_sub(before[gauge])))
}

/// Reads the gauges once all work that is still in progress has finished.
async fn measure_at_rest(stage: &Stage, trial: &Trial) -> Verdict<[u64; 3]> {
    come_to_rest(trial).await?;
    let server = stage.server_bytes(&trial.input.atomix).await;
    trial.settle().await;
    Ok([stage.process.heap_bytes() as u64, Handle::current().metrics().num_alive_tasks() as u64, server])
}

async fn come_to_rest(trial: &Trial) -> Verdict {
    trial.settle().await;
    trial.reset().await?;
    // The server keeps replies until a later command acknowledges them.
    trial
        .input
        .atomix
        .delete("/nothing")
        .await
        .map(drop)
        .map_err(|error| format!("a later command fails: {error}"))
}
