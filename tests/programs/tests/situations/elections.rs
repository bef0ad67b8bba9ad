//! Tests how quickly a candidate is reelected when its leaderships keep ending early.

use std::time::Duration;

use atomix::Elections;
use atomix_programs::simulate;
use atomix_sim::Result;
use tokio::time::{Instant, sleep, timeout};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn with_candidacy(program: impl AsyncFn(Elections) -> Result + Copy + Send + Sync + 'static) {
    simulate(&[], 3, move |world| {
        world.coarse_timers();
        world.cluster(1);
        world.complete("candidate", 120 * SECOND, async move |process| {
            program(process.atomix().await?.election("/leader").await?.on_election().await?).await
        });
    });
}

#[test]
fn work_that_fails_quickly_leads_five_times_a_second() {
    with_candidacy(async |mut elections| {
        for work in [0, 10, 50] {
            // Even a long rest earns only one burst.
            sleep(5 * SECOND).await;
            let begun = Instant::now();
            let mut leaderships = 0;
            while begun.elapsed() < 3 * SECOND {
                // A dropped call neither skips the pause nor begins it again.
                if let Ok(leadership) = timeout(30 * MS, elections.next()).await {
                    leadership?.run(sleep(work * MS)).await?;
                    leaderships += 1;
                }
            }
            assert!((29..=33).contains(&leaderships), "{leaderships} leaderships of {work} ms");
        }
        Ok(())
    });
}

#[test]
fn longer_work_and_a_few_failures_cause_no_pause() {
    with_candidacy(async |mut elections| {
        for work in [[0; 15], [200; 15], [500; 15], [0; 15]].concat() {
            timeout(100 * MS, elections.next()).await??.run(sleep(work * MS)).await?;
        }
        Ok(())
    });
}
