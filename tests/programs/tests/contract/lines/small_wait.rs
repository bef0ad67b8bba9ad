//! Checks that a waiting call uses little memory, so that a service can have thousands of them.
//!
//! Clippy's `large_futures` lint can't replace this test, because it doesn't look inside boxed futures.

use crate::contract::frame::{Kind, Row, Trial, run_line_on};

/// Number of calls that wait together.
const CALLS: usize = 8;
/// Maximum bytes of the client's heap for each call. That includes all else that its row keeps, such as a
/// handle of its own or a whole worker.
const MAX_BYTES: usize = 20 << 10;

#[test]
fn a_waiting_call_is_small() {
    let waiting = |rows: Vec<Row>| rows.into_iter().filter(|row| row.kind == Kind::Waits).collect();
    run_line_on("small_wait", waiting, async |stage| {
        let check = async |trial: &mut Trial| {
            // The first call also pays for buffers that all calls share.
            trial.works("the first call").await?;
            let before = stage.process.heap_bytes();
            let mut calls = Vec::new();
            for _ in 0..CALLS {
                trial.input.number += 1;
                let mut call = trial.call();
                trial.expect_usual(call.finish().await, "a further call")?;
                calls.push(call);
            }
            match stage.process.heap_bytes().saturating_sub(before) / CALLS {
                0..=MAX_BYTES => Ok(()),
                bytes => Err(format!("a waiting call takes {bytes} bytes, and the limit is {MAX_BYTES}")),
            }
        };
        stage.each_row(check).await;
    });
}
