//! Runs tables of tests in virtual time.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::Instant;

/// Checks each row in a separate runtime whose clock is paused, and then reports all the rows that failed.
pub(crate) fn check_rows<R: Debug>(rows: impl IntoIterator<Item = R>, check: impl AsyncFn(&R)) {
    let mut failed = Vec::new();
    for row in rows {
        let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        if catch_unwind(AssertUnwindSafe(|| runtime.block_on(Box::pin(check(&row))))).is_err() {
            eprintln!("The failure above is in the row {row:?}");
            failed.push(row);
        }
    }
    assert!(failed.is_empty(), "these rows failed: {failed:?}");
}

/// Returns the result of a future and the virtual time that it took, in milliseconds.
///
/// The time is rounded to 20 ms, because each timer along the way rounds its own deadline up.
pub(crate) async fn timed<T>(future: impl Future<Output = T>) -> (T, u64) {
    let start = Instant::now();
    let result = future.await;
    (result, (start.elapsed().as_millis() as u64 + 10) / 20 * 20)
}

pub(crate) async fn sleep_ms(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}
