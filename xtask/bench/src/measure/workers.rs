//! Runs operations on concurrent workers, each of which has one operation in flight at a time. If any
//! operation fails, the whole run fails.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use harness::figures::Figures;
use harness::task::Result;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{timeout, timeout_at};

/// Time after which an operation counts as failed.
pub(crate) const OPERATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs an operation once for each number. Returns the results in any order.
pub(crate) async fn for_each<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
    numbers: Range<usize>,
    outstanding: usize,
    operation: impl Fn(usize) -> F + Send + Sync + 'static,
) -> Result<Vec<T>> {
    let shared = Arc::new((Mutex::new(numbers), operation));
    let mut workers = JoinSet::<Result<_>>::new();
    for shared in std::iter::repeat_n(shared, outstanding) {
        workers.spawn(async move {
            let (numbers, operation) = &*shared;
            let mut results = Vec::new();
            loop {
                let Some(number) = numbers.lock().next() else { return Ok(results) };
                results.push(timeout(OPERATION_TIMEOUT, operation(number)).await??);
            }
        });
    }
    let mut results = Vec::new();
    while let Some(worker) = workers.join_next().await {
        results.extend(worker??);
    }
    Ok(results)
}

/// Repeats operations until the end of `span`. Returns the figures of those that end within it.
///
/// `new_worker` gets a worker's number, and returns its operation. The operation gets a turn, which no other
/// operation has.
pub(crate) async fn closed_loop<
    O: FnMut(usize) -> F + Send + 'static,
    F: Future<Output = Result<()>> + Send,
>(
    workers: usize,
    Range { start, end }: Range<Instant>,
    new_worker: impl Fn(usize) -> O,
) -> Result<Figures> {
    let mut tasks = JoinSet::<Result<_>>::new();
    // The workers share one histogram. Thousands of separate ones would take hundreds of megabytes, which the
    // workers would have to allocate during the measurement.
    let all = Arc::new(Mutex::new(Figures::default()));
    for worker in 0..workers {
        let mut operation = new_worker(worker);
        let all = all.clone();
        tasks.spawn(async move {
            for turn in (worker..).step_by(workers) {
                let begun = Instant::now();
                operation(turn).await?;
                match Instant::now() {
                    done if done > end => break,
                    done if done >= start => all.lock().add(begun, done),
                    _ => {}
                }
            }
            Ok(())
        });
    }
    let limit = (end + OPERATION_TIMEOUT).into();
    while let Some(worker) = timeout_at(limit, tasks.join_next()).await.map_err(|_| "an operation hangs")? {
        worker??;
    }
    let mut all = all.lock().take();
    all.time = end - start;
    if all.count() > 0 { Ok(all) } else { Err("no operation ended in the measured time".into()) }
}
