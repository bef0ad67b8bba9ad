//! Measures the rows of the comparison that need administrative requests. These are the rows that use a large
//! state or many clients.

use std::time::Duration;

use harness::task::Result;

use super::round::Round;
use super::row::Row;
use crate::measure::quiet_disk;
use crate::peers::client::Operator;
use crate::peers::crowd::{Change, Crowd};
use crate::peers::large::Large;

/// Length of a load at a fixed pace, in units of `--seconds`. The 99.9th percentile needs many writes.
const PACED_LENGTHS: u32 = 3;
/// Time between two keep-alives of etcd's clients. Runs with loads of less than 2 s idle for less.
const IDLE: Duration = Duration::from_secs(20);
/// How long the connections or the disk must be quiet before a measurement starts.
const QUIET: Duration = Duration::from_secs(8);

impl<'a> Round<'a> {
    /// Measures all rows, for a system that has these too.
    pub(super) async fn run_with_operations<C: Operator>(&mut self) {
        self.run::<C>().await;
        let mut shared = None;
        for row in [Row::Steady, Row::Snapshot, Row::CatchUp] {
            if self.wants(row) {
                let measured = self.paced::<C>(&mut shared, row).await;
                self.record_failure(row, measured);
            }
        }
        drop(shared);
        for row in [Row::Crowd, Row::HandOver, Row::Rolling, Row::Burst] {
            if self.wants(row) {
                let measured = self.crowd::<C>(row).await;
                self.record_failure(row, measured);
            }
        }
    }

    fn quiet_period(&self) -> Duration {
        // Short runs only show that the rows work.
        QUIET.min(4 * self.options.seconds)
    }

    /// Measures on the shared cluster. After a failure, the next row gets a fresh cluster.
    async fn paced<C: Operator>(&mut self, shared: &mut Option<Large<'a>>, row: Row) -> Result<()> {
        let mut large = match shared.take() {
            Some(large) => large,
            None => Large::fill::<C>(self.filled::<C>(false).await?, self.options.state_mib).await?,
        };
        // The fill and the `snapshot` row both delete gigabytes of old snapshots.
        quiet_disk::wait(&self.options.data, self.quiet_period()).await?;
        let length = PACED_LENGTHS * self.options.seconds;
        let (figures, details) = if row == Row::CatchUp {
            large.catch_up::<C>().await?
        } else {
            let measured = match row {
                Row::Steady => large.steady::<C>(length).await?,
                _ => large.snapshots::<C>(length).await?,
            };
            *shared = Some(large);
            measured
        };
        self.record(row, Some(figures.milliseconds(0.999)), &details);
        Ok(())
    }

    async fn crowd<C: Operator>(&mut self, row: Row) -> Result<()> {
        let options = self.options;
        let mut cluster = self.fresh::<C>(3).await?;
        let clients = options.crowd_clients.into();
        let mut crowd = Crowd::<C>::gather(
            &mut cluster,
            clients,
            options.crowd_processes.into(),
            options.crowd_timeout,
            self.quiet_period(),
        )
        .await?;
        let (failover, [pause, lost, lapsed]) = match row {
            Row::Crowd => {
                let (time, details) = crowd.idle(IDLE.min(10 * options.seconds)).await?;
                self.record(Row::Crowd, Some(time), &details);
                self.record(Row::CrowdMemory, Some(crowd.memory_mib()?), "MiB");
                (crowd.failover(Change::Kill).await?, [Row::CrowdKill, Row::CrowdLost, Row::CrowdLapsed])
            }
            Row::HandOver => {
                (crowd.failover(Change::HandOver).await?, [row, Row::HandOverLost, Row::HandOverLapsed])
            }
            Row::Burst => (crowd.failover(Change::None).await?, [row, Row::BurstLost, Row::BurstLapsed]),
            _ => (crowd.rolling_restart().await?, [row, Row::RollingLost, Row::RollingLapsed]),
        };
        self.record(pause, Some(failover.milliseconds), &failover.details);
        self.record(lost, Some(failover.lost as f64), "clients");
        self.record(lapsed, Some(failover.lapsed as f64), "clients");
        ensure!(failover.lost == 0, "{} live clients are lost", failover.lost);
        Ok(())
    }
}
