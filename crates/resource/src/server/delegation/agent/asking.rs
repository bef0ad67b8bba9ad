//! Handles a caller's requests for grants.
//!
//! All polls for a grant share one request at the resource. The caller therefore keeps its position in the
//! queue between polls, even if it switches to another gateway.

use std::time::Duration;

use atomix_protocol::envelope::{OpenReply, OpenResource, Sharing};
use atomix_protocol::feature::Feature;
use atomix_protocol::{InstanceId, SessionId, limits};
use bytes::Bytes;

use super::{Agent, CHANGE, REQUESTING};
use crate::server::delegation::session::{Asked, Holding, PollId, Promised, Stage};
use crate::state::delegation::{Held, Standing};
use crate::wire::delegation::{Answer, Ask, Call, Name, Poll, Shortage, parameters_and_key};
use crate::wire::idempotency::Hash;

/// The maximum total size of the grants in the response to a renewal, in bytes.
const RENEWAL_BYTES: u64 = limits::REPLY_BYTES as u64 * 3 / 4;
/// The size of one grant in a renewal response, in bytes, not counting its path, key and details.
const GRANT_BYTES: usize = 64;

impl Ask {
    pub(in crate::server::delegation) fn opening(&self) -> OpenResource {
        let (path, kind) = (self.name.path.clone(), self.resource_kind.clone());
        OpenResource { path, kind, configuration: Bytes::new(), sharing: Sharing::Own }
    }
}

impl Agent<'_, '_> {
    /// Requests a lock, permit or other grant. If the session already has a request or grant with this name,
    /// polls that one instead.
    pub(super) fn ask(&mut self, ask: Ask, gateway: SessionId, poll: Poll) -> Answer {
        if let Some(instance) = self.find(&ask.name) {
            let holding = &self.session.holdings[&instance];
            if holding.asked().is_some()
                && matches!(self.standing(instance), Standing::Gone | Standing::Revoked)
            {
                self.cancel(instance);
            } else if holding.terms == ask.terms {
                return self.collect(instance, gateway, poll, ask.repeat.as_ref());
            } else {
                return Answer::OtherTerms;
            }
        }
        if self.session.has_used(&ask.name) {
            self.release_unreceived(&ask.name);
            return Answer::KeyUsed;
        }
        if !self.has_capacity(ask.max_holdings) {
            return Answer::Full(Shortage::Holdings);
        }
        let instance = match self.open(&ask.opening()) {
            OpenReply::Opened { instance, .. } => instance,
            refusal => return Answer::NotOpened(refusal),
        };
        let Ask { name, terms, request, cancel, release, is_released_at_close, .. } = ask;
        let reply = self.call(instance, REQUESTING, &request);
        let stage = Stage::Asked(Asked { polls: Vec::new(), until: self.cx.time(), has_returned: false });
        let holding = Holding { name: name.clone(), terms, cancel, release, is_released_at_close, stage };
        self.session.holdings.insert(instance, holding);
        let answer = match self.standing(instance) {
            Standing::Gone => Answer::Refused(reply),
            Standing::Waiting if poll.wait_ms == 0 => Answer::Busy,
            _ => return self.collect(instance, gateway, poll, None),
        };
        self.cancel(instance);
        if poll.wait_ms == 0 {
            self.session.note_empty(&name);
        }
        answer
    }

    /// Like [`Agent::ask`], but rejects the request if a request with another key holds the grant or is
    /// waiting for it (L31).
    pub(super) fn contend(&mut self, ask: Ask, gateway: SessionId, poll: Poll) -> Answer {
        let Some(instance) = self.find(&ask.name) else { return self.ask(ask, gateway, poll) };
        let holding = &self.session.holdings[&instance];
        let (parameters, key) = parameters_and_key(&ask.terms);
        let (earlier_parameters, earlier_key) = parameters_and_key(&holding.terms);
        if key != earlier_key {
            match &holding.stage {
                Stage::Promised(promised) => return Answer::StillHeld(promised.number),
                Stage::Asked(asked) if self.is_polled(asked) => return Answer::AlreadyWaiting,
                // The earlier wait is over, so this request takes its place in line. If a gateway still
                // resumes an earlier poll, the terms no longer match, and that poll ends without the grant.
                Stage::Asked(_) if parameters == earlier_parameters => {
                    self.session.holdings.entry(instance).and_modify(|holding| holding.terms = ask.terms);
                }
                Stage::Asked(_) => {}
            }
        }
        self.ask(ask, gateway, poll)
    }

    /// Returns whether a gateway that is still running may be waiting for this request.
    fn is_polled(&self, asked: &Asked) -> bool {
        asked.polls.iter().any(|(PollId(gateway, _), until)| {
            self.cx.time() < until.plus(self.linger()) && self.cx.timeout_of(*gateway).is_some()
        })
    }

    pub(super) fn resume(&mut self, name: &Name, terms: Hash, gateway: SessionId, poll: Poll) -> Answer {
        // Check that the request's parameters (`terms`) match, because the caller may have withdrawn the
        // original request and made a different one with the same name.
        match self.find(name).filter(|instance| self.session.holdings[instance].terms == terms) {
            Some(instance) => self.collect(instance, gateway, poll, None),
            None => self.conclude(name),
        }
    }

    /// Ends a poll because the caller is no longer waiting for the response.
    pub(super) fn abandon(&mut self, name: &Name, gateway: SessionId, poll: u64) -> Answer {
        let (poll, now, linger) = (PollId(gateway, poll), self.cx.time(), self.linger());
        let Some(instance) = self.session.find(name) else { return Answer::Done };
        let is_unwanted = match self.session.holdings.get_mut(&instance).map(|holding| &mut holding.stage) {
            Some(Stage::Promised(promised)) => promised.only_poll == Some(poll),
            Some(Stage::Asked(asked)) => {
                asked.set_poll(poll, None, now, linger);
                // If the request is for a task, cancel it immediately. Otherwise, it could receive a task
                // that should go to a worker that is still waiting.
                name.key.is_some() && asked.polls.is_empty()
            }
            None => false,
        };
        if is_unwanted {
            self.cancel(instance);
        } else {
            self.begin_absence(instance);
        }
        Answer::Done
    }

    /// Marks a request as *absent* if no gateway is polling for it any longer, so that the resource can skip
    /// it.
    fn begin_absence(&mut self, instance: InstanceId) {
        let is_absent = self.session.holdings.get(&instance).and_then(Holding::absence).is_some();
        if !is_absent || !self.registry.is_on(self.cx, Feature::AbsentCallers) {
            return;
        }
        if self.standing(instance) == Standing::Waiting {
            self.report_presence(instance);
        } else {
            // The request may have been granted just before the caller left.
            self.cancel(instance);
        }
    }

    /// Handles a new poll for a request that was absent. The request can be granted again, and keeps its
    /// original position in the queue.
    fn end_absence(&mut self, instance: InstanceId, poll: PollId) {
        let (now, linger) = (self.cx.time(), self.linger());
        if self.registry.state.delegations.absence(self.id, instance).is_some()
            && self.registry.is_on(self.cx, Feature::AbsentCallers)
            && let Some(Holding { stage: Stage::Asked(asked), .. }) = self.session.holdings.get_mut(&instance)
        {
            asked.has_returned = true;
            asked.set_poll(poll, Some(now), now, linger);
            self.report_presence(instance);
        }
    }

    /// Tells the resource that a request became absent, or that it is being polled again.
    fn report_presence(&mut self, instance: InstanceId) {
        let state = &mut self.registry.state;
        state.delegations.note_absences(self.id, self.session);
        if let Some(resource) = state.instance_of(self.id, instance) {
            state.change(self.cx, resource, |machine, mut context| machine.presence_changed(&mut context));
        }
    }

    /// Cancels a request that is still waiting. If the caller was already told that it holds the grant, the
    /// grant is not released. Otherwise, a delayed retry of this action could release a newer grant with the
    /// same name.
    pub(super) fn withdraw(&mut self, name: &Name) -> Answer {
        let Some(instance) = self.find(name) else { return Answer::Done };
        if let Some(promised) = self.session.holdings[&instance].promised() {
            return Answer::StillHeld(promised.number);
        }
        self.cancel(instance);
        Answer::Done
    }

    /// Finds the request or grant with this name, ignoring lost grants. This checks with the resource first,
    /// because a queue can take an item back without publishing an event.
    fn find(&mut self, name: &Name) -> Option<InstanceId> {
        self.check(self.session.find(name)?);
        self.session.find(name)
    }

    fn has_capacity(&mut self, max_holdings: u64) -> bool {
        let has_capacity = |agent: &Self| {
            let is_kept = |holding: &&Holding| holding.loss().is_none_or(|loss| !loss.is_given_back);
            (agent.session.holdings.values().filter(is_kept).count() as u64) < max_holdings
        };
        if !has_capacity(self) {
            // If the caller never renews, lost grants may have gone unnoticed. Clear them out and count
            // again.
            Vec::from_iter(self.session.holdings.keys().copied()).into_iter().for_each(|it| self.check(it));
            self.sweep();
        }
        has_capacity(self)
    }

    fn open(&mut self, open: &OpenResource) -> OpenReply {
        let kind = self.registry.kinds.get(open.kind.as_str()).filter(|kind| kind.delegated.is_some());
        if kind.is_none_or(|kind| kind.makes_offers && !self.registry.is_on(self.cx, Feature::HttpShards)) {
            return OpenReply::UnknownKind;
        }
        self.registry.reconfigure_unused(self.cx, open);
        self.registry.open(self.cx, self.id, open)
    }

    /// Responds to a poll for a request, or for a grant that hasn't been lost. If the resource granted the
    /// request, the response tells the caller how long it may rely on the grant.
    fn collect(
        &mut self,
        instance: InstanceId,
        gateway: SessionId,
        poll: Poll,
        repeat: Option<&Call>,
    ) -> Answer {
        let (now, ttl, linger) = (self.cx.time(), self.session.ttl(), self.linger());
        let id = PollId(gateway, poll.number);
        self.end_absence(instance, id);
        let standing = self.standing(instance);
        let Some(Holding { name, stage, .. }) = self.session.holdings.get_mut(&instance) else {
            return Answer::Lost;
        };
        let name = name.clone();
        match (stage, standing) {
            (Stage::Promised(promised), _) => {
                // Give the grant a new number. The caller may be asking for it again for its next job, and a
                // delayed release from the previous job must not end it. A grant for a task keeps its number,
                // because the request's idempotency key is never reused.
                if name.key.is_none() {
                    self.session.last_number += 1;
                    promised.number = self.session.last_number;
                }
                let reply = repeat.map(|call| self.call(instance, CHANGE, call));
                self.promise(instance).map_or(Answer::Lost, |promise| Answer::Granted(promise.into(), reply))
            }
            (Stage::Asked(asked), Standing::Held(held)) => {
                asked.set_poll(id, None, now, linger);
                self.promise_first(instance, &name, &held, id)
            }
            (Stage::Asked(asked), Standing::Waiting) if poll.wait_ms > 0 => {
                asked.set_poll(id, Some(now.plus(Duration::from_millis(poll.wait_ms).min(ttl))), now, linger);
                Answer::Waiting
            }
            (Stage::Asked(asked), Standing::Waiting) if name.key.is_none() => {
                asked.set_poll(id, None, now, linger);
                self.begin_absence(instance);
                Answer::Busy
            }
            (Stage::Asked(_), Standing::Waiting) => {
                self.cancel(instance);
                self.conclude(&name)
            }
            (Stage::Asked(_), Standing::Gone | Standing::Revoked | Standing::Aborted) => {
                let answer = if self.slot(instance).is_some() { Answer::Dismissed } else { Answer::Deleted };
                self.cancel(instance);
                answer
            }
        }
    }

    /// Tells the caller for the first time that it holds a grant. If the additional grant would make the
    /// session's renewal responses too large, cancels it instead.
    fn promise_first(&mut self, instance: InstanceId, name: &Name, held: &Held, poll: PollId) -> Answer {
        let texts = name.path.len() + name.key.as_ref().map_or(0, String::len) + held.details.len();
        let bytes = (texts + GRANT_BYTES) as u64;
        if self.session.grants().map(|(_, _, grant)| grant.bytes).sum::<u64>() + bytes > RENEWAL_BYTES {
            self.cancel(instance);
            return Answer::Full(Shortage::Bytes);
        }
        self.session.last_number += 1;
        let (number, until) = (self.session.last_number, self.cx.time());
        let promised = Promised {
            number,
            first_number: number,
            until,
            only_poll: None,
            bytes,
            loss: None,
            watchers: Vec::new(),
        };
        if let Some(holding) = self.session.holdings.get_mut(&instance) {
            holding.wake(self.cx);
            holding.stage = Stage::Promised(promised);
        }
        let promise = self.promise(instance);
        if let Some(Holding { stage: Stage::Promised(promised), .. }) =
            self.session.holdings.get_mut(&instance)
        {
            promised.only_poll = Some(poll);
        }
        promise.map_or(Answer::Lost, |promise| Answer::Granted(promise.into(), None))
    }

    /// Ends a poll without a grant.
    ///
    /// For a take, this also rejects delayed copies of the request. The caller moves on to a new key, so it
    /// would never collect a task that such a copy took.
    fn conclude(&mut self, name: &Name) -> Answer {
        self.session.note_empty(name);
        Answer::Busy
    }
}
