//! Helpers for the demo's clients that write continuously while the leader is killed, and that record the
//! outcome of each write.

use std::ops::RangeBounds;
use std::time::{Duration, Instant};

use super::stage::{Stage, WAIT};
use super::tasks::{Log, Tasks};
use crate::exit::{Exit, Failure, Result};

/// The outcome of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outcome<W> {
    pub(super) at: Instant,
    pub(super) write: W,
    /// `false` if the outcome is unknown, in which case the write may still have been applied.
    pub(super) is_acknowledged: bool,
}

/// Records a write as acknowledged or as having an unknown outcome. Any other result is returned as an error,
/// because the cluster has no reason to reject the demo's writes.
pub(super) fn record<W, T>(log: &Log<Outcome<W>>, write: W, result: Result<T, impl Into<Failure>>) -> Result {
    let is_acknowledged = match result.map_err(Into::into) {
        Err(failure) if failure.exit != Exit::OutcomeUnknown => return Err(failure),
        result => result.is_ok(),
    };
    log.send_modify(|outcomes| outcomes.push(Outcome { at: Instant::now(), write, is_acknowledged }));
    Ok(())
}

/// Returns the acknowledged writes, and those with an unknown outcome.
pub(super) fn split<W>(outcomes: &[Outcome<W>]) -> [impl Iterator<Item = &W>; 2] {
    let with = |wanted| outcomes.iter().filter(move |outcome| outcome.is_acknowledged == wanted);
    [with(true), with(false)].map(|outcomes| outcomes.map(|outcome| &outcome.write))
}

/// Measurements from killing the leader once.
pub(super) struct Kill {
    pub(super) at: Instant,
    /// The time when enough writes had been acknowledged after the leader was killed.
    pub(super) passed: Instant,
    /// The number of retried commands that the new leader deduplicated by returning a stored response.
    pub(super) from_table: u64,
}

impl<W> Tasks<Outcome<W>> {
    /// Waits until `writes` more writes are acknowledged.
    pub(super) async fn more(&mut self, writes: usize) -> Result {
        let what = format!("{writes} writes to be acknowledged");
        self.wait_for(&what, |new| new.iter().filter(|write| write.is_acknowledged).count() >= writes).await
    }

    /// Kills the leader, waits until `writes` more writes are acknowledged, and restarts the killed server.
    pub(super) async fn kill_leader(&mut self, stage: &mut Stage, writes: usize) -> Result<Kill> {
        let victim = stage.cluster.leader(WAIT).await?;
        let before = stage.cluster.statuses().await;
        let at = Instant::now();
        stage.cluster.kill(victim).await?;
        self.more(writes).await?;
        let passed = Instant::now();
        let leader = stage.cluster.leader(WAIT).await?;
        let [before, after] = [&before[leader], &stage.cluster.status(leader).await]
            .map(|status| status.as_ref().map_or(0, |status| status.counters.answered_from_table));
        let old = victim + 1;
        let new = leader + 1;
        stage.step(&format!("killed the leader, server {old}; server {new} took over, and writes resumed"));
        stage.cluster.start_server(victim)?;
        stage.cluster.caught_up(victim, WAIT).await?;
        stage.step(&format!("server {old} was restarted and has caught up"));
        Ok(Kill { at, passed, from_table: after.saturating_sub(before) })
    }
}

/// Returns the longest gap between consecutive events, considering only gaps that end within `span`. `events`
/// must be sorted.
pub(super) fn longest_pause(events: &[Instant], span: impl RangeBounds<Instant>) -> Option<Duration> {
    events.windows(2).filter(|pair| span.contains(&pair[1])).map(|pair| pair[1] - pair[0]).max()
}
