//! The agent, which calls resources on behalf of one delegated session, as a client and its guards would.

mod asking;
mod ending;
mod watching;

use std::time::Duration;

use atomix_protocol::client::EndReason;
use atomix_protocol::envelope::OperationStatus;
use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, InstanceId, SessionId};
use atomix_session::Context as EntryContext;
use bytes::Bytes;

use super::session::{Delegate, Lost, PollId, Promised, Stage};
use crate::server::registry::Registry;
use crate::server::registry::journal::Command;
use crate::server::registry::state::Slot;
use crate::state::context::Caller;
use crate::state::delegation::{Commands, Standing};
use crate::state::operation::Reply;
use crate::wire::delegation::{Action, Answer, Call, Loss, Name, Promise, REQUEST, Renewal};

/// Once a log entry has published this many bytes of events, it stops releasing grants automatically. Each
/// release may deliver another task to the same worker, and all of the entry's events for that worker must
/// fit in one frame.
const EVENT_BYTES: u64 = 256 << 10;

/// Selects the commands that are allowed for one purpose: requesting a grant, changing it or ending it.
type Step = fn(Commands) -> &'static [u16];

const REQUESTING: Step = |commands| commands.requests;
const CHANGE: Step = |commands| commands.changes;
const ENDING: Step = |commands| commands.endings;

/// A delegated session that was temporarily taken out of the table, with everything needed to act for it.
pub(super) struct Agent<'a, 'e> {
    pub(super) registry: &'a mut Registry,
    pub(super) cx: &'a mut EntryContext<'e>,
    pub(super) id: SessionId,
    pub(super) session: &'a mut Delegate,
}

/// Returns the minimum number of milliseconds that will elapse between `now` and `until`. This is one less
/// than their difference, because cluster time counts only whole milliseconds (T2).
fn validity(now: ClusterTime, until: ClusterTime) -> u64 {
    until.0.saturating_sub(now.0).saturating_sub(1)
}

impl Agent<'_, '_> {
    /// Performs an action that the caller sent through the session `gateway`.
    pub(super) fn act(&mut self, gateway: SessionId, action: Action) -> Answer {
        // A gateway listens again by itself, so that doesn't show that the caller is alive.
        if !matches!(action, Action::Listen(_)) {
            self.session.last_request = self.cx.time();
        }
        self.sweep();
        match action {
            Action::Close => {
                self.registry.state.delegations.end(self.id, EndReason::Closed);
                Answer::Done
            }
            Action::Renew => Answer::Renewed(self.renew()),
            Action::Listen(poll) => self.listen(PollId(gateway, poll)),
            Action::Ask(ask, poll) => self.ask(*ask, gateway, poll),
            Action::Contend(ask, poll) => self.contend(*ask, gateway, poll),
            Action::Resume(name, terms, poll) => self.resume(&name, terms, gateway, poll),
            Action::Abandon(name, poll) => self.abandon(&name, gateway, poll),
            Action::Watch(name, poll) => self.watch(&name, gateway, poll),
            Action::Withdraw(name) => self.withdraw(&name),
            Action::End { name, number, how, call } => self.end(&name, number, how, call),
            Action::Extend(name, number, call) => self.extend(&name, number, &call),
        }
    }

    fn renew(&mut self) -> Renewal {
        let mut held =
            Vec::from_iter(self.session.grants().map(|(instance, _, grant)| (grant.number, instance)));
        held.sort_unstable();
        let valid_ms = validity(self.cx.time(), self.session.promised_until());
        let mut renewal = Renewal { valid_ms, grants: Vec::new(), lost: Vec::new() };
        for (number, instance) in held {
            renewal
                .grants
                .extend(self.promise(instance).map(|grant| Promise { data: Bytes::new(), ..grant }));
            let holding = &self.session.holdings[&instance];
            let loss = |Lost { is_revoked, .. }| Loss { number, name: holding.name.clone(), is_revoked };
            renewal.lost.extend(holding.loss().map(loss));
        }
        renewal
    }

    /// Guarantees that the caller can rely on a grant for some time, or extends an earlier guarantee (L31).
    /// Returns `None` if the grant was lost.
    fn promise(&mut self, instance: InstanceId) -> Option<Promise> {
        let (now, promised_until) = (self.cx.time(), self.session.promised_until());
        let resource = self.registry.state.instance_of(self.id, instance);
        let standing = self.standing(instance);
        let holding = self.session.holdings.get_mut(&instance)?;
        let (Standing::Held(held), Some(resource), Stage::Promised(promised @ Promised { loss: None, .. })) =
            (standing, resource, &mut holding.stage)
        else {
            holding.lose(now, false);
            return None;
        };
        let until = held.until.map_or(promised_until, |until| until.min(promised_until));
        promised.until = promised.until.max(until);
        promised.only_poll = None;
        Some(Promise {
            number: promised.number,
            name: holding.name.clone(),
            valid_ms: validity(now, until),
            resource,
            token: held.token,
            details: held.details,
            data: held.data,
        })
    }

    /// Checks whether the session still holds a grant that the caller was told about. Marks the grant as lost
    /// if the resource revoked it or took it back.
    pub(super) fn check(&mut self, instance: InstanceId) {
        if !matches!(self.standing(instance), Standing::Held(_))
            && let Some(holding) =
                self.session.holdings.get_mut(&instance).filter(|it| it.promised().is_some())
        {
            holding.lose(self.cx.time(), false);
        }
    }

    /// Handles the requests and grants whose deadlines have passed.
    ///
    /// A request that wasn't polled in time is canceled. A lost grant is released once its promise expires,
    /// and is forgotten some time later. An aborted task is left for the caller to release (L17).
    pub(super) fn sweep(&mut self) {
        let (now, ttl) = (self.cx.time(), self.session.ttl());
        let due = self.session.holdings.iter().filter(|(_, it)| it.due(ttl).is_some_and(|due| due <= now));
        for instance in Vec::from_iter(due.map(|(instance, _)| *instance)) {
            if !self.has_event_capacity() {
                return;
            }
            let awaits_caller = self.awaits_caller(instance);
            let Some(holding) = self.session.holdings.get_mut(&instance) else { continue };
            match &mut holding.stage {
                // The queue publishes no event when it stops waiting, so check again later.
                Stage::Promised(Promised {
                    until, loss: Some(Lost { is_given_back: false, .. }), ..
                }) if awaits_caller => {
                    *until = now.plus(ttl.max(super::session::LINGER));
                }
                Stage::Asked(_) => {
                    // Canceling the request drops its polls, which could make the session expire sooner. Keep
                    // the current expiration time, because the caller may still be waiting for a response and
                    // doesn't renew the session while it waits.
                    self.session.kept_until = self.session.end();
                    self.cancel(instance);
                }
                Stage::Promised(Promised { loss: Some(loss), .. }) if !loss.is_given_back => {
                    loss.is_given_back = true;
                    let release = holding.release.clone();
                    self.call_last(instance, &release);
                }
                Stage::Promised(_) => self.session.retire(instance, None),
            }
        }
    }

    /// Cancels the requests that the caller doesn't know to be granted. If the caller closed the session,
    /// also releases the grants that have `is_released_at_close` set.
    ///
    /// If these holdings were left to the ordinary session cleanup, it would count their tasks as failed
    /// attempts.
    pub(super) fn end_holdings_before_cleanup(&mut self) {
        for (instance, holding) in std::mem::take(&mut self.session.holdings) {
            holding.wake(self.cx);
            let call = match holding.stage {
                Stage::Asked(_) => holding.cancel,
                Stage::Promised(_) if holding.is_released_at_close && self.cx.is_closing() => holding.release,
                Stage::Promised(_) => continue,
            };
            if self.has_event_capacity() {
                self.call(instance, ENDING, &call);
            }
        }
    }

    pub(super) fn has_event_capacity(&mut self) -> bool {
        self.cx.published_bytes() < EVENT_BYTES
    }

    /// Removes a request and applies its cancel command. Use this only if the caller hasn't been told that
    /// the request was granted.
    fn cancel(&mut self, instance: InstanceId) {
        if let Some(holding) = self.session.holdings.remove(&instance) {
            holding.wake(self.cx);
            self.call_last(instance, &holding.cancel);
        }
    }

    /// Returns how long a request is kept after its last poll.
    fn linger(&self) -> Duration {
        super::session::LINGER.min(self.session.ttl())
    }

    fn caller(&self, instance: InstanceId) -> Caller {
        Caller { session: self.id, instance, sequence: REQUEST }
    }

    /// Returns the resource that `instance` refers to, or `None` if the resource was deleted.
    fn slot(&self, instance: InstanceId) -> Option<&Slot> {
        let state = &self.registry.state;
        state.resources.get(&state.instance_of(self.id, instance)?)
    }

    /// Returns the status of a request. An aborted task counts as gone, because the request can no longer do
    /// anything with it.
    pub(super) fn standing(&self, instance: InstanceId) -> Standing {
        match self.slot(instance).map(|slot| slot.machine.standing(self.caller(instance))) {
            None | Some(Standing::Aborted) => Standing::Gone,
            Some(standing) => standing,
        }
    }

    /// Returns whether a queue is waiting to hear that the handler of an aborted task has stopped. Only the
    /// caller knows that, because a handler may keep running after its promise has expired.
    fn awaits_caller(&self, instance: InstanceId) -> bool {
        let is_aborted = |slot: &Slot| slot.machine.standing(self.caller(instance)) == Standing::Aborted;
        self.slot(instance).is_some_and(is_aborted) && self.registry.is_on(self.cx, Feature::LossNotices)
    }

    /// Releases the aborted task, if any, whose take the caller has just repeated. The caller never received
    /// that task, so no handler is running, and nobody would ever confirm that it has stopped.
    fn release_unreceived(&mut self, name: &Name) {
        let named = self.session.holdings.iter().find(|(_, holding)| holding.name == *name);
        let aborted = named.map(|(instance, _)| *instance).filter(|instance| self.awaits_caller(*instance));
        if let Some(instance) = aborted
            && let Some(holding) = self.session.holdings.get_mut(&instance)
            && let Stage::Promised(Promised { loss: Some(loss), .. }) = &mut holding.stage
            && !loss.is_given_back
        {
            loss.is_given_back = true;
            let release = holding.release.clone();
            self.call_last(instance, &release);
        }
    }

    /// Applies a command to the resource behind `instance`, and returns the response. The command is rejected
    /// unless it is one of those that `step` selects.
    fn call(&mut self, instance: InstanceId, step: Step, Call { number, body }: &Call) -> Bytes {
        let commands = self.slot(instance).and_then(|slot| self.registry.kinds.get(slot.kind)?.delegated);
        if commands.is_some_and(|commands| !step(commands).contains(number)) {
            return Reply::refused(OperationStatus::UnknownOperation).into_bytes();
        }
        let caller = self.caller(instance);
        let command = Command { caller, number: *number, body: body.clone(), checked: None };
        self.registry.run_command(self.cx, &command, None).into_bytes()
    }

    /// Applies the command that ends a request or grant, and then removes its instance. Returns `None` on
    /// success.
    ///
    /// If the request is still active afterward, for example because the resource is stopped, this returns
    /// the command's response. The instance is then kept, so that the resource is notified when the session
    /// ends.
    fn call_last(&mut self, instance: InstanceId, call: &Call) -> Option<Bytes> {
        let reply = self.call(instance, ENDING, call);
        if self.standing(instance) != Standing::Gone {
            return Some(reply);
        }
        self.registry.state.remove_instance(instance);
        None
    }
}
