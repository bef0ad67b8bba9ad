//! Tests the traces and metrics that an application gets, and that the guide describes them.

#![cfg(test)]

mod metrics;
mod traces;

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

const GUIDE: &str = include_str!("../../../../docs/guide/observing.md");

/// Runs the tests one at a time, because all clients of a process share their metrics.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

async fn until(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.expect(what);
}

#[test]
fn the_guide_shows_the_code_of_the_example() {
    let block = GUIDE.split_once("```rust,ignore\n").unwrap().1.split_once("```").unwrap().0;
    assert!(block.contains("set_trace_hooks") && include_str!("../src/lib.rs").ends_with(block));
}
