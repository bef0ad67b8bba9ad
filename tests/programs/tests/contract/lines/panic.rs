//! Checks that a panic in the application's code affects only its own call. Each closure, future, `Serialize`
//! and `Deserialize` that a row uses is made to panic in turn.

use crate::contract::frame::{Kind, Outcome, Trap, Trial, Verdict, run_line};

#[test]
fn panic_in_the_programs_code() {
    run_line("panic", async |stage| stage.each_row(harms_only_its_call).await);
}

async fn harms_only_its_call(trial: &mut Trial) -> Verdict {
    for passing in 0.. {
        trial.reset().await?;
        Trap::set(passing);
        let outcome = trial.call().finish().await;
        let Some(code) = Trap::remove() else {
            return trial.expect_usual(outcome, "the call without a panic");
        };
        let when = format!("after a panic in {code} (use {} of the program's code)", passing + 1);
        if matches!(outcome, Outcome::Waits) && trial.row.kind != Kind::Waits {
            return Err(format!("{when}, the call does not end"));
        }
        trial.works("the next call").await.map_err(|finding| format!("{when}, {finding}"))?;
        trial.expect_no_claims(&when).await?;
    }
    Ok(())
}
