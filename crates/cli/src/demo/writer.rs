//! Clients of the demo that write without a pause while the leader is killed. They record how each write
//! ended.

use std::ops::RangeBounds;
use std::time::{Duration, Instant};

use super::stage::{Stage, WAIT};
use super::tasks::{Log, Tasks};
use crate::exit::{Exit, Failure, Result};

/// How a write ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outcome<W> {
    pub(super) at: Instant,
    pub(super) write: W,
    /// False if the outcome is unknown: the write may have been done.
    pub(super) is_acknowledged: bool,
}

/// Records how a write ended. Fails if the cluster refused the write: it has no reason to.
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

/// A kill of the leader.
pub(super) struct Kill {
    pub(super) at: Instant,
    /// Time when the writer had many acknowledgements after the kill.
    pub(super) passed: Instant,
    /// Number of repeated commands that the next leader answered from its table of replies.
    pub(super) from_table: u64,
}

impl<W> Tasks<Outcome<W>> {
    /// Waits until this many more writes are acknowledged.
    pub(super) async fn more(&mut self, writes: usize) -> Result {
        let what = format!("{writes} writes to be acknowledged");
        self.wait_for(&what, |new| new.iter().filter(|write| write.is_acknowledged).count() >= writes).await
    }

    /// Kills the leader, waits for this many more acknowledged writes, and restarts the server.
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
        stage.step(&format!("killed the leader, server {old}; server {new} took over and writes continue"));
        stage.cluster.start_server(victim)?;
        stage.cluster.caught_up(victim, WAIT).await?;
        stage.step(&format!("server {old} was restarted and has caught up"));
        Ok(Kill { at, passed, from_table: after.saturating_sub(before) })
    }
}

/// Returns the longest time between two events, among those whose later event is in `span`. The events are in
/// order.
pub(super) fn longest_pause(events: &[Instant], span: impl RangeBounds<Instant>) -> Option<Duration> {
    events.windows(2).filter(|pair| span.contains(&pair[1])).map(|pair| pair[1] - pair[0]).max()
}
