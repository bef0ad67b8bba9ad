//! Queries from submission to answer. A query changes nothing, so the client can always send it again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_protocol::client::{Consistency, QueryHeader};
use atomix_protocol::{Index, InstanceId, LinkId, LocalTime, Sequence};
use bytes::Bytes;

use super::admission::waiting_size;
use super::closings::ONE_BY_ONE;
use crate::client::ascending::Ascending;
use crate::client::outcome::{Outcome, SessionError};

/// Pause before a query is sent for the third time. The first retry has no pause. Later pauses double up to
/// the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(320);

/// Queries that have not ended yet.
#[derive(Debug, Default)]
pub(super) struct Queries {
    /// The last number given to a query or ticket.
    last: u64,
    waiting: Ascending<u64, Query>,
    /// Queries that wait for their turn. The others are in flight.
    queued: Ascending<u64>,
    /// Bytes that these queries count.
    queued_bytes: usize,
    bytes_in_flight: usize,
    /// The link and the query of each ticket. Each sending has a fresh ticket, so answers to an earlier one
    /// are recognised.
    tickets: Ascending<u64, (LinkId, u64)>,
    /// Queries to send, and when.
    pending: Ascending<(LocalTime, u64)>,
    /// Answers that wait for an event, by that event and the query's number.
    held: BTreeSet<(Index, u64)>,
    /// The queries of each instance, in the order of the calls.
    by_instance: BTreeMap<InstanceId, Ascending<u64>>,
    deadlines: Ascending<(LocalTime, u64)>,
    /// Ticket of the last query that was sent one by one.
    sole_ticket: u64,
}

/// What a caller has asked.
#[derive(Debug)]
pub(super) struct QueryRequest {
    pub(super) body: Bytes,
    /// The instance that the query is for. A query without one is reported as soon as it is answered.
    pub(super) instance: Option<InstanceId>,
    pub(super) consistency: Consistency,
    /// The last command that was submitted before the query.
    pub(super) follows: Sequence,
    /// The server must have applied this command before it answers.
    pub(super) after_sequence: Sequence,
    pub(super) deadline: Option<LocalTime>,
    /// Whether only the leader may answer, so that the query must not use the read link.
    pub(super) leader_only: bool,
}

/// One query.
#[derive(Debug)]
struct Query {
    question: QueryRequest,
    /// Number of failed attempts.
    tries: u32,
    /// Number of links that a server has closed while the query was in flight.
    closings: u8,
    stage: QueryStage,
}

#[derive(Debug)]
// Implements Q1 of protocol/reads.md.
enum QueryStage {
    /// Waiting for its turn. The query is in `queued`.
    Queued,
    /// To be sent at this time. The query is in `pending`.
    Pending(LocalTime),
    /// Sent with this ticket. The query is in `tickets`.
    Sent(u64),
    /// Answered. The result waits for this event, and for the results of the instance's earlier calls.
    Answered(Index, Result<Outcome, SessionError>),
}

impl Query {
    /// Counts a failed attempt, and returns the pause before the next one. The pause grows with each attempt.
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
    /// Adds a query that waits for its turn, and returns its number.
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

    /// Returns the first query of an instance, and the last command that was submitted before it.
    pub(super) fn first_of(&self, instance: InstanceId) -> Option<(u64, Sequence)> {
        let number = self.by_instance.get(&instance)?.first()?;
        Some((number, self.question(number)?.follows))
    }

    /// Puts the first waiting query into flight, if the commands through `admitted` are all that it must see.
    /// Returns whether it did.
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

    /// Returns whether a query is in flight that waits to be sent.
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

    /// Takes the queries that are due and that `accepts` admits, and passes them to `send` for `link`, in
    /// order of submission. `accepts` gets whether only the leader may answer.
    pub(super) fn send(
        &mut self,
        now: LocalTime,
        link: LinkId,
        after_index: Index,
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
            // Of the queries that may have made a server close the link, only one is in flight.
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

    /// Keeps the result of a query until it is reported. `event` must be delivered first.
    pub(super) fn answer(&mut self, number: u64, event: Index, result: Result<Outcome, SessionError>) {
        self.set_stage(number, QueryStage::Answered(event, result));
    }

    /// Returns the result of a query, if it is answered and needs no event after `delivered`.
    pub(super) fn result(&self, number: u64, delivered: Index) -> Option<&Result<Outcome, SessionError>> {
        match &self.waiting.get(number)?.stage {
            QueryStage::Answered(event, result) if *event <= delivered => Some(result),
            _ => None,
        }
    }

    /// Makes [`Queries::release`] return an answered query when this event is delivered (Q2).
    pub(super) fn hold(&mut self, number: u64, event: Index) {
        self.held.insert((event, number));
    }

    /// Returns the queries whose answers have waited for events up to `through`, in the order of the indexes
    /// that they read.
    pub(super) fn release(&mut self, through: Index) -> Vec<u64> {
        let released = self.held.extract_if(..=(through, u64::MAX), |_| true);
        let mut numbers: Vec<u64> = released.map(|(_, number)| number).collect();
        let index = |number| Some(self.result(number, through)?.as_ref().ok()?.index);
        numbers.sort_by_key(|number| (index(*number), *number));
        numbers
    }

    /// Schedules a query again after a failed attempt.
    pub(super) fn retry(&mut self, now: LocalTime, number: u64, leader_only: bool) {
        let Some(query) = self.waiting.get_mut(number) else { return };
        query.question.leader_only |= leader_only;
        let pause = query.next_pause();
        self.reschedule(number, now + pause);
    }

    /// Schedules a query again whose answer is older than what the client has reported.
    ///
    /// The later queries of its instance go with it, because their answers would be older than its new one.
    /// All become linearizable: the leader answers those in order, and is never behind the client, as a
    /// follower may be each time.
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

    /// Schedules the queries of a lost link again, under fresh tickets.
    pub(super) fn link_lost(&mut self, now: LocalTime, link: LinkId) {
        let lost: Vec<u64> = self.sent_over(link).collect();
        for number in lost {
            self.reschedule(number, now);
        }
    }

    /// Notes that the server has closed a link. Returns the query that was sent one by one, if that has
    /// happened too often. Unless `is_only_cause`, the closing does not count against that query.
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

    /// Returns whether a query is in flight that was sent one by one.
    fn has_sole(&self) -> bool {
        self.tickets.get(self.sole_ticket).is_some()
    }

    /// Returns whether a query was sent on `link` and has no answer yet.
    pub(super) fn awaits_answer(&self, link: LinkId) -> bool {
        self.sent_over(link).next().is_some()
    }

    /// Ends all queries, because the session has ended. Returns each with the command that it follows, in the
    /// order of the calls.
    pub(super) fn abandon(&mut self) -> Vec<(u64, Sequence)> {
        let ended = self.waiting.iter().map(|(number, query)| (number, query.question.follows)).collect();
        *self = Queries { last: self.last, ..Queries::default() };
        ended
    }

    /// Returns the earliest deadline, and its query.
    pub(super) fn first_deadline(&self) -> Option<(LocalTime, u64)> {
        self.deadlines.first()
    }

    /// Returns when the next query is due among those that `accepts` admits.
    pub(super) fn next_send(&self, accepts: impl Fn(bool) -> bool) -> Option<LocalTime> {
        let may_go = |query: &Query| {
            accepts(query.question.leader_only) && (query.closings < ONE_BY_ONE || !self.has_sole())
        };
        let accepted = |number| self.waiting.get(number).is_some_and(may_go);
        self.pending.iter().find(|((_, number), ())| accepted(*number)).map(|((at, _), ())| at)
    }

    /// Returns the query that waits for the answer to a ticket on this link.
    pub(super) fn sent_on(&self, link: LinkId, ticket: u64) -> Option<u64> {
        self.tickets.get(ticket).filter(|(on, _)| *on == link).map(|(_, number)| *number)
    }

    /// Returns the queries that wait for an answer on this link.
    fn sent_over(&self, link: LinkId) -> impl Iterator<Item = u64> {
        self.tickets.iter().filter(move |(_, (on, _))| *on == link).map(|(_, (_, number))| *number)
    }

    /// Returns the queries of an instance from the number `first` on.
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

    /// Ends a query. Returns its result, if it was answered.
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
