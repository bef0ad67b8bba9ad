//! An open-loop load generator, which starts operations at a fixed rate even if earlier ones haven't
//! finished.

use std::ops::Range;
use std::time::{Duration, Instant};

use harness::figures::Figures;
use harness::task::Result;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::alarm::Alarm;
use super::workers::OPERATION_TIMEOUT;

/// Starts an operation in each `period`, first for `warm_up` and then until `meanwhile` has ended.
///
/// Returns the figures of the operations that were due during `meanwhile`, and its result. The time of an
/// operation counts from when it was due. So a stall counts for every operation that it has held back.
pub(crate) async fn open_loop<T, F: Future<Output = Result<()>> + Send + 'static>(
    period: Duration,
    warm_up: Duration,
    mut operation: impl FnMut() -> F,
    meanwhile: impl Future<Output = Result<T>>,
) -> Result<(Figures, T)> {
    let mut alarm = Alarm::new()?;
    let mut outstanding = JoinSet::<Result<_>>::new();
    let mut times = Vec::new();
    let mut due = Instant::now();
    let mut start = |due: Instant, outstanding: &mut JoinSet<_>| {
        let operation = timeout(OPERATION_TIMEOUT, operation());
        outstanding.spawn(async move { operation.await?.map(|()| due..Instant::now()) });
    };
    let mut measured = std::pin::pin!(async {
        sleep(warm_up).await;
        let begin = Instant::now();
        meanwhile.await.map(|result| (begin..Instant::now(), result))
    });
    let (span, result) = loop {
        tokio::select! {
            biased;
            ended = &mut measured => break ended?,
            rung = alarm.until(due) => rung?,
        }
        start(due, &mut outstanding);
        due += period;
        while let Some(ended) = outstanding.try_join_next() {
            times.push(ended??);
        }
    };
    // This loop itself may be late.
    while due < span.end {
        start(due, &mut outstanding);
        due += period;
    }
    while let Some(ended) = outstanding.join_next().await {
        times.push(ended??);
    }
    let figures = due_within(span, &times);
    ensure!(figures.count() > 0, "no operation was due in the measured time");
    Ok((figures, result))
}

/// Returns the figures of the operations that were due within `span`, however late they ended.
fn due_within(span: Range<Instant>, times: &[Range<Instant>]) -> Figures {
    let mut figures = Figures::default();
    for time in times.iter().filter(|time| span.contains(&time.start)) {
        figures.add(time.start, time.end);
    }
    figures.time = span.end - span.start;
    figures
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn an_operation_counts_if_it_was_due_in_the_span_and_from_that_time() {
        let zero = Instant::now();
        let times =
            [(0, 12), (10, 12), (19, 21), (20, 21)].map(|(due, end)| zero + due * MS..zero + end * MS);
        let figures = due_within(zero + 10 * MS..zero + 20 * MS, &times);
        assert_eq!((figures.count(), figures.milliseconds(0.0), figures.milliseconds(1.0)), (2, 2.0, 2.0));
    }

    #[tokio::test]
    async fn a_stall_holds_no_operation_back_and_omits_none() {
        let started = watch::Sender::new(0);
        let operation = || {
            started.send_modify(|count| *count += 1);
            let mut started = started.subscribe();
            async move { Ok(started.wait_for(|count| *count >= 20).await.map(drop)?) }
        };
        let meanwhile = async {
            let first = *started.borrow();
            started.subscribe().wait_for(|count| *count >= first + 20).await?;
            // The loop itself stalls at the end of the span.
            std::thread::sleep(10 * MS);
            Ok(())
        };
        let (figures, ()) = open_loop(MS, Duration::ZERO, operation, meanwhile).await.expect("no failure");
        let periods = figures.time.as_millis() as u64;
        assert!((periods..=periods + 1).contains(&figures.count()), "{} in {periods}", figures.count());
    }
}
