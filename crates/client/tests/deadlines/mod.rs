//! Tests what each call of the client reports when its deadline expires, in each stage in which it can wait.
//!
//! The tests of `atomix-session` cover the stages of commands and queries in more detail.

mod requests;
mod sessions;

use std::time::Duration;

use tokio::time::{Instant, timeout};

/// The time limit of each call. It doesn't coincide with any of the client's internal timers.
const LIMIT: Duration = Duration::from_millis(275);
const MINUTE: Duration = Duration::from_secs(60);

/// Awaits a call that was made at `started`, and checks that it completes exactly at its deadline.
async fn at_deadline<T>(row: &str, started: Instant, limit: Duration, call: impl Future<Output = T>) -> T {
    let result = timeout(limit + MINUTE, call).await.unwrap_or_else(|_| panic!("{row}: the call hangs"));
    assert_eq!(started.elapsed(), limit, "{row}: the call should complete at its deadline");
    result
}
