//! The compare-and-swap loop of maps and values, which pipelines a client's waiting updates of one key.
//!
//! The first update in a key's queue is the *leader*. It reads the key and runs its own closure. It then
//! offers the resulting *draft* to each waiting update in turn, and submits the writes of the whole *batch*
//! without waiting for replies. The first write requires the version that was read, and each later one
//! requires the value of the write before it. Every write thus replaces exactly the value that its closure
//! saw.
//!
//! The writes can't share a log entry, because they would share a version. A watcher that saw an earlier
//! value could then pass its version to `replace_if`, and overwrite the later ones.
//!
//! Each closure runs in its own caller's future. It can therefore borrow, doesn't need to be `Send`, and
//! affects only its own caller if it panics.
//!
//! If a write fails its condition, its member returns to the queue, in which it kept its place. If a member
//! is canceled before the batch is submitted, later closures have already seen its change. The leader then
//! writes only its own change, and the others return to the queue.

use std::mem::replace;
use std::pin::Pin;
use std::time::Duration;

use atomix_protocol::{Effect, HasEffect, Index, InstanceId, LocalTime, SessionId};
use atomix_session::{Session, SessionState};
use bytes::Bytes;
use futures_lite::future::or;
use tokio::sync::oneshot;

use super::batch::{Batch, Change, Draft, Offer, SharedWrites, Stake};
use super::queue::Ticket;
use super::{Update, Updates, hold};
use crate::client::handle::Handle;
use crate::error::ResourceError;
use crate::state::resource::Resource;
use crate::wire::fencing::FencingToken;
use crate::wire::ttl::Lifetime;

/// How long the closures of a batch may take together. This limits the delay that a slow closure, or a future
/// that the application has stopped polling, can cause for the updates ahead of it.
const GATHERING: Duration = Duration::from_millis(25);

/// An encoded value and its version.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The encoded value.
    pub value: Bytes,
    /// The entry number of the command that wrote the value.
    pub version: Index,
}

/// What an update decided to do with the current value, along with the result `T` to return to its caller.
#[derive(Debug)]
pub enum Next<T> {
    /// Store this value, or remove the value if it is `None`.
    Write(Option<Bytes>, T),
    /// Leave the value unchanged.
    Keep(T),
}

/// Everything other than the value that determines what a write does. Updates can share a batch only if their
/// terms are equal.
#[derive(Debug, PartialEq, Eq)]
pub struct Terms {
    /// The queues use only the checksum of a key, which isn't unique.
    key: Bytes,
    fence: Option<FencingToken>,
    lifetime: Lifetime,
    route: Route,
}

/// Where a handle sends its commands.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) session: SessionId,
    pub(crate) instance: InstanceId,
    /// Whether the handle continues in the client's next session.
    pub(crate) is_recovering: bool,
}

impl Terms {
    /// Returns the terms of a write through `handle`, or `None` if it can't be part of a batch.
    #[must_use]
    pub fn of<R: Resource>(
        handle: &Handle<R>,
        key: &Bytes,
        fence: Option<FencingToken>,
        lifetime: Lifetime,
    ) -> Option<Self> {
        Some(Terms { route: handle.route_of_shared_writes()?, key: key.clone(), fence, lifetime })
    }
}

/// A key that [`Updates::exchange`] can read and write.
pub trait Exchangeable: Sync {
    /// The error of the resource's handle.
    type Error: From<ResourceError> + HasEffect + Clone + Send + Sync + 'static;

    /// Returns the session of the handle.
    fn session(&self) -> &dyn Session;

    /// Returns the encoded key.
    fn key(&self) -> &[u8];

    /// See [`Terms::of`].
    fn terms(&self) -> Option<Terms>;

    /// Reads the key with [`Update::read`] or [`Update::read_unreserved`].
    fn read(
        &self,
        update: &mut Update<'_>,
    ) -> impl Future<Output = Result<Option<Stored>, ResourceError>> + Send;

    /// Immediately submits a write of `value`, on the condition that the key still has `version`. In both
    /// arguments, `None` means that the key is absent. The future returns whether the condition was met.
    fn write(&self, value: Option<Bytes>, version: Option<Index>) -> ConditionalWrite<Self::Error>;

    /// Like `write`, but on the condition that the key has the value `previous`. See [`Updates::swap`].
    fn write_after(&self, previous: Bytes, value: Option<Bytes>) -> ConditionalWrite<Self::Error>;
}

/// The future that [`Exchangeable::write`] returns.
pub type ConditionalWrite<E> = Pin<Box<dyn Future<Output = Result<bool, E>> + Send>>;

impl Updates {
    /// Atomically updates a key. `decide` receives the current value, and runs again if the attempt fails.
    ///
    /// # Errors
    /// Returns the error of `decide`, of the read or of the write.
    #[doc(hidden)]
    pub async fn exchange<K: Exchangeable, T>(
        &self,
        target: &K,
        mut decide: impl FnMut(Option<&Stored>) -> Result<Next<T>, K::Error>,
    ) -> Result<T, K::Error> {
        // This function is compiled once per closure, so as much logic as possible lives in `Update`.
        let mut run = |update: &Update<'_>, stored: Option<&Stored>| match update.decide(|| decide(stored)) {
            Ok(Next::Write(value, result)) => (Change::To(value), Ok(result)),
            Ok(Next::Keep(result)) => (Change::None, Ok(result)),
            Err(error) => (Change::None, Err(error)),
        };
        let mut update = self.enqueue(target.session(), target.key(), target.terms());
        while let Some(offer) = update.next_offer().await {
            update.begin_attempt_in(&offer.batch)?;
            let (change, result) = run(&update, offer.stored.as_ref());
            if update.follow::<K::Error>(offer, change).await? {
                return result;
            }
        }
        loop {
            let last_before_read = self.queues().last_number;
            let stored = target.read(&mut update).await?;
            let bounds = Bounds { last_before_read, deadline: update.session.now() + GATHERING };
            let (change, result) = run(&update, stored.as_ref());
            if update.lead(target, stored, change, bounds).await? {
                return result;
            }
        }
    }
}

/// Limits which updates a leader invites.
#[derive(Clone, Copy)]
struct Bounds {
    /// The number of the last update that began before the leader sent its read.
    last_before_read: u64,
    deadline: LocalTime,
}

impl Bounds {
    fn allow(self, member: Ticket, draft: &Draft, now: LocalTime) -> bool {
        // The read may be too old for an update that began later. It can join only if the batch will write,
        // because the write's condition proves that the read is still current.
        let is_linearizable = member.number <= self.last_before_read || !draft.writes.is_empty();
        is_linearizable && !draft.is_complete() && now < self.deadline
    }
}

impl Update<'_> {
    /// Completes a leader's attempt, whose closure made the change `own` to `stored`. Returns whether the
    /// closure's result is final.
    async fn lead<K: Exchangeable>(
        &mut self,
        target: &K,
        stored: Option<Stored>,
        own: Change,
        bounds: Bounds,
    ) -> Result<bool, K::Error> {
        let version = stored.as_ref().map(|stored| stored.version);
        let mut draft = Draft::new(stored);
        draft.apply(own.clone());
        let stake = self.gather(&mut draft, bounds).await.filter(|_| !draft.writes.is_empty());
        let submit = || {
            let mut previous = None;
            let write = |value: Option<Bytes>| match replace(&mut previous, value.clone()) {
                Some(previous) => target.write_after(previous, value),
                None => target.write(value, version),
            };
            draft.writes.into_iter().map(write).collect()
        };
        let shared = stake.and_then(|stake| stake.0.submit(submit));
        // Without a change of its own, the leader's result depends only on the read.
        let Change::To(own) = own else { return Ok(true) };
        if let Some(writes) = shared {
            self.end_reservation();
            return self.settle(writes, 0).await;
        }
        let write = target.write(own, version);
        self.end_reservation();
        write.await
    }

    /// Lets the waiting updates change `draft`, one after another. Returns `None` if none of them joined.
    async fn gather(&self, draft: &mut Draft, bounds: Bounds) -> Option<Stake> {
        let next_member = |previous, draft: &Draft| {
            let member = self.updates.queues().next_member(self.ticket, previous)?;
            bounds.allow(member, draft, self.session.now()).then_some(member)
        };
        let mut next = Some(next_member(self.ticket, draft)?);
        let stake = Stake::in_new_batch(self.closure.reads());
        let mut timeout = self.session.sleep_until(bounds.deadline);
        let mut has_members = false;
        while let Some(member) = next {
            let (reply, mut replied) = oneshot::channel();
            let (stored, position) = (draft.stored.clone(), draft.writes.len());
            let offer = Offer { batch: stake.0.clone(), stored, position, reply };
            self.updates.queues().offer(member, offer);
            let in_time = or(async { Some((&mut replied).await.ok()) }, async {
                timeout.as_mut().await;
                None
            });
            let in_time = in_time.await;
            next = in_time.is_some().then_some(member);
            // The member may have replied since the timeout, and then believes that it has joined.
            let change = in_time.unwrap_or_else(|| {
                replied.close();
                replied.try_recv().ok()
            });
            // There is no change if the member was canceled, panicked or is too slow.
            if let Some(change) = change {
                draft.apply(change);
                has_members = true;
            }
            next = next.and_then(|previous| next_member(previous, draft));
        }
        has_members.then_some(stake)
    }

    /// Starts an attempt that depends on the read of a batch's leader.
    ///
    /// Fails if the previous attempt may have failed because of a write that the closure itself made.
    fn begin_attempt_in(&self, batch: &Batch) -> Result<(), ResourceError> {
        batch.reads.iter().try_for_each(|read| self.note(read.clone()))
    }

    /// Completes a member's attempt, whose closure made `change` to the offered draft. Returns whether the
    /// closure's result is final.
    async fn follow<E: HasEffect + Clone + 'static>(&self, offer: Offer, change: Change) -> Result<bool, E> {
        let Offer { batch, position, reply, .. } = offer;
        let is_writer = matches!(change, Change::To(_));
        let has_joined = reply.send(change).is_ok();
        let stake = (has_joined && is_writer).then(|| Stake(batch.clone()));
        self.closure.end_attempt();
        if !is_writer && position == 0 {
            return Ok(true);
        }
        if !has_joined {
            return Ok(false);
        }
        // The timeout matters only if the application has stopped polling the leader.
        or(batch.closed(), self.session.sleep_until(self.session.now() + hold())).await;
        let Some(writes) = batch.abandon() else { return Ok(false) };
        drop(stake);
        if is_writer {
            self.settle(writes, position).await
        } else {
            // This update wrote nothing, so it can simply run again, even if the write's outcome is unknown.
            Ok(matches!(writes.await[position - 1], Ok(true)))
        }
    }

    /// Waits for a batch's writes. Returns whether this update's own one, at `position`, took effect.
    async fn settle<E: HasEffect + Clone + 'static>(
        &self,
        writes: SharedWrites,
        position: usize,
    ) -> Result<bool, E> {
        let outcomes = writes.await;
        match &outcomes[position] {
            Ok(true) => return Ok(true),
            Ok(false) if outcomes[..position].iter().all(Result::is_ok) => return Ok(false),
            Ok(false) => {}
            Err(error) => {
                let error: &E =
                    error.downcast_ref().expect("equal terms should imply the same resource type");
                // A plain write is smaller, so it may still fit. In an outage, though, another attempt would
                // only time out again.
                let is_connected = self.session.state() == SessionState::Connected;
                if position == 0 || error.effect() != Effect::NotDone || !is_connected {
                    return Err(error.clone());
                }
            }
        }
        // Whatever rejected one write, such as a quota, would probably waste the next batch as well.
        self.updates.queues().isolate(self.ticket);
        Ok(false)
    }
}
