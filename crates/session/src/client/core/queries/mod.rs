//! Tracks each query from its submission until its result is reported.
//!
//! A query changes nothing, so it is always safe to resend. It keeps the same *number* throughout, but gets a
//! new *ticket* each time it is sent, which lets the client ignore responses to earlier attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_protocol::client::{Consistency, QueryHeader};
use atomix_protocol::{EntryNumber, InstanceId, LinkId, LocalTime, Sequence};
use bytes::Bytes;

use super::admission::waiting_size;
use super::closings::ONE_BY_ONE;
use crate::client::ascending::Ascending;
use crate::client::outcome::{Outcome, SessionError};

/// The pause before the second retry of a query. The first retry is immediate, and later pauses double up to
/// `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(320);

/// The queries whose results haven't been reported yet.
#[derive(Debug, Default)]
pub(super) struct Queries {
    /// The most recently assigned query number or ticket. Both come from this counter.
    last: u64,
    waiting: Ascending<u64, Query>,
    /// The numbers of the queued queries. All other queries are in flight.
    queued: Ascending<u64>,
    /// The total `waiting_size` of the queued queries.
    queued_bytes: usize,
    bytes_in_flight: usize,
    /// The connection and query number for each ticket that is awaiting a response.
    tickets: Ascending<u64, (LinkId, u64)>,
    /// The queries that need to be sent, ordered by when they are due.
    pending: Ascending<(LocalTime, u64)>,
    /// The queries whose responses are waiting for an event, as pairs of event number and query number.
    held: BTreeSet<(EntryNumber, u64)>,
    /// The queries for each instance, in call order.
    by_instance: BTreeMap<InstanceId, Ascending<u64>>,
    deadlines: Ascending<(LocalTime, u64)>,
    /// The ticket of the most recent query that was sent by itself, because the connection had repeatedly
    /// closed while that query was in flight.
    sole_ticket: u64,
}

/// A query as the caller submitted it, with the requirements for answering it.
#[derive(Debug)]
pub(super) struct QueryRequest {
    pub(super) body: Bytes,
    /// The instance that the query reads. A query without an instance doesn't wait for the results of other
    /// calls.
    pub(super) instance: Option<InstanceId>,
    pub(super) consistency: Consistency,
    /// The last command that was submitted before this query.
    pub(super) follows: Sequence,
    /// The command that the server must have applied before it responds (Q1).
    pub(super) after_sequence: Sequence,
    pub(super) deadline: Option<LocalTime>,
    /// Whether the query must go to the leader instead of using the read connection.
    pub(super) leader_only: bool,
}

#[derive(Debug)]
struct Query {
    question: QueryRequest,
    /// The number of failed attempts.
    tries: u32,
    /// The number of times that a connection closed while this query was awaiting a response on it.
    closings: u8,
    stage: QueryStage,
}

#[derive(Debug)]
// Implements Q1 of protocol/reads.md.
enum QueryStage {
    /// The query is waiting to go into flight, and is listed in `queued`.
    Queued,
    /// The query is due to be sent at this time, and is listed in `pending`.
    Pending(LocalTime),
    /// The query was sent with this ticket, and is listed in `tickets`.
    Sent(u64),
    /// The query has a result. The result is held back until the event at this entry number is delivered, and
    /// until all earlier calls on the same resource instance have been reported.
    Answered(EntryNumber, Result<Outcome, SessionError>),
}

impl Query {
    /// Counts a failed attempt, and returns the pause before the next one.
    fn next_pause(&mut self) -> Duration {
        let pause = match self.tries {
            0 => Duration::ZERO,
            tries => (FIRST_PAUSE * (1 << (tries - 1).min(8))).min(MAX_PAUSE),
        };
        self.tries = self.tries.saturating_add(1);
        pause
    }
}

impl Queries {
    /// Queues a query, and returns its number.
    pub(super) fn submit(&mut self, question: QueryRequest) -> u64 {
        let number = self.next();
        if let Some(deadline) = question.deadline {
            self.deadlines.insert((deadline, number), ());
        }
        if let Some(instance) = question.instance {
            self.by_instance.entry(instance).or_default().insert(number, ());
        }
        self.queued.insert(number, ());
        self.queued_bytes += waiting_size(question.body.len());
        self.waiting.insert(number, Query { question, tries: 0, closings: 0, stage: QueryStage::Queued });
        number
    }

    pub(super) fn question(&self, number: u64) -> Option<&QueryRequest> {
        self.waiting.get(number).map(|query| &query.question)
    }

    /// Returns the number of the oldest query for `instance`, and the last command that was submitted before
    /// it.
    pub(super) fn first_of(&self, instance: InstanceId) -> Option<(u64, Sequence)> {
        let number = self.by_instance.get(&instance)?.first()?;
        Some((number, self.question(number)?.follows))
    }

    /// Moves the first queued query into flight, unless it has to wait for a command whose sequence number is
    /// higher than `admitted`. Returns whether a query was moved.
    pub(super) fn admit_next(&mut self, now: LocalTime, admitted: Sequence) -> bool {
        let Some(number) = self.queued.first() else { return false };
        let Some(query) = self.waiting.get(number).filter(|query| query.question.after_sequence <= admitted)
        else {
            return false;
        };
        self.queued_bytes -= waiting_size(query.question.body.len());
        self.bytes_in_flight += query.question.body.len();
        self.reschedule(number, now);
        true
    }

    pub(super) fn is_queued(&self, number: u64) -> bool {
        self.queued.get(number).is_some()
    }

    /// Returns whether any in-flight query is waiting to be sent.
    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn len(&self) -> u64 {
        self.waiting.len() as u64
    }

    pub(super) fn in_flight(&self) -> u64 {
        (self.waiting.len() - self.queued.len()) as u64
    }

    pub(super) fn bytes_in_flight(&self) -> usize {
        self.bytes_in_flight
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Calls `send`, in call order, for each query that is due and may use `link`.
    ///
    /// `accepts` decides whether a query may use `link`, given the query's `leader_only` flag.
    pub(super) fn send(
        &mut self,
        now: LocalTime,
        link: LinkId,
        after_index: EntryNumber,
        accepts: impl Fn(bool) -> bool,
        mut send: impl FnMut(QueryHeader, &Bytes),
    ) {
        let mut has_sole = self.has_sole();
        let is_accepted = |(_, number): (LocalTime, u64)| {
            let Some(query) = self.waiting.get(number) else { return false };
            if !accepts(query.question.leader_only) {
                return false;
            }
            if query.closings < ONE_BY_ONE {
                return true;
            }
            // This query may have caused the server to close the connection. Send only one such query at a
            // time, to find out which one is responsible.
            let may_go = !has_sole;
            has_sole = true;
            may_go
        };
        let mut ready = self.pending.extract((now, u64::MAX), is_accepted);
        ready.sort_unstable_by_key(|(_, number)| *number);
        for (_, number) in ready {
            let ticket = self.next();
            let Some(query) = self.waiting.get_mut(number) else {
                continue;
            };
            query.stage = QueryStage::Sent(ticket);
            self.tickets.insert(ticket, (link, number));
            if query.closings >= ONE_BY_ONE {
                self.sole_ticket = ticket;
            }
            let consistency = query.question.consistency;
            let after_sequence = query.question.after_sequence;
            let header = QueryHeader { ticket, consistency, after_index, after_sequence };
            send(header, &query.question.body);
        }
    }

    /// Stores the result of a query until it is reported, which must not happen before `event` is delivered.
    pub(super) fn answer(&mut self, number: u64, event: EntryNumber, result: Result<Outcome, SessionError>) {
        self.set_stage(number, QueryStage::Answered(event, result));
    }

    /// Returns the result of a query if it has one and isn't waiting for an event after `delivered`.
    pub(super) fn result(
        &self,
        number: u64,
        delivered: EntryNumber,
    ) -> Option<&Result<Outcome, SessionError>> {
        match &self.waiting.get(number)?.stage {
            QueryStage::Answered(event, result) if *event <= delivered => Some(result),
            _ => None,
        }
    }

    /// Holds back an answered query until `event` is delivered, at which point [`Queries::release`] returns
    /// it (Q2).
    pub(super) fn hold(&mut self, number: u64, event: EntryNumber) {
        self.held.insert((event, number));
    }

    /// Returns the queries that were waiting for events up to `through`, ordered by the entry number that
    /// each one read.
    pub(super) fn release(&mut self, through: EntryNumber) -> Vec<u64> {
        let released = self.held.extract_if(..=(through, u64::MAX), |_| true);
        let mut numbers: Vec<u64> = released.map(|(_, number)| number).collect();
        let index = |number| Some(self.result(number, through)?.as_ref().ok()?.index);
        numbers.sort_by_key(|number| (index(*number), *number));
        numbers
    }

    /// Schedules a retry after a failed attempt. If `leader_only` is set, the query goes to the leader from
    /// now on.
    pub(super) fn retry(&mut self, now: LocalTime, number: u64, leader_only: bool) {
        let Some(query) = self.waiting.get_mut(number) else { return };
        query.question.leader_only |= leader_only;
        let pause = query.next_pause();
        self.reschedule(number, now + pause);
    }

    /// Schedules a retry of a query whose response was stale, meaning that the client had already reported
    /// newer state to the application (Q2).
    ///
    /// Later in-flight queries for the same instance are retried too, because their responses would be older
    /// than the new response to this query. All of them become linearizable reads at the leader, which
    /// answers them in order and is never behind the client. A follower could be behind on every attempt.
    pub(super) fn retry_at_leader(&mut self, now: LocalTime, first: u64) {
        let Some(query) = self.waiting.get_mut(first) else { return };
        let at = now + query.next_pause();
        let numbers: Vec<u64> = match query.question.instance {
            Some(instance) => self.of_instance(instance, first).collect(),
            None => vec![first],
        };
        for number in numbers {
            let Some(query) = self.waiting.get_mut(number) else { continue };
            if !matches!(query.stage, QueryStage::Queued) {
                query.question.consistency = Consistency::Linearizable;
                query.question.leader_only = true;
                self.reschedule(number, at);
            }
        }
    }

    /// Schedules an immediate resend of the queries that were awaiting a response on a lost connection.
    pub(super) fn link_lost(&mut self, now: LocalTime, link: LinkId) {
        let lost: Vec<u64> = self.sent_over(link).collect();
        for number in lost {
            self.reschedule(number, now);
        }
    }

    /// Increments the disconnect count of each query that was awaiting a response on `link`. Returns the
    /// first query whose count has reached `limit`.
    ///
    /// For a query that is already being sent one at a time, the closing counts only if `is_only_cause` is
    /// set.
    pub(super) fn count_closing(&mut self, link: LinkId, is_only_cause: bool, limit: u8) -> Option<u64> {
        let mut given_up = None;
        for number in self.sent_over(link).collect::<Vec<_>>() {
            let Some(query) = self.waiting.get_mut(number) else { continue };
            if query.closings < ONE_BY_ONE || is_only_cause {
                query.closings += 1;
            }
            if query.closings >= limit && given_up.is_none() {
                given_up = Some(number);
            }
        }
        given_up
    }

    /// Returns whether a query that was sent one at a time is still awaiting its response.
    fn has_sole(&self) -> bool {
        self.tickets.get(self.sole_ticket).is_some()
    }

    /// Returns whether any query is awaiting a response on `link`.
    pub(super) fn awaits_answer(&self, link: LinkId) -> bool {
        self.sent_over(link).next().is_some()
    }

    /// Removes all queries because the session ended. Returns their numbers in call order, each with the last
    /// command that was submitted before it.
    pub(super) fn abandon(&mut self) -> Vec<(u64, Sequence)> {
        let ended = self.waiting.iter().map(|(number, query)| (number, query.question.follows)).collect();
        *self = Queries { last: self.last, ..Queries::default() };
        ended
    }

    /// Returns the earliest deadline and the query that it belongs to.
    pub(super) fn first_deadline(&self) -> Option<(LocalTime, u64)> {
        self.deadlines.first()
    }

    /// Returns when the next query is due to be sent, considering only those whose `leader_only` flag
    /// satisfies `accepts`.
    pub(super) fn next_send(&self, accepts: impl Fn(bool) -> bool) -> Option<LocalTime> {
        let may_go = |query: &Query| {
            accepts(query.question.leader_only) && (query.closings < ONE_BY_ONE || !self.has_sole())
        };
        let accepted = |number| self.waiting.get(number).is_some_and(may_go);
        self.pending.iter().find(|((_, number), ())| accepted(*number)).map(|((at, _), ())| at)
    }

    /// Returns the query that was sent on `link` with `ticket`, if it is still awaiting that response.
    pub(super) fn sent_on(&self, link: LinkId, ticket: u64) -> Option<u64> {
        self.tickets.get(ticket).filter(|(on, _)| *on == link).map(|(_, number)| *number)
    }

    /// Returns the queries that are awaiting a response on `link`.
    fn sent_over(&self, link: LinkId) -> impl Iterator<Item = u64> {
        self.tickets.iter().filter(move |(_, (on, _))| *on == link).map(|(_, (_, number))| *number)
    }

    /// Returns the queries for `instance` whose numbers are `first` or higher.
    fn of_instance(&self, instance: InstanceId, first: u64) -> impl Iterator<Item = u64> {
        let numbers = self.by_instance.get(&instance).into_iter().flat_map(Ascending::iter);
        numbers.map(|(number, ())| number).filter(move |number| *number >= first)
    }

    fn reschedule(&mut self, number: u64, at: LocalTime) {
        self.set_stage(number, QueryStage::Pending(at));
        self.pending.insert((at, number), ());
    }

    fn set_stage(&mut self, number: u64, stage: QueryStage) {
        if let Some(query) = self.waiting.get_mut(number) {
            let before = std::mem::replace(&mut query.stage, stage);
            self.leave_stage(number, &before);
        }
    }

    fn leave_stage(&mut self, number: u64, stage: &QueryStage) {
        match *stage {
            QueryStage::Queued => self.queued.remove(number).is_some(),
            QueryStage::Pending(at) => self.pending.remove((at, number)).is_some(),
            QueryStage::Sent(ticket) => self.tickets.remove(ticket).is_some(),
            QueryStage::Answered(event, _) => self.held.remove(&(event, number)),
        };
    }

    /// Removes a query, and returns its result if it has one.
    pub(super) fn remove(&mut self, number: u64) -> Option<Result<Outcome, SessionError>> {
        let Query { question, stage, .. } = self.waiting.remove(number)?;
        match stage {
            QueryStage::Queued => self.queued_bytes -= waiting_size(question.body.len()),
            _ => self.bytes_in_flight -= question.body.len(),
        }
        self.leave_stage(number, &stage);
        if let Some(deadline) = question.deadline {
            self.deadlines.remove((deadline, number));
        }
        if let Some(instance) = question.instance
            && let Some(numbers) = self.by_instance.get_mut(&instance)
        {
            numbers.remove(number);
            if numbers.is_empty() {
                self.by_instance.remove(&instance);
            }
        }
        let QueryStage::Answered(_, result) = stage else { return None };
        Some(result)
    }

    fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

#[cfg(test)]
mod tests;
