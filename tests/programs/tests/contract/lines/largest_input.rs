//! Checks that any accepted input can also be delivered. The largest allowed input must not end a watch or a
//! session, and a larger one must be rejected as *not done*.

use crate::contract::frame::{Argument, Background, Outcome, Stage, Trial, Verdict, run_costly_line};

/// Maximum bytes by which the largest input may lie below the documented limit, which includes its encoding.
const OVERHEAD: usize = 128;

#[test]
fn largest_input() {
    run_costly_line("largest_input", 0, async |stage| {
        let check = async |trial: &mut Trial| {
            // Only the arguments of the reset count, not those of the table's other code.
            trial.input.taken();
            trial.reset().await?;
            let stored = trial.input.taken();
            trial.expect_usual(trial.call().finish().await, "a small call")?;
            let passed = trial.input.taken();
            for argument in [Argument::Key, Argument::Old, Argument::Value] {
                if stored.contains(&argument) || passed.contains(&argument) {
                    let check = beside_a_reader(stage, trial, argument, passed.contains(&argument));
                    check.await.map_err(|finding| format!("with the largest {argument:?}, {finding}"))?;
                }
            }
            Ok(())
        };
        stage.each_row(check).await;
    });
}

async fn beside_a_reader(stage: &Stage, trial: &mut Trial, argument: Argument, is_passed: bool) -> Verdict {
    trial.input.large = None;
    trial.reset().await?;
    let other = stage.connect(|client| client).await;
    let reader = trial.open_in(&other).await?.reader();
    let reader = reader.map(|mut reader| Background::spawn(async move { reader.finish().await }));
    trial.settle().await;
    call_with_largest(trial, argument, is_passed).await?;
    trial.settle().await;
    if let Some(reader) = reader.filter(Background::has_ended) {
        return Err(format!("the watch of another client {}", reader.join().await));
    }
    stage.expect_session(&other)
}

/// Goes down from one byte above the limit, until the input is accepted.
async fn call_with_largest(trial: &mut Trial, argument: Argument, is_passed: bool) -> Verdict {
    let limit = if argument == Argument::Key { trial.table.key_limit } else { trial.table.value_limit };
    let mut last = Outcome::Waits;
    for bytes in (limit - OVERHEAD..=limit + 1).rev() {
        trial.input.large = Some((argument, bytes));
        let stored =
            if argument == Argument::Value { Outcome::Succeeds(()) } else { trial.try_reset().await };
        if stored.is_not_done() {
            last = stored;
            continue;
        }
        stored.success("the reset")?;
        last = trial.call().finish().await;
        if is_passed && last.is_not_done() {
            continue;
        }
        trial.expect_usual(last, &format!("the call with {bytes} bytes"))?;
        if bytes > limit {
            return Err(format!("{bytes} bytes are accepted, although the limit is {limit}"));
        }
        if argument == Argument::Value {
            // A change can carry both the old value and the new one.
            trial.input.number += 1;
            let again = trial.call().finish().await;
            if !again.is_not_done() {
                trial.expect_usual(again, "a second call")?;
            }
        }
        return Ok(());
    }
    Err(format!("{OVERHEAD} bytes below the limit of {limit}, the call still {last}"))
}
