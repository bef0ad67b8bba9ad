//! Checks that calls wait under heavy load instead of failing for lack of capacity, and that writes take
//! effect in the order of the calls.

use std::rc::Rc;
use std::time::Duration;

use atomix::Atomix;

use crate::contract::frame::{Background, Kind, Stage, Step, Table, Trial, Verdict, burst_calls, run_line};

/// Number of commands, and of queries, that keep a client's window full. The window has 1,024.
const CROWD: usize = 1_100;
/// Longest time that a burst may take.
const PATIENCE: Duration = Duration::from_secs(600);

#[test]
fn thousands_of_one_call_succeed_in_order() {
    run_line("in_order", async |stage| {
        for table in test_sizes::cases(stage.tables.iter().filter(|table| table.has_order())) {
            stage.record(table.name(), in_order(stage, table).await);
        }
    });
}

async fn in_order(stage: &Stage, table: &Rc<Table>) -> Verdict {
    let atomix = stage.connect(|client| client).await;
    let trial = stage.begin(table, &table.rows[0], &atomix).await?;
    let Some(mut burst) = trial.order() else { return Ok(()) };
    let order = burst.finish_within(PATIENCE).await.success("the burst")?;
    if order.len() as u64 != burst_calls() {
        return Err(format!("{} calls have {} effects", burst_calls(), order.len()));
    }
    if let Some(before) = order.windows(2).position(|pair| pair[0] >= pair[1]) {
        return Err(format!("call {} does not take effect after call {}", before + 2, before + 1));
    }
    trial.expect_no_claims("after the burst").await?;
    stage.expect_session(&atomix)
}

/// All rows share one client, whose window other tasks keep full. So each step of each row has to wait for
/// room.
#[test]
fn each_method_waits_in_a_crowd() {
    run_line("in_a_crowd", async |stage| {
        for group in stage.groups() {
            let atomix = stage.connect(|client| client).await;
            let mut trials = Vec::new();
            for table in &group {
                for row in &table.rows {
                    match stage.begin(table, row, &atomix).await {
                        Ok(trial) => trials.push(trial),
                        Err(finding) => stage.record(&row.name(), Err(finding)),
                    }
                }
            }
            let crowd = crowd(&atomix).await.expect("the crowd opens its resource");
            let checks =
                Vec::from_iter(trials.iter().map(|trial| Background::spawn(at_once(trial.clone(), 2))));
            for (trial, check) in trials.iter().zip(checks) {
                stage.record(&trial.row.name(), check.join().await);
            }
            drop(crowd);
            for trial in trials {
                stage.record(&trial.row.name(), trial.expect_no_claims("after the crowd").await);
            }
        }
    });
}

#[test]
#[ignore = "takes minutes"]
fn each_method_makes_a_crowd_of_its_own() {
    run_line("crowd_of_its_own", async |stage| {
        let check = async |trial: &mut Trial| {
            at_once(trial.clone(), CROWD as u64).await?;
            trial.expect_no_claims("after the burst").await
        };
        stage.each_row(check).await;
    });
}

/// Starts tasks that write and read until they are dropped.
async fn crowd(atomix: &Atomix) -> Step<Vec<Background<()>>> {
    let long = atomix.long("/crowd").await?;
    let mut tasks = Vec::new();
    for _ in 0..CROWD {
        let (writer, reader) = (long.clone(), long.clone());
        tasks.push(Background::spawn(async move { while writer.set(1).await.is_ok() {} }));
        tasks.push(Background::spawn(async move { while reader.get().await.is_ok() {} }));
    }
    Ok(tasks)
}

/// Runs a row several times at once.
async fn at_once(trial: Trial, calls: u64) -> Verdict {
    let start = |number| {
        let mut trial = trial.clone();
        trial.input.number = number;
        Background::spawn(async move {
            match trial.row.kind {
                Kind::Waits => trial.call().finish().await,
                Kind::Calls | Kind::Writes => trial.call().finish_within(PATIENCE).await,
            }
        })
    };
    for call in Vec::from_iter((1..=calls).map(start)) {
        trial.expect_usual(call.join().await, "a call")?;
    }
    Ok(())
}
