//! Runs independent test cases concurrently, which saves time when they mostly wait.

use futures_util::{StreamExt as _, stream};

/// Runs up to `at_a_time` cases at once, so that their waits overlap. At the full size, each case runs alone.
pub(crate) async fn overlap<T>(at_a_time: usize, cases: impl IntoIterator<Item = T>, run: impl AsyncFn(T)) {
    stream::iter(cases).for_each_concurrent(test_sizes::pick(at_a_time, 1), |case| run(case)).await;
}
