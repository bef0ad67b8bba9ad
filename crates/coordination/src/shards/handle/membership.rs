//! The client side of a shard member within one session. This module sends the commands to join and leave. In
//! response to events from the servers, it also starts and stops *tenures*, each of which claims one shard,
//! runs its handler and releases it.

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
use crate::shards::error::ShardsError;
use crate::shards::layout::ShardId;
use crate::shards::op::{Departure, JoinWith, Leave, ShardsEvent};
use crate::shards::state::Shards;
use crate::waiting::unless;

/// The client-side state of one process. Dropping it sends a `Leave` with `Departure::Restart`.
pub(super) struct Membership {
    requests: Arc<Requests<Shards>>,
    /// The sequence number of the `Join` command, or `None` until the session accepts that command.
    process: Option<Sequence>,
    /// Receives the resource's events. The channel closes when the session ends.
    events: mpsc::UnboundedReceiver<Result<ShardsEvent, ResourceError>>,
    _subscription: Subscription,
    /// The shards that the servers offered to this process, and that it hasn't started to claim yet.
    due: Vec<ShardId>,
    tenures: BTreeMap<ShardId, Running>,
    /// How long to wait before claiming each shard again. A shard has an entry if its handler finished
    /// without being asked to stop.
    backoffs: BTreeMap<ShardId, Duration>,
}

struct Running {
    signals: watch::Sender<Signals>,
    /// Whether the servers offered the shard again while this `Tenure` was running. The tenure may already
    /// have sent its only claim, so we start a new one when it finishes.
    is_offered_again: bool,
}

impl Membership {
    /// Subscribes to events in the session that `present` is bound to, but doesn't join yet.
    pub(super) fn new(present: Handle<Shards>) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        let subscription = present.events(move |_, event| {
            // Ignore lag notices and changes to the table of owners, which matter only to watchers.
            if !matches!(event, Ok(ShardsEvent::Changed(..)) | Err(ResourceError::Lagged)) {
                let _ = sender.send(event);
            }
        });
        Membership {
            requests: Requests::new(present),
            process: None,
            events,
            _subscription: subscription,
            due: Vec::new(),
            tenures: BTreeMap::new(),
            backoffs: BTreeMap::new(),
        }
    }

    /// Joins as a member. Returns `true` if the process is active, and `false` if it is a standby.
    pub(super) async fn join(&mut self, join: &JoinWith) -> Result<bool, ShardsError> {
        let joining = self.requests.handle().command_numbered(join, |number| self.process = Some(number));
        Ok(joining.await?.1?)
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

    /// Creates a `Tenure` for each offered shard that doesn't already have one. The caller must run each
    /// `Tenure`, which claims the shard and runs its handler.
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

    /// Asks all tenures to stop.
    pub(super) fn stop_tenures(&self) {
        self.tenures.keys().for_each(|shard| self.recall(shard, ALL_GRANTS));
    }

    /// Submits a `Leave` without waiting for the response. The servers ignore all but the first one.
    pub(super) fn leave(&self, departure: Departure) {
        if let Some(process) = self.process {
            self.requests.handle().command_detached(&Leave { process, departure });
        }
    }

    /// Leaves, and waits until the cluster has applied the `Leave` and all earlier releases.
    ///
    /// If the cluster is unreachable, stops waiting once the session may have expired, because expiry has the
    /// same effect as leaving.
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
