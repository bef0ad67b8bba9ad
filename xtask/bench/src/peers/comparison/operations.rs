//! The rows of a round that need an operator's requests: those with a large state, and those with a crowd.

use std::time::Duration;

use harness::task::Result;

use super::round::Round;
use super::row::Row;
use crate::peers::client::Operator;
use crate::peers::crowd::{Change, Crowd};
use crate::peers::large::Large;
use crate::peers::load::and_close;

/// Length of a load at a fixed pace, in units of `--seconds`. The 99.9th percentile needs many writes.
const PACED_LENGTHS: u32 = 3;
/// Time between two keep-alives of etcd's clients. Runs with loads of less than 2 s idle for less.
const IDLE: Duration = Duration::from_secs(20);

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
        for row in [Row::Crowd, Row::HandOver] {
            if self.wants(row) {
                let measured = self.crowd::<C>(row).await;
                self.record_failure(row, measured);
            }
        }
    }

    /// Measures on the shared cluster. After a failure, the next row gets a fresh cluster.
    async fn paced<C: Operator>(&mut self, shared: &mut Option<Large<'a>>, row: Row) -> Result<()> {
        let mut large = match shared.take() {
            Some(large) => large,
            None => Large::fill::<C>(self.filled::<C>(false).await?, self.options.state_mib).await?,
        };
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
        let session_timeout = options.crowd_timeout.map(Duration::from_secs);
        and_close(async {
            let mut crowd =
                Crowd::<C>::gather(&mut cluster, options.crowd_clients.into(), session_timeout).await?;
            let (change, [pause, lost, lapsed]) = if row == Row::Crowd {
                let (time, details) = crowd.idle(IDLE.min(10 * options.seconds)).await?;
                self.record(Row::Crowd, Some(time), &details);
                (Change::Kill, [Row::CrowdKill, Row::CrowdLost, Row::CrowdLapsed])
            } else {
                (Change::HandOver, [Row::HandOver, Row::HandOverLost, Row::HandOverLapsed])
            };
            let failover = crowd.failover(change).await?;
            self.record(pause, Some(failover.milliseconds), &failover.details);
            self.record(lost, Some(failover.lost as f64), "clients");
            self.record(lapsed, Some(failover.lapsed as f64), "clients");
            ensure!(failover.lost == 0, "{} live clients are lost", failover.lost);
            Ok(())
        })
        .await
    }
}
