//! Checks the responses and events that a client receives against the session model.

use atomix_collections::legacy::map::op::{Entries, MapEvent, Watch};
use atomix_coordination::legacy::lock::op::{Cancel, LockEvent, Release};
use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::{Envelope, OperationStatus};
use atomix_protocol::{Index, Sequence, codec};
use atomix_resource::Operation as _;
use atomix_session::core::{Core, Output};
use atomix_session::{NotDone, Outcome, SessionEnd, SessionError, SessionState};
use bytes::Bytes;

use crate::sim::checks::{Check, Invariant, Subject};
use crate::sim::history::inspection;
use crate::sim::history::session_model::{ExpectedEvent, Model, SessionRecord};
use crate::sim::nodes::client::{Client, ClientContext, PendingCommand, PendingQuery};
use crate::sim::run::coverage::Situation;
use crate::sim::workload::contender::Lock;
use crate::sim::workload::kinds::Kinds;
use crate::sim::workload::operation::{
    Handle, LockCommand, Purpose, SharedResource, is_refusal, read_opened, read_reply,
};

/// How a command or a query has ended.
type CallResult = Result<Outcome, SessionError>;

impl Client {
    /// Checks an output of the client core, and gives it to the user who waits for it.
    pub(crate) fn receive(&mut self, seed: u64, output: &Output, context: &mut ClientContext<'_>) -> Check {
        match *output {
            Output::Opened(session) => {
                self.session.id = Some(session);
                context.coverage.sessions += 1;
                check!(
                    Invariant::SessionLifecycle,
                    self.record(context.model).is_some(),
                    "no committed entry opened the session"
                )?;
                self.begin_application(seed, context)
            }
            Output::State(state) if state.is_final() => self.ended(state, context.model),
            Output::Completed(sequence, ref result) => self.completed(sequence, result, context),
            Output::Answered(query, ref result) => self.answered(query, result, context),
            Output::Event { instance, index, ref body } => {
                self.event(&ExpectedEvent { index, instance, body: body.clone() }, context)
            }
            _ => Ok(()),
        }
    }

    /// A session ends only by a committed entry, or by a restore. The client of an expelled one learns that
    /// early.
    fn ended(&mut self, state: SessionState, model: &Model) -> Check {
        self.contender.forget();
        let (SessionState::Expired, Some(_)) = (state, self.session.id) else { return Ok(()) };
        let end = self.ask_core(Core::end).flatten();
        let ahead = self.session.ahead;
        if ahead || end == Some(SessionEnd::Restored) {
            let is_right = self.session.outlived && end == Some(SessionEnd::Restored);
            return check!(
                Invariant::RestoreSafety,
                is_right,
                "the end is {end:?}; had it seen more than the servers? {ahead}"
            );
        }
        if matches!(end, Some(SessionEnd::EndedByOperator | SessionEnd::RevocationIgnored)) {
            self.expelled = self.session.id.zip(self.ask_core(Core::valid_until));
            let is_expelled = self.record(model).is_some_and(|record| record.expelled_in.is_some());
            return check!(
                Invariant::SessionLifecycle,
                is_expelled,
                "no committed entry expelled the session"
            );
        }
        check!(
            Invariant::SessionLifecycle,
            self.end_reason(model).is_some(),
            "no committed entry ended the session"
        )
    }

    /// A command has ended, with or without a reply.
    fn completed(
        &mut self,
        sequence: Sequence,
        result: &CallResult,
        context: &mut ClientContext<'_>,
    ) -> Check {
        let Some(session) = self.session.id else { return Ok(()) };
        let Some(sent) = self.session.commands.remove(&sequence) else {
            return fail!(Invariant::AtMostOnce, "it ended twice");
        };
        self.take_result(sequence, &sent, result, context);
        match result {
            Ok(outcome) => {
                let checked = self.check_reply(sequence, &sent, outcome, context.model);
                checked.context(|| format!("{:?}", Envelope::decode(&sent.command.body)))?;
                self.check_earlier_queries(&sent.command.body, |_, query| query.after < sequence)?;
                context.coverage.operations += 1;
                self.observe(outcome.index, context)
            }
            Err(SessionError::NotDone(why)) => {
                context.coverage.count(Situation::FullRefused, u64::from(*why == NotDone::Full));
                // After a restore, other sessions can get the ids that the cluster has forgotten.
                if self.session.ahead { Ok(()) } else { context.model.not_done(session, sequence) }
            }
            Err(_) => Ok(()),
        }
    }

    fn check_reply(
        &self,
        sequence: Sequence,
        sent: &PendingCommand,
        outcome: &Outcome,
        model: &Model,
    ) -> Check {
        let Some(effect) = self.record(model).and_then(|record| record.effect(sequence)) else {
            // A restore may have undone the command. The client had held its reply back for an event until
            // the session ended.
            return check!(
                Invariant::AtMostOnce,
                self.session.outlived && self.is_over(),
                "the command is not committed"
            );
        };
        check!(Invariant::AtMostOnce, effect.index == outcome.index, "the reply must be {effect:?}")?;
        let invariant = sent
            .command
            .to
            .map_or(Invariant::AtMostOnce, |handle| handle.place.invariant(Invariant::AtMostOnce));
        check!(invariant, effect.reply.as_ref() == Some(&outcome.body), "the reply must be {effect:?}")?;
        check!(
            Invariant::Linearizability,
            outcome.index > sent.committed,
            "the command took effect before it was submitted"
        )?;
        self.check_order(outcome.index, model)
    }

    /// Before a client learns of an index, it has all earlier events. A session that was given up misses
    /// events, so its client learns of no later index.
    fn check_order(&self, index: Index, model: &Model) -> Check {
        let Some(record) = self.record(model).filter(|_| !self.is_over()) else { return Ok(()) };
        match (record.given_up, record.events.get(self.session.told)) {
            (Some(since), _) => {
                check!(Invariant::EventDelivery, index <= since, "the session was given up at {since}")
            }
            (None, Some(next)) => {
                check!(Invariant::EventDelivery, next.index > index, "the event {next:?} must come first")
            }
            (None, None) => Ok(()),
        }
    }

    /// Gives the result of a command to the user who waits for it.
    fn take_result(
        &mut self,
        sequence: Sequence,
        sent: &PendingCommand,
        result: &CallResult,
        context: &mut ClientContext<'_>,
    ) {
        let reply = result.as_ref().ok().map(|outcome| &outcome.body);
        let kinds = context.settings.kinds();
        let not_done = matches!(result, Err(SessionError::NotDone(_)));
        let refused = |status| reply.is_some_and(|reply| is_refusal(reply, status));
        let unsupported = refused(OperationStatus::UnknownOperation);
        let is_lacked = matches!(result, Err(SessionError::NotDone(NotDone::UnknownKind)));
        let is_no_watch = |reply| !matches!(read_reply::<Watch>(reply), Some(Ok(_)));
        match (sent.command.purpose, sent.command.to) {
            (_, Some(handle)) if refused(OperationStatus::Deleted) => self.forget_handle(handle),
            (Purpose::Open(place) | Purpose::WorkloadOpen(place), _) => {
                let Some((instance, resource)) = reply.and_then(read_opened) else { return };
                self.session.instances.insert(instance, place);
                // Today's handles close their instance, so the users need an opening of their own.
                if sent.command.purpose == Purpose::Open(place) || kinds == Kinds::Legacy {
                    self.session.handles.insert(place, Handle { place, instance, resource });
                }
            }
            // Servers of an earlier version can refuse a release or a cancel. So does the leader, if a majority
            // has returned to such a version. Then the lock is free only when the session ends.
            (Purpose::WorkloadLock(number), _)
                if unsupported || (is_lacked && matches!(number, Release::NUMBER | Cancel::NUMBER)) =>
            {
                if let Some(application) = &mut self.application {
                    application.contenders.clear();
                }
            }
            (Purpose::Watch, _) if not_done || reply.is_some_and(is_no_watch) => {
                self.watcher.watches.retain(|watch| *watch != sequence);
            }
            (Purpose::Lock(command), Some(handle)) => match command {
                LockCommand::Acquire(_) if not_done => self.contender.end((Lock::of(&handle), sequence)),
                LockCommand::Acquire(_) => {
                    let reply = result.as_ref().ok().and_then(|it| kinds.read_acquired(it.index, &it.body));
                    self.contender.acquired((Lock::of(&handle), sequence), reply, context);
                }
                // The user still has to release the lock.
                _ if not_done => self.contender.owed.push((Lock::of(&handle), command)),
                LockCommand::Cancel(_) if reply.is_some() => self.contender.cancelled(sequence, unsupported),
                _ => {}
            },
            _ => {}
        }
    }

    /// A resource was deleted.
    fn forget_handle(&mut self, handle: Handle) {
        if self.session.handles.get(&SharedResource::Map) == Some(&handle) {
            self.watcher.forget();
        }
        self.session.handles.retain(|_, open| *open != handle);
        self.contender.forget_lock(handle.resource);
    }

    /// The client gets exactly the expected events, in order. A lock has really granted each token.
    fn event(&mut self, event: &ExpectedEvent, context: &mut ClientContext<'_>) -> Check {
        match self.session.handles.values().find(|handle| handle.instance == event.instance).copied() {
            Some(map) if map.place == SharedResource::Map => {
                self.watcher.told();
                if codec::from_bytes(&event.body) == Ok(MapEvent::Deleted) {
                    self.forget_handle(map);
                }
            }
            Some(lock)
                if let Some(told) = context.settings.kinds().read_lock_event(event.index, &event.body) =>
            {
                if let LockEvent::Granted { token, .. } = told {
                    let grant = context.model.grants.get(&(lock.resource, token));
                    check!(
                        Invariant::ResourceGuarantees,
                        grant.is_some(),
                        "the lock has never granted {token}"
                    )?;
                    context.coverage.count(Situation::HandOverAcrossLeaders, u64::from(grant == Some(&true)));
                }
                self.contender.told(Lock::of(&lock), told, context);
            }
            _ => {}
        }
        let expected = self.record(context.model).and_then(|record| record.events.get(self.session.told));
        check!(
            Invariant::EventDelivery,
            expected == Some(event),
            "event {} must be {expected:?}",
            self.session.told
        )?;
        self.session.told += 1;
        self.observe(event.index, context)
    }

    /// A query has ended, with or without an answer.
    fn answered(&mut self, number: u64, result: &CallResult, context: &mut ClientContext<'_>) -> Check {
        let is_first = self.session.answered.insert(number);
        let Some(asked) = self.session.queries.remove(&number) else {
            // The query of a real handle. Its answer is checked separately.
            return check!(
                Invariant::SessionOrder,
                self.application.is_some() && is_first,
                "the query ended twice"
            );
        };
        let Ok(outcome) = result else { return Ok(()) };
        let checked = self.check_answer(&asked, outcome, context.model);
        checked.context(|| format!("{:?} {:?}", asked.consistency, Envelope::decode(&asked.query)))?;
        self.check_earlier_calls(number, &asked)?;
        let refused = is_refusal(&outcome.body, OperationStatus::UnknownOperation);
        context.coverage.count(Situation::LevelRefused, u64::from(refused));
        context.coverage.reads += 1;
        self.observe(outcome.index, context)
    }

    /// An answer comes after the results of its instance's earlier calls.
    fn check_earlier_calls(&self, number: u64, asked: &PendingQuery) -> Check {
        let instance = Envelope::instance(&asked.query);
        let mut earlier = self.session.commands.range(..=asked.after);
        let open = earlier.find(|(_, sent)| Envelope::instance(&sent.command.body) == instance);
        check!(Invariant::SessionOrder, open.is_none(), "the answer overtakes the command {open:?}")?;
        self.check_earlier_queries(&asked.query, |other, _| other < number)
    }

    /// No earlier query of the instance of `call` is in progress.
    fn check_earlier_queries(&self, call: &Bytes, is_earlier: impl Fn(u64, &PendingQuery) -> bool) -> Check {
        let instance = Envelope::instance(call);
        let is_overtaken = |(number, query): &(&u64, &PendingQuery)| {
            query.is_ordered && is_earlier(**number, query) && Envelope::instance(&query.query) == instance
        };
        let open = self.session.queries.iter().find(is_overtaken);
        check!(Invariant::SessionOrder, open.is_none(), "the result overtakes the query {open:?}")
    }

    /// A linearizable read sees all commands that were completed before. A client never sees an earlier state
    /// again.
    fn check_answer(&self, asked: &PendingQuery, outcome: &Outcome, model: &mut Model) -> Check {
        let (index, PendingQuery { consistency, completed, after, .. }) = (outcome.index, asked);
        check!(Invariant::Linearizability, index <= model.applied, "{index} is not committed")?;
        let is_recent = *consistency != Consistency::Linearizable || index >= *completed;
        check!(Invariant::Linearizability, is_recent, "{completed} was completed before the query began")?;
        check!(
            Invariant::SessionOrder,
            index >= self.session.observed,
            "the client has seen {}",
            self.session.observed
        )?;
        let (Some(session), Some(record)) = (self.session.id, self.record(model)) else { return Ok(()) };
        if *consistency != Consistency::Causal && *after > Sequence::ZERO {
            let own = record.effect(*after).map(|effect| effect.index);
            check!(
                Invariant::SessionOrder,
                own.is_some_and(|own| own <= index),
                "its own command {after} is at {own:?}"
            )?;
        }
        model.check_answer(
            asked.place.invariant(Invariant::Linearizability),
            session,
            &asked.query,
            outcome,
        )?;
        self.check_order(index, model)
    }

    /// The client has learned of an index.
    fn observe(&mut self, index: Index, context: &mut ClientContext<'_>) -> Check {
        self.session.observed = self.session.observed.max(index);
        // A session that ends after a restore releases the replies that it held back. Their indexes may be of
        // the undone log.
        if !(self.session.outlived && self.is_over()) {
            *context.completed = index.max(*context.completed);
        }
        check!(
            Invariant::RestoreSafety,
            !self.session.ahead,
            "the servers know less than the client has seen"
        )
    }

    /// A program has dropped all its guards and requests, so no lock may have any of them.
    pub(crate) fn check_left(&self, model: &Model) -> Check {
        let (Some(program), Some(session)) = (&self.application, self.session.id) else { return Ok(()) };
        let registry = &model.reference.registry;
        let (holders, waiters) = inspection::lock_requests(registry);
        let mut left = [holders, waiters].concat();
        left.retain(|left| left.session == session && program.contenders.contains(&left.sequence));
        check!(
            Invariant::ResourceGuarantees,
            left.is_empty(),
            "the dropped requests {left:?} still hold or await locks"
        )
    }

    /// A copy that follows the changes of the map is equal to the map.
    pub(crate) fn check_copy(&self, model: &mut Model, kinds: Kinds) -> Check {
        let (Some(program), Some(session)) = (&self.application, self.session.id) else { return Ok(()) };
        let Some(handle) = self.session.handles.get(&SharedResource::Map) else { return Ok(()) };
        let query = kinds.entries().encode(handle.instance);
        let page = read_reply::<Entries>(&model.reference.answer(session, &query, model.applied));
        page.map_or(Ok(()), |page| program.check_copy(&page)).context(|| format!("session {session}"))
    }

    /// The record of the session, if the client must get all its events.
    pub(crate) fn served<'a>(&self, model: &'a Model) -> Option<&'a SessionRecord> {
        self.record(model).filter(|record| record.gets_events() && !self.is_over())
    }

    /// The next event that the client lacks.
    pub(crate) fn missing(&self, model: &Model) -> Option<ExpectedEvent> {
        self.served(model)?.events.get(self.session.told).cloned()
    }
}
