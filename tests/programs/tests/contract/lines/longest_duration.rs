//! Checks that any duration argument can be `Duration::MAX`, and that it behaves like any other long
//! duration.

use std::time::Duration;

use atomix::{AtomixBuilder, ClientState};

use crate::contract::frame::{Argument, Call, PATIENCE, Trial, Verdict, run_line_on};

#[test]
fn longest_duration() {
    // This line is the cheapest, so it is the one that calls every method at both sizes of the tests.
    run_line_on(
        "longest_duration",
        |rows| rows,
        async |stage| {
            stage.each_row(means_what_an_hour_means).await;
            let settings: [(_, fn(_, _) -> _); 3] = [
                ("AtomixBuilder::session_timeout", AtomixBuilder::session_timeout),
                ("AtomixBuilder::connect_timeout", AtomixBuilder::connect_timeout),
                ("AtomixBuilder::operation_timeout", AtomixBuilder::operation_timeout),
            ];
            for (name, set) in settings {
                let process = stage.process;
                let program = async move {
                    let client = process.client().wait_for_recovery().waiting_bytes(usize::MAX);
                    let atomix = set(client, Duration::MAX).connect(process.servers()).await?;
                    let long = atomix.long("/long").await?;
                    long.set(long.get().await? + 1).await?;
                    atomix.lock("/lock").await?.lock().await?.run(async {}).await?;
                    let closed = atomix.close().await;
                    assert_eq!(*atomix.states().borrow(), ClientState::Ended);
                    closed
                };
                stage.record(
                    name,
                    Call::new(Box::pin(program), PATIENCE).finish().await.success("the client"),
                );
            }
        },
    );
}

async fn means_what_an_hour_means(trial: &mut Trial) -> Verdict {
    let usual = contents_after_call(trial).await?;
    if !trial.input.taken().contains(&Argument::Time) {
        return Ok(());
    }
    trial.input.duration = Duration::MAX;
    let longest = contents_after_call(trial).await?;
    if longest != usual {
        return Err(format!("the contents are {longest}, but {usual} with an hour"));
    }
    trial.expect_no_claims("afterwards").await
}

async fn contents_after_call(trial: &Trial) -> Verdict<String> {
    trial.works(&format!("the call with {:?}", trial.input.duration)).await?;
    // A deadline that has wrapped around would pass now.
    trial.settle().await;
    trial.contents().await
}
