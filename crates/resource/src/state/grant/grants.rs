//! The replicated holders and waiters of a lock-like resource. A *grant* is what a request holds, such as a
//! lock or some permits.

use std::marker::PhantomData;
use std::time::Duration;

use atomix_protocol::{Index, InstanceId, Sequence, SessionId, limits};
use atomix_session::{Participants, Slice, TimerId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::capacity::Capacity;
use crate::state::context::{Caller, Context};
use crate::state::delegation::{Held, Standing};
use crate::state::memory;
use crate::state::parts::WaitQueue;
use crate::state::resource::Deletion;
use crate::wire::grant::{GrantEvent, Refusal, Verdict, Wait};

/// The maximum number of requests that one call to `serve` grants, and of grants that one call to
/// `end_session` releases. This bounds the work per log entry.
const PER_ENTRY: usize = 1_024;

/// Implements the [`Resource`](crate::Resource) methods that a state with a [`Grants`] field needs.
///
/// Invoke this macro inside your `impl Resource` block. It generates `participants`, `session_ended`,
/// `timer_fired`, `deletion_asked`, `revocable_grants`, `revoke_grants` and `held_tokens`.
///
/// `$grants` is the name of the field. The optional `$detail` is a closure that describes a request to
/// operators, as in [`Grants::list_in`].
#[macro_export]
macro_rules! serve_grants {
    ($grants:tt) => {
        $crate::serve_grants!($grants, |_| "");
    };
    ($grants:tt, $detail:expr) => {
        fn participants(&self, list: &mut $crate::Participants) {
            self.$grants.list_in(list, $detail);
        }

        fn session_ended(
            &mut self,
            cx: &mut $crate::Context<'_>,
            session: $crate::SessionId,
        ) -> $crate::Slice {
            self.$grants.end_session(cx, session)
        }

        fn timer_fired(&mut self, cx: &mut $crate::Context<'_>, timer: $crate::TimerId) {
            self.$grants.timer_fired(cx, timer);
        }

        fn deletion_asked(&mut self, cx: &mut $crate::Context<'_>, force: bool) -> $crate::Deletion {
            self.$grants.deletion_asked(cx, force)
        }

        fn revocable_grants(
            &self,
            session: ::core::option::Option<$crate::SessionId>,
        ) -> ::core::option::Option<::std::vec::Vec<($crate::Caller, $crate::Index)>> {
            self.$grants.revocable(session)
        }

        fn revoke_grants(
            &mut self,
            cx: &mut $crate::Context<'_>,
            session: $crate::SessionId,
            through: $crate::Index,
        ) {
            self.$grants.revoke_from(cx, session, through);
        }

        fn held_tokens(&self) -> ::core::option::Option<::std::vec::Vec<$crate::Index>> {
            ::core::option::Option::Some(self.$grants.tokens().collect())
        }
    };
}

/// The replicated state of a lock-like resource: its current holders and a queue of waiting requests.
///
/// The [`Capacity`] `C` decides which requests can be granted at the same time, and `E` is the resource's
/// event type.
///
/// Requests are granted in the order in which they arrive. If the request at the front of the queue doesn't
/// fit, smaller requests behind it have to wait too. This ensures that no request starves.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(bound = "C: Capacity")]
pub struct Grants<C: Capacity, E = GrantEvent<()>> {
    capacity: C,
    /// The granted requests, each with its fencing token and what it holds.
    #[serde(with = "crate::state::ordered")]
    held: OrdMap<Caller, (Index, C::Wants)>,
    /// The entry number of the last call to `revoke`. Any grant in `held` whose token is at most this index
    /// was revoked, but hasn't been released yet.
    revoked: Index,
    /// The waiting requests. Invariant: unless `rest` is set, the request that is next in line wants more
    /// capacity than is free.
    queue: WaitQueue<C::Wants>,
    /// Set when `serve` reaches its limit on grants per log entry. The timer is due immediately, so that the
    /// next log entry can grant any remaining requests that fit.
    rest: Option<TimerId>,
    /// Set by a forced deletion. No more requests are granted, and the resource is deleted when the last
    /// grant is released.
    deleting: bool,
    #[serde(skip)]
    event: PhantomData<fn() -> E>,
}

impl<C: Capacity, E: From<GrantEvent<()>> + Serialize> Grants<C, E> {
    /// Creates a `Grants` with the given capacity, and with no holders or waiting requests.
    #[must_use]
    pub fn new(capacity: C) -> Self {
        let held = OrdMap::new();
        let queue = WaitQueue::default();
        let revoked = Index::ZERO;
        Grants { capacity, held, revoked, queue, rest: None, deleting: false, event: PhantomData }
    }

    /// Handles a new request by granting it, adding it to the queue or rejecting it.
    ///
    /// `request` must be the command that is being applied. If the request has to wait, its client receives
    /// the outcome later as an event.
    // Implements L4 of protocol/locks.md.
    pub fn request(
        &mut self,
        cx: &mut Context<'_>,
        request: Caller,
        wants: C::Wants,
        wait: Wait,
    ) -> Verdict<()> {
        if self.deleting {
            return Verdict::Refused(Refusal::Deleted);
        }
        if !self.capacity.can_hold(&wants) {
            return Verdict::Refused(Refusal::TooMany);
        }
        let fits = |wants: &C::Wants| self.capacity.clone().take(wants);
        if !self.queue.has_contender(cx, fits) && self.capacity.take(&wants) {
            self.hold(cx, request, wants);
            return Verdict::Granted(());
        }
        let limit = match wait {
            Wait::No | Wait::Milliseconds(0) => return Verdict::Refused(Refusal::Held),
            _ if self.queue.len() >= limits::LOCK_WAITERS => return Verdict::Refused(Refusal::QueueFull),
            Wait::Milliseconds(limit) => Some(Duration::from_millis(limit)),
            Wait::Forever => None,
        };
        self.queue.join(cx, request, wants, limit);
        Verdict::Waiting
    }

    /// Releases what a request holds, or removes the request from the queue. Returns `false` if the request
    /// was neither holding nor waiting.
    ///
    /// Waiting requests that now fit are granted in the same log entry. Calling this method again for the
    /// same request has no effect.
    // Implements L5 of protocol/locks.md.
    pub fn leave(&mut self, cx: &mut Context<'_>, request: Caller) -> bool {
        let left = self.take_back(request) || self.queue.leave(cx, request).is_some();
        if left {
            self.serve(cx);
        }
        left
    }

    /// Releases what an ended session held, and removes its waiting requests.
    ///
    /// Call this method from [`Resource::session_ended`](crate::Resource::session_ended), and return its
    /// result.
    pub fn end_session(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        let grants = self.held.range(first..).map(|(request, _)| *request);
        let ended: Vec<_> = grants.take_while(|request| request.session == session).take(PER_ENTRY).collect();
        for request in &ended {
            self.take_back(*request);
        }
        let waits = self.queue.end_session(cx, session);
        let slice = if ended.len() < PER_ENTRY { waits } else { Slice::More };
        // `serve` removes all of an ended session's requests from the front of the queue, which could be too
        // much work for one cleanup step. Call it only if capacity was freed or the cleanup is finished.
        if !ended.is_empty() || slice == Slice::Done {
            self.serve(cx);
        }
        slice
    }

    /// Handles a timer, for example by rejecting a waiting request whose timeout has expired.
    ///
    /// Call this method from [`Resource::timer_fired`](crate::Resource::timer_fired).
    pub fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        if self.rest == Some(timer) {
            self.rest = None;
        } else if let Some(request) = self.queue.timed_out(cx, timer) {
            decide::<E>(cx, request, Verdict::Refused(Refusal::TimedOut));
        }
        self.serve(cx);
    }

    /// Decides whether the resource can be deleted.
    ///
    /// Call this method from [`Resource::deletion_asked`](crate::Resource::deletion_asked), and return its
    /// result.
    ///
    /// A resource that has holders can be deleted only with `force`. In that case, this method revokes
    /// everything that is held, and the resource is deleted once the holders have released it.
    pub fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        if self.held.is_empty() {
            self.refuse_all(cx, Refusal::Deleted);
            return Deletion::Now;
        }
        if !force {
            return Deletion::InUse;
        }
        self.deleting = true;
        self.refuse_all(cx, Refusal::Deleted);
        self.revoke(cx);
        Deletion::Later
    }

    /// Rejects all waiting requests, and sends `refusal` to their clients as the reason.
    pub fn refuse_all(&mut self, cx: &mut Context<'_>, refusal: Refusal) {
        while let Some((request, _)) = self.queue.first(cx) {
            self.queue.leave(cx, request);
            decide::<E>(cx, request, Verdict::Refused(refusal));
        }
    }

    /// Calls `change` to modify the capacity, and then grants the waiting requests that now fit. Returns the
    /// result of `change`.
    ///
    /// If the capacity may shrink, use [`Grants::resize`] instead.
    pub fn change<T>(&mut self, cx: &mut Context<'_>, change: impl FnOnce(&mut C) -> T) -> T {
        let changed = change(&mut self.capacity);
        self.serve(cx);
        changed
    }

    /// Calls `change` to modify a capacity that may shrink, and then grants the waiting requests that now
    /// fit. Returns the result of `change`.
    ///
    /// Unlike [`Grants::change`], this method first rejects the waiting requests that can never fit again,
    /// with [`Refusal::TooMany`]. Those requests would otherwise block everything behind them in the queue.
    /// Current holders keep what they have.
    ///
    /// ```
    /// use atomix_resource::Context;
    /// use atomix_resource::grant::{Capacity, Grants};
    ///
    /// /// Replaces the capacity. In `new`, whatever is currently held must already be marked as taken.
    /// fn replace<C: Capacity>(grants: &mut Grants<C>, cx: &mut Context<'_>, new: C) -> C {
    ///     grants.resize(cx, |capacity| std::mem::replace(capacity, new))
    /// }
    /// ```
    pub fn resize<T>(&mut self, cx: &mut Context<'_>, change: impl FnOnce(&mut C) -> T) -> T {
        let changed = change(&mut self.capacity);
        let too_large = self.queue.wants().filter(|(_, wants)| !self.capacity.can_hold(wants));
        let too_large: Vec<Caller> = too_large.map(|(request, _)| request).collect();
        for request in too_large {
            self.queue.leave(cx, request);
            if !cx.has_ended(request.session) {
                decide::<E>(cx, request, Verdict::Refused(Refusal::TooMany));
            }
        }
        self.serve(cx);
        changed
    }

    /// Returns the capacity, which tracks how much is free.
    #[must_use]
    pub fn capacity(&self) -> &C {
        &self.capacity
    }

    /// Returns the estimated size of the holders and the waiting requests.
    #[doc(hidden)]
    #[must_use]
    pub fn size(&self) -> crate::state::size::StateSize {
        let size = crate::state::size::StateSize::of_requests(self.held.len() + self.queue.len());
        // Most locks have one holder, which leaves the rest of its tree node unused.
        let node = if self.held.is_empty() { 0 } else { memory::node::<(Caller, (Index, C::Wants))>() };
        size.with_memory(size.memory as usize + node)
    }

    /// Returns the current status of a request.
    ///
    /// If the request holds something, the status includes its fencing token only if `is_exclusive` returns
    /// `true`.
    #[doc(hidden)]
    #[must_use]
    pub fn standing(&self, request: Caller, is_exclusive: impl FnOnce(&C::Wants) -> bool) -> Standing {
        match self.held.get(&request) {
            Some((token, _)) if *token <= self.revoked => Standing::Revoked,
            Some((token, wants)) => {
                Standing::Held(Held { token: is_exclusive(wants).then_some(*token), ..Held::default() })
            }
            None => self.queue.standing(request),
        }
    }

    /// Revokes everything that is currently held, and notifies the holders.
    ///
    /// Waiting requests get the revoked capacity only after its holders have released it or lost their
    /// sessions.
    // Implements L3 of protocol/locks.md.
    pub fn revoke(&mut self, cx: &mut Context<'_>) {
        self.revoked = cx.index();
        cx.publish(self.held.keys().copied(), &E::from(GrantEvent::Revoked { through: self.revoked }));
    }

    /// Returns the request and fencing token of each holder that an operator can revoke.
    ///
    /// Call this method from [`Resource::revocable_grants`](crate::Resource::revocable_grants). If `session`
    /// is set, the list contains only that session's requests. The result is `None` if [`Capacity::IS_HELD`]
    /// is `false`.
    #[must_use]
    pub fn revocable(&self, session: Option<SessionId>) -> Option<Vec<(Caller, Index)>> {
        let first = session.unwrap_or(SessionId(0));
        let from =
            self.held.range(Caller { session: first, instance: InstanceId(0), sequence: Sequence::ZERO }..);
        let selected =
            from.take_while(|(request, _)| session.is_none_or(|session| session == request.session));
        C::IS_HELD.then(|| selected.map(|(request, (token, _))| (*request, *token)).collect())
    }

    /// Notifies a session that its locks or permits were revoked. This applies to those with fencing tokens
    /// up to and including `through`.
    ///
    /// Call this method from [`Resource::revoke_grants`](crate::Resource::revoke_grants). The locks or
    /// permits count as held until the session releases them. The session's waiting requests move to the end
    /// of the queue, so that the session doesn't immediately get the same lock back.
    pub fn revoke_from(&mut self, cx: &mut Context<'_>, session: SessionId, through: Index) {
        let grants = self.revocable(Some(session)).into_iter().flatten();
        let holders = grants.filter(|(_, token)| *token <= through).map(|(request, _)| request);
        cx.publish(holders, &E::from(GrantEvent::Revoked { through }));
        if self.queue.demote(session) {
            self.serve(cx);
        }
    }

    /// Returns an iterator over the current holders. Each item consists of the request, its fencing token and
    /// what it holds.
    ///
    /// The iterator leaves out holders that were revoked by [`Grants::revoke`].
    pub fn held(&self) -> impl Iterator<Item = (Caller, Index, &C::Wants)> + '_ {
        let held = self.held.iter().map(|(request, (index, wants))| (*request, *index, wants));
        held.filter(|(_, index, _)| *index > self.revoked)
    }

    /// Returns an iterator over the fencing tokens of all current holders.
    ///
    /// The token of a revoked holder is included until it is released, because there can't be a newer holder
    /// before then.
    pub fn tokens(&self) -> impl Iterator<Item = Index> + '_ {
        self.held.values().map(|(token, _)| *token)
    }

    /// Adds the holders and the waiting requests to `list`, so that operators can see them.
    ///
    /// Call this method from [`Resource::participants`](crate::Resource::participants). `detail` should
    /// describe in a few words what a request holds or is waiting for. A revoked holder remains listed until
    /// it releases what it holds.
    pub fn list_in<D: AsRef<str>>(&self, list: &mut Participants, detail: impl Fn(&C::Wants) -> D) {
        for (request, (token, wants)) in &self.held {
            let holder = list.holder(request.session).detail(detail(wants));
            holder.token(*token).since_entry(*token).revoked(*token <= self.revoked);
        }
        self.queue.list_in(list, detail);
    }

    /// Returns the queue of waiting requests.
    #[must_use]
    pub fn queue(&self) -> &WaitQueue<C::Wants> {
        &self.queue
    }

    /// Moves a waiting request to the front of the queue, and grants it if it fits. Returns `false` if the
    /// request wasn't in the queue.
    pub fn promote(&mut self, cx: &mut Context<'_>, request: Caller) -> bool {
        let waits = self.queue.promote(request);
        self.serve(cx);
        waits
    }

    /// Returns `true` if there are no holders and no waiting requests.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.held.is_empty() && self.queue.is_empty()
    }

    fn hold(&mut self, cx: &mut Context<'_>, request: Caller, wants: C::Wants) {
        if C::IS_HELD {
            self.held.insert(request, (cx.grant_token(), wants));
        }
    }

    fn take_back(&mut self, request: Caller) -> bool {
        let Some((_, wants)) = self.held.remove(&request) else { return false };
        self.capacity.give_back(&wants);
        true
    }

    /// Grants waiting requests in queue order, and stops at the first one that doesn't fit.
    #[doc(hidden)]
    // Implements L1 of protocol/locks.md.
    pub fn serve(&mut self, cx: &mut Context<'_>) {
        if self.deleting && self.held.is_empty() {
            cx.finish_deletion();
        }
        let mut place = Index::ZERO;
        for _ in 0..PER_ENTRY {
            let fits = |wants: &C::Wants| self.capacity.clone().take(wants);
            let next = if C::IS_HELD {
                self.queue.next_holder_from(cx, &mut place, fits)
            } else {
                self.queue.first(cx)
            };
            let Some((request, wants)) = next else { return };
            if !self.capacity.take(wants) {
                return;
            }
            if let Some(wants) = self.queue.leave(cx, request) {
                self.hold(cx, request, wants);
            }
            decide::<E>(cx, request, Verdict::Granted(()));
        }
        if self.rest.is_none() {
            self.rest = Some(cx.set_timer(cx.time()));
        }
    }
}

fn decide<E: From<GrantEvent<()>> + Serialize>(cx: &mut Context<'_>, request: Caller, verdict: Verdict<()>) {
    cx.publish([request], &E::from(GrantEvent::Decided { request: request.sequence, verdict }));
}
