//! One process of a member in one session: its `Join`, its events, and the tenures that follow from them.

use std::collections::BTreeMap;
use std::panic::Location;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use atomix_resource::grant::Requests;
use atomix_resource::{Handle, Index, ResourceError, Sequence, Subscription};
use tokio::sync::{mpsc, watch};

use super::shard::Signals;
use super::tenure::{ALL_GRANTS, Tenure};
use crate::legacy;
use crate::shards::error::ShardsError;
use crate::shards::layout::ShardId;
use crate::shards::op::{Departure, JoinWith, Leave, ShardsEvent};
use crate::shards::state::Shards;
use crate::waiting::unless;

/// One process's membership. Dropping it announces a restart.
pub(super) struct Membership {
    requests: Arc<Requests<Shards>>,
    /// The `Join`. `None` until the session has taken it.
    process: Option<Sequence>,
    /// It closes when the session has ended.
    events: mpsc::UnboundedReceiver<Result<ShardsEvent, ResourceError>>,
    _subscription: Subscription,
    /// Sends the terms after an upgrade of the servers.
    later_terms: Option<Subscription>,
    /// Offered shards that have no tenure yet.
    due: Vec<ShardId>,
    tenures: BTreeMap<ShardId, Running>,
    /// Backoff of the next tenure of each shard whose handler has ended by itself.
    backoffs: BTreeMap<ShardId, Duration>,
}

struct Running {
    signals: watch::Sender<Signals>,
    /// Whether an offer has arrived since the tenure began. The tenure may be too old to use it.
    is_offered_again: bool,
}

impl Membership {
    /// Prepares a process in the session of `present`.
    pub(super) fn new(present: Handle<Shards>) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        let subscription = present.events(move |_, event| {
            // Only watchers miss events.
            if !matches!(event, Ok(ShardsEvent::Changed(..)) | Err(ResourceError::Lagged)) {
                let _ = sender.send(event);
            }
        });
        Membership {
            requests: Requests::new(present),
            process: None,
            later_terms: None,
            events,
            _subscription: subscription,
            due: Vec::new(),
            tenures: BTreeMap::new(),
            backoffs: BTreeMap::new(),
        }
    }

    /// Joins, with the command that the servers know. Returns whether the process is active, and no standby.
    pub(super) async fn join(&mut self, join: &JoinWith) -> Result<bool, ShardsError> {
        let handle = self.requests.handle().clone();
        match handle.command_numbered(join, |number| self.process = Some(number)).await {
            Err(ResourceError::NotUnderstood { .. }) => {}
            joined => return Ok(joined?.1?),
        }
        let (is_active, later_terms) =
            Box::pin(legacy::shards::join(&handle, join, &mut self.process)).await?;
        self.later_terms = later_terms;
        Ok(is_active)
    }

    /// Handles the next event. Returns an error if the process must stop.
    pub(super) fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ShardsError>> {
        self.events.poll_recv(cx).map(|event| {
            let own = self.process;
            match event.ok_or_else(|| self.requests.handle().session_ended())?? {
                ShardsEvent::Offered { process, shards } if Some(process) == own => self.due.extend(shards),
                ShardsEvent::Recalled { process, grants } if Some(process) == own => {
                    grants.iter().for_each(|(shard, token)| self.recall(shard, *token));
                }
                ShardsEvent::Removed { process } if Some(process) == own => return Err(ShardsError::Removed),
                ShardsEvent::Deleted => return Err(ResourceError::Deleted.into()),
                _ => {}
            }
            Ok(())
        })
    }

    fn recall(&self, shard: &ShardId, token: Index) {
        if let Some(running) = self.tenures.get(shard) {
            running.signals.send_modify(|signals| signals.recalled = token.max(signals.recalled));
        }
    }

    /// Returns a tenure for each offered shard that has none.
    pub(super) fn begin_tenures(
        &mut self,
        stop_timeout: Option<Duration>,
        location: &'static Location<'static>,
    ) -> Vec<Tenure> {
        let Some(process) = self.process else { return Vec::new() };
        let mut tenures = Vec::new();
        for shard in self.due.drain(..) {
            if let Some(running) = self.tenures.get_mut(&shard) {
                running.is_offered_again = true;
                continue;
            }
            let signals = watch::Sender::default();
            self.tenures.insert(shard.clone(), Running { signals: signals.clone(), is_offered_again: false });
            let backoff = self.backoffs.remove(&shard).unwrap_or_default();
            let requests = self.requests.clone();
            tenures.push(Tenure { shard, requests, process, signals, backoff, stop_timeout, location });
        }
        tenures
    }

    pub(super) fn tenure_ended(&mut self, shard: ShardId, backoff: Duration) {
        if self.tenures.remove(&shard).is_some_and(|running| running.is_offered_again) {
            self.due.push(shard.clone());
        }
        if !backoff.is_zero() {
            self.backoffs.insert(shard, backoff);
        }
    }

    /// Asks all tenures to end.
    pub(super) fn stop_tenures(&self) {
        self.tenures.keys().for_each(|shard| self.recall(shard, ALL_GRANTS));
    }

    /// Submits the `Leave`. Only the first one counts.
    pub(super) fn leave(&self, departure: Departure) {
        if let Some(process) = self.process {
            self.requests.handle().command_detached(&Leave { process, departure });
        }
    }

    /// Leaves, and waits until the cluster has that and all earlier releases. If the cluster is out of reach,
    /// the wait ends with the session's validity, because the session's end then has the same effect.
    pub(super) async fn finish(&self) {
        let Some(process) = self.process else { return };
        let handle = self.requests.handle();
        let left = handle.reserved().command(&Leave { process, departure: Departure::Restart });
        let session = handle.session();
        let lapsed = async {
            while session.valid_until() > session.now() {
                session.sleep_until(session.valid_until()).await;
            }
        };
        unless(lapsed, left).await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.leave(Departure::Restart);
    }
}
