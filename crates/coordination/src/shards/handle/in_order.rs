//! A set of futures that run concurrently in one task and are polled in a deterministic order.
//!
//! `FuturesUnordered` polls its futures in the order in which they were woken, but tokio's `watch` channel
//! wakes its receivers in random order. The futures would then send their commands in random order too, and a
//! simulation couldn't be reproduced from its seed.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use tokio::task::coop::has_budget_remaining;

/// A set of futures that are polled in rounds. Each round polls the futures that were woken before the round
/// started, from oldest to newest.
pub(super) struct InOrder<F> {
    futures: BTreeMap<u64, (Pin<Box<F>>, Waker)>,
    next_number: u64,
    /// The futures that the current round hasn't polled yet.
    round: BTreeSet<u64>,
    woken: Arc<Mutex<Woken>>,
}

#[derive(Default)]
struct Woken {
    numbers: BTreeSet<u64>,
    task: Option<Waker>,
}

struct FutureWaker {
    number: u64,
    woken: Arc<Mutex<Woken>>,
}

impl Wake for FutureWaker {
    fn wake(self: Arc<Self>) {
        let task = {
            let mut woken = self.woken.lock();
            woken.numbers.insert(self.number);
            woken.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl<F> Default for InOrder<F> {
    fn default() -> Self {
        InOrder { futures: BTreeMap::new(), next_number: 0, round: BTreeSet::new(), woken: Arc::default() }
    }
}

impl<F: Future> InOrder<F> {
    /// Adds a future, which will be polled in the next round.
    pub(super) fn push(&mut self, future: F) {
        let number = self.next_number;
        self.next_number += 1;
        let waker = Waker::from(Arc::new(FutureWaker { number, woken: self.woken.clone() }));
        self.futures.insert(number, (Box::pin(future), waker));
        self.woken.lock().numbers.insert(number);
    }

    /// Returns the output of the next future to complete, or `None` if the set is empty.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<F::Output>> {
        if self.futures.is_empty() {
            return Poll::Ready(None);
        }
        let mut ended = self.poll_round();
        if ended.is_none() && self.round.is_empty() {
            self.round = std::mem::take(&mut self.woken.lock().numbers);
            ended = self.poll_round();
        }
        if ended.is_some() {
            return Poll::Ready(ended);
        }
        let mut woken = self.woken.lock();
        if self.round.is_empty() && woken.numbers.is_empty() {
            woken.task = Some(cx.waker().clone());
        } else {
            drop(woken);
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Continues the current round until a future completes or the task runs out of tokio's cooperative
    /// budget. The next call resumes the round, so a busy future can't starve the newer ones.
    fn poll_round(&mut self) -> Option<F::Output> {
        while has_budget_remaining()
            && let Some(number) = self.round.pop_first()
        {
            let Some((future, waker)) = self.futures.get_mut(&number) else { continue };
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(waker)) {
                self.futures.remove(&number);
                return Some(output);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::watch;
    use tokio::task::coop::consume_budget;

    use super::*;

    #[test]
    fn futures_that_one_channel_wakes_end_in_their_order() {
        let signal = watch::Sender::new(());
        let mut set = InOrder::default();
        for number in 0..64 {
            let mut signal = signal.subscribe();
            set.push(async move { signal.changed().await.map(|()| number).unwrap() });
        }
        let cx = &mut Context::from_waker(Waker::noop());
        assert!(set.poll_next(cx).is_pending());
        signal.send_replace(());
        for number in 0..64 {
            assert_eq!(set.poll_next(cx), Poll::Ready(Some(number)));
        }
        assert_eq!(set.poll_next(cx), Poll::Ready(None));
    }

    #[tokio::test]
    async fn a_busy_future_does_not_starve_a_later_one() {
        let mut set = InOrder::default();
        for steps in [1_000_000, 1_000] {
            set.push(async move {
                for _ in 0..steps {
                    consume_budget().await;
                }
                steps
            });
        }
        assert_eq!(poll_fn(|cx| set.poll_next(cx)).await, Some(1_000));
    }
}
