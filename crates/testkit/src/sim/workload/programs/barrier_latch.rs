//! A workload in which clients wait for each other at a barrier and a latch.

use atomix_coordination::barrier::Passage;
use atomix_coordination::{DistributedBarrier, DistributedCountDownLatch, LockError};

use super::{BARRIER, LATCH, Pass, SharedResults, User};
use crate::sim::checks::{Check, Invariant};

/// Number of uses before a client opens a resource again.
const ROUNDS: usize = 6;
/// Parties of the barrier.
const PARTIES: u32 = 3;
/// Count of the latch.
const COUNT: u64 = 3;

impl SharedResults {
    /// Checks a passage. A round needs the arrivals of all parties, and only one party is the last.
    fn pass(&mut self, Passage { round, is_last }: Passage) -> Check {
        let had_last = self.rounds.entry(round).or_default();
        check!(
            Invariant::ResourceGuarantees,
            !(*had_last && is_last),
            "two parties were the last of round {round}"
        )?;
        *had_last |= is_last;
        let arrivals = self.arrivals;
        let rounds = self.rounds.len() as u64;
        check!(
            Invariant::ResourceGuarantees,
            arrivals >= u64::from(PARTIES) * rounds,
            "{rounds} rounds with {arrivals} arrivals"
        )
    }
}

impl User {
    /// Meets other clients at a barrier.
    pub(super) async fn meet(&mut self) -> Pass {
        let barrier = DistributedBarrier::open(&self.session, BARRIER, PARTIES).await?;
        let mut last = None;
        for _ in 0..ROUNDS {
            self.results.lock().arrivals += 1;
            match self.patiently(barrier.wait()).await {
                Some(Ok(passage)) => {
                    self.results.lock().pass(passage)?;
                    check!(
                        Invariant::ResourceGuarantees,
                        last < Some(passage.round),
                        "{passage:?} after round {last:?}"
                    )?;
                    last = Some(passage.round);
                }
                Some(Err(LockError::Broken)) | None => {}
                Some(Err(_)) => break,
            }
            if barrier.inspect().await.is_err() || self.think().await.is_err() {
                break;
            }
        }
        drop(barrier);
        self.delete(BARRIER).await
    }

    /// Counts a latch down, or waits until it is open.
    pub(super) async fn count_down(&mut self) -> Pass {
        let latch = DistributedCountDownLatch::open(&self.session, LATCH, COUNT).await?;
        if self.random.chance(0.6) {
            latch.count_down(1 + self.random.below(2)).await?;
        } else if let Some(Ok(())) = self.patiently(latch.wait()).await {
            let left = latch.count().await;
            check!(
                Invariant::ResourceGuarantees,
                !matches!(left, Ok(1..)),
                "a latch is open, and has {left:?} left"
            )?;
            self.delete(LATCH).await?;
        }
        Ok(())
    }
}
