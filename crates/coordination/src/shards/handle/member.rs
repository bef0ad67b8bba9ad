//! Runs a shard member. The member runs a handler for each shard that it owns, and rejoins whenever the
//! client recovers from a lost session.

use std::error::Error;
use std::fmt;
use std::future::{pending, poll_fn};
use std::panic::Location;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use atomix_resource::{Backoff, Bytes, Handle, LocalTime, ResourceError};
use futures_lite::future::or;

use super::in_order::InOrder;
use super::membership::Membership;
use super::shard::Shard;
use crate::shards::DATA_BYTES;
use crate::shards::error::ShardsError;
use crate::shards::layout::{ShardId, check_name, rank_of};
use crate::shards::op::{Departure, Join, JoinWith, ShardsRefusal, Terms};
use crate::shards::state::Shards;
use crate::waiting::unless;

/// The default for [`ShardMember::grace`].
const GRACE: Duration = Duration::from_secs(10);
/// The default for [`ShardMember::stop_timeout`].
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The extra time, beyond the stop timeout, that a member waits for the cluster to confirm that it left.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The result that a shard's handler returns. The error is boxed, so you can use `?` with any error type that
/// is `Send` and `Sync`.
pub type HandlerResult = Result<(), Box<dyn Error + Send + Sync>>;

/// A builder for a shard member, which joins when you run it.
///
/// You get this builder from [`DistributedShards::member`](crate::DistributedShards::member). Adjust its
/// settings, and then call a method such as [`ShardMember::run_spawned_until`].
#[must_use = "a member doesn't join until you run it"]
pub struct ShardMember {
    handle: Handle<Shards>,
    name: String,
    data: Result<Bytes, ResourceError>,
    grace: Duration,
    /// The stop timeout, or `None` if handlers are never canceled.
    stop_timeout: Option<Duration>,
    release: Option<String>,
    location: &'static Location<'static>,
}

/// The next thing that a running member has to handle.
enum Step {
    Stop(Departure),
    Event(Result<(), ShardsError>),
    TenureEnded(ShardId, Result<Duration, ResourceError>),
}

/// # Settings
impl ShardMember {
    /// Sets the version of your application, such as a version number or an image tag. The cluster uses the
    /// version during a rolling deployment, so that each shard usually has to move only once.
    ///
    /// While members are running different versions, the cluster postpones rebalancing and treats the version
    /// that joined most recently as the new one:
    ///
    /// - The new version initially takes just one shard from the other members, so that a canary has some
    ///   work. That shard is never taken from a member that has only one.
    /// - When a member leaves, members that run the new version are the first choice for its shards.
    /// - A new member of the longest-running version gets its share immediately, unless that version is in a
    ///   crash loop.
    ///
    /// Rebalancing resumes when only one version is left, or two minutes after a member last left or a member
    /// of a newer version joined. No member goes without its share for longer than those two minutes.
    ///
    /// The cluster doesn't compare version numbers, so a rollback works in the same way. During a [crash
    /// loop](crate::shards#crash-loops), a new member may first have to wait for two session timeouts.
    pub fn release(self, release: impl Into<String>) -> Self {
        ShardMember { release: Some(release.into()), ..self }
    }

    /// Sets the restart grace period, which is how long the cluster reserves this member's shards while it
    /// waits for the member to restart. The default is 10 seconds.
    ///
    /// The grace period starts when this process leaves or its session ends. Nobody works on the shards
    /// during that time, so you should set it to zero if fast failover matters more than avoiding moves
    /// during a restart.
    pub fn grace(self, grace: Duration) -> Self {
        ShardMember { grace, ..self }
    }

    /// Sets how long a handler can keep running after [`Shard::stopping`] resolves. When the time is up, the
    /// handler is canceled and the shard moves. The default is 5 seconds.
    ///
    /// A handler that blocks its thread can't be canceled. If the shard still hasn't been released 5 seconds
    /// after the stop timeout, the cluster [revokes](atomix_resource::revocation) it. If the client doesn't
    /// release the shard then either, the cluster ends the client's session, and the shard moves after the
    /// session timeout.
    pub fn stop_timeout(self, limit: Duration) -> Self {
        ShardMember { stop_timeout: Some(limit), ..self }
    }

    /// Lets each handler run until it returns, even after its shard is lost. This replaces the [stop
    /// timeout](ShardMember::stop_timeout).
    ///
    /// Use this setting for work that doesn't stop when a future is dropped, such as a thread or a child
    /// process. Your handler must stop that work itself when [`Shard::stopping`] resolves. The shard moves
    /// only after the handler returns or the session ends.
    pub fn never_drop_handlers(self) -> Self {
        ShardMember { stop_timeout: None, ..self }
    }
}

/// # Running handlers that borrow
impl ShardMember {
    /// Joins as a member and runs until `stop` resolves. For each shard that the member owns, this method
    /// runs a clone of `handler`. It doesn't spawn any tasks.
    ///
    /// All handlers run inside the returned future, as they would with `join!`. They can therefore borrow
    /// local data and don't need to be `Send`. However, they share one core, and a handler that blocks delays
    /// all the others.
    ///
    /// In all other respects, this method works like [`run_spawned_until`](Self::run_spawned_until).
    ///
    /// # Errors
    /// Fails for the same reasons as [`ShardMember::run_spawned_until`].
    pub async fn run_until<H>(
        self,
        stop: impl Future<Output = Departure>,
        handler: H,
    ) -> Result<(), ShardsError>
    where
        H: AsyncFnOnce(Shard) -> HandlerResult + Clone,
    {
        let join = self.join_command()?;
        let mut stop = pin!(stop);
        let mut backoff = Backoff::default();
        loop {
            let own_handler = handler.clone();
            let error = match self.run_in_session(&join, stop.as_mut(), own_handler).await {
                Err(ShardsError::Resource(error)) => error,
                ended => return ended,
            };
            tracing::info!(
                path = self.handle.path(),
                member = self.name,
                %error,
                "an error interrupted this member's work on its shards"
            );
            match unless(stop.as_mut(), self.handle.wait_to_retry(error, &mut backoff)).await {
                Some(waited) => waited?,
                None => return Ok(()),
            }
        }
    }

    /// Joins as a member and runs until an error occurs. For each shard that the member owns, this method
    /// runs a clone of `handler`. It doesn't spawn any tasks.
    ///
    /// If you need to shut the member down gracefully, use [`run_until`](Self::run_until) instead.
    ///
    /// # Errors
    /// Fails for the same reasons as [`ShardMember::run_spawned_until`].
    pub async fn run<H>(self, handler: H) -> Result<(), ShardsError>
    where
        H: AsyncFnOnce(Shard) -> HandlerResult + Clone,
    {
        self.run_until(pending(), handler).await
    }
}

impl ShardMember {
    #[track_caller]
    pub(super) fn new(handle: Handle<Shards>, name: &str, data: Result<Bytes, ResourceError>) -> Self {
        let location = Location::caller();
        ShardMember {
            handle,
            name: name.into(),
            data,
            grace: GRACE,
            stop_timeout: Some(STOP_TIMEOUT),
            release: None,
            location,
        }
    }

    pub(super) fn drops_handlers(&self) -> bool {
        self.stop_timeout.is_some()
    }

    /// Checks the settings, and returns the command that joins with them.
    #[doc(hidden)]
    pub fn join_command(&self) -> Result<JoinWith, ShardsError> {
        [&self.name].into_iter().chain(&self.release).try_for_each(|name| check_name(name))?;
        let data = self.data.clone()?;
        if data.len() > DATA_BYTES {
            return Err(ShardsRefusal::DataTooLarge.into());
        }
        let milliseconds =
            |time: Duration| time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX);
        let terms = Terms {
            stop_timeout_ms: self.stop_timeout.map(milliseconds),
            release: self.release.clone(),
            rank: rank_of(self.handle.path(), &self.name),
        };
        Ok(JoinWith {
            join: Join { name: self.name.clone(), data, grace_ms: milliseconds(self.grace) },
            terms,
        })
    }

    /// Joins in the client's current session, and runs handlers until `stop` resolves or an error occurs.
    async fn run_in_session<H>(
        &self,
        join: &JoinWith,
        mut stop: Pin<&mut impl Future<Output = Departure>>,
        handler: H,
    ) -> Result<(), ShardsError>
    where
        H: AsyncFnOnce(Shard) -> HandlerResult + Clone,
    {
        let mut membership = Membership::new(self.handle.present());
        let session = self.handle.session();
        let joined = or(async { Ok(membership.join(join).await) }, async { Err(stop.as_mut().await) }).await;
        let stopped_at = match joined {
            Ok(reply) => {
                if !reply? {
                    tracing::warn!(
                        path = self.handle.path(),
                        member = self.name,
                        "another process is using this member name; waiting for that process to leave or \
                         lose its session"
                    );
                }
                self.work(&mut membership, stop, handler).await?
            }
            Err(departure) => {
                membership.leave(departure);
                session.now()
            }
        };
        // A handler that blocks its thread may have overrun the stop timeout, so make sure that the cluster
        // still gets a full `LEAVE_TIMEOUT` to respond.
        let due = session.now().max(stopped_at + self.stop_timeout.unwrap_or(Duration::MAX));
        unless(session.sleep_until(due + LEAVE_TIMEOUT), membership.finish()).await;
        Ok(())
    }

    /// Claims each shard that is offered and runs its handler, until `stop` resolves or an error occurs. Then
    /// waits for all of that work to finish. On success, returns the time when `stop` resolved.
    async fn work<H>(
        &self,
        membership: &mut Membership,
        mut stop: Pin<&mut impl Future<Output = Departure>>,
        handler: H,
    ) -> Result<LocalTime, ShardsError>
    where
        H: AsyncFnOnce(Shard) -> HandlerResult + Clone,
    {
        let mut tenures = InOrder::default();
        let end = loop {
            for tenure in membership.begin_tenures(self.stop_timeout, self.location) {
                tenures.push(tenure.run(handler.clone()));
            }
            let step = poll_fn(|cx| {
                if let Poll::Ready(departure) = stop.as_mut().poll(cx) {
                    return Poll::Ready(Step::Stop(departure));
                }
                if let Poll::Ready(event) = membership.poll_event(cx) {
                    return Poll::Ready(Step::Event(event));
                }
                match tenures.poll_next(cx) {
                    Poll::Ready(Some((shard, ended))) => Poll::Ready(Step::TenureEnded(shard, ended)),
                    Poll::Ready(None) | Poll::Pending => Poll::Pending,
                }
            });
            match step.await {
                Step::Event(Ok(())) => {}
                Step::TenureEnded(shard, Ok(backoff)) => membership.tenure_ended(shard, backoff),
                Step::Event(Err(error)) => break Err(error),
                Step::TenureEnded(_, Err(error)) => break Err(error.into()),
                Step::Stop(departure) => break Ok(departure),
            }
        };
        // For a handoff, leave first, so that each shard moves as soon as its own handler stops. For a
        // restart, leave only after all handlers stop, so that slow handlers don't use up the grace period.
        if end == Ok(Departure::HandOver) {
            membership.leave(Departure::HandOver);
        }
        let stopped_at = self.handle.session().now();
        membership.stop_tenures();
        while poll_fn(|cx| tenures.poll_next(cx)).await.is_some() {}
        end.map(|_| stopped_at)
    }
}

impl fmt::Debug for ShardMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardMember")
            .field("path", &self.handle.path())
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
