//! Checks that two handles to the same resource in one client agree, and that dropping one doesn't affect the
//! other.

use crate::contract::frame::{Trial, Verdict, run_costly_line};

#[test]
fn second_handle() {
    run_costly_line("second_handle", 2, async |stage| {
        let check = async |first: &mut Trial| {
            agree(first).await?;
            survives_the_drop_of_another(first).await?;
            first.works("a call after the second handle is gone").await
        };
        stage.each_row(check).await;
    });
}

/// A row that watches and then writes, or joins and then leaves, does each with another handle.
async fn agree(first: &Trial) -> Verdict {
    let second = first.open_in(&first.input.atomix).await?;
    first.in_turn_with(&second).works("a call that begins with the first handle").await?;
    second.in_turn_with(first).works("a call that begins with the second handle").await?;
    let of_first = first.contents().await?;
    let of_second = second.contents().await?;
    if of_first != of_second {
        return Err(format!("the first handle reads {of_first}, and the second {of_second}"));
    }
    Ok(())
}

async fn survives_the_drop_of_another(first: &Trial) -> Verdict {
    for steps in (1..).step_by(2) {
        let second = first.open_in(&first.input.atomix).await?;
        second.works("a call of the second handle").await?;
        first.reset().await?;
        let mut call = first.call();
        if let Some(outcome) = call.advance(steps).await {
            return first.expect_usual(outcome, "a call beside the second handle");
        }
        drop(second);
        first.expect_usual(
            call.finish().await,
            &format!("a call whose step {steps} sees the second handle go"),
        )?;
    }
    Ok(())
}
