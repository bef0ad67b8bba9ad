//! Queries from submission to answer. A query changes nothing, so the client can always send it again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_protocol::client::{Consistency, QueryHeader};
use atomix_protocol::{Index, LinkId, LocalTime, Sequence};
use bytes::Bytes;

use super::admission::waiting_size;
use super::closings::ONE_BY_ONE;
use crate::client::outcome::Outcome;

/// Pause before a query is sent for the third time. The first retry has no pause. Later pauses double up to
/// the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(320);

/// Queries that have not ended yet.
#[derive(Debug, Default)]
pub(super) struct Queries {
    /// The last number given to a query or ticket.
    last: u64,
    waiting: BTreeMap<u64, Query>,
    /// Queries that wait for their turn. The others are in flight.
    queued: BTreeSet<u64>,
    /// Bytes that these queries count.
    queued_bytes: usize,
    bytes_in_flight: usize,
    /// The link and the query of each ticket. Each sending has a fresh ticket, so answers to an earlier one
    /// are recognised.
    tickets: BTreeMap<u64, (LinkId, u64)>,
    /// Queries to send, and when.
    pending: BTreeSet<(LocalTime, u64)>,
    /// Answers that wait for an event, by that event and the query's number.
    held: BTreeMap<(Index, u64), Outcome>,
    deadlines: BTreeSet<(LocalTime, u64)>,
    /// Ticket of the last query that was sent one by one.
    sole_ticket: u64,
}

/// One query.
#[derive(Debug)]
struct Query {
    body: Bytes,
    consistency: Consistency,
    /// The server must have applied this command before it answers.
    after_sequence: Sequence,
    deadline: Option<LocalTime>,
    /// Whether only the leader may answer, so that the query must not use the read link.
    leader_only: bool,
    /// Number of failed attempts.
    tries: u32,
    /// Number of links that a server has closed while the query was in flight.
    closings: u8,
    stage: QueryStage,
}

#[derive(Debug)]
enum QueryStage {
    /// Waiting for its turn. The query is in `queued`.
    Queued,
    /// To be sent at this time. The query is in `pending`.
    Pending(LocalTime),
    /// Sent with this ticket. The query is in `tickets`.
    Sent(u64),
    /// Answered. The answer is in `held` until this event has arrived.
    Answered(Index),
}

impl Queries {
    /// Adds a query that waits for its turn, and returns its number.
    pub(super) fn submit(
        &mut self,
        body: Bytes,
        consistency: Consistency,
        after_sequence: Sequence,
        deadline: Option<LocalTime>,
    ) -> u64 {
        let number = self.next();
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, number));
        }
        self.queued.insert(number);
        self.queued_bytes += waiting_size(body.len());
        let leader_only = consistency == Consistency::Linearizable;
        let stage = QueryStage::Queued;
        let query =
            Query { body, consistency, after_sequence, deadline, leader_only, tries: 0, closings: 0, stage };
        self.waiting.insert(number, query);
        number
    }

    /// Puts the first waiting query into flight, if the commands through `admitted` are all that it must see.
    /// Returns whether it did.
    pub(super) fn admit_next(&mut self, now: LocalTime, admitted: Sequence) -> bool {
        let Some(number) = self.queued.first().copied() else { return false };
        let Some(query) = self.waiting.get(&number).filter(|query| query.after_sequence <= admitted) else {
            return false;
        };
        self.queued.remove(&number);
        self.queued_bytes -= waiting_size(query.body.len());
        self.bytes_in_flight += query.body.len();
        self.reschedule(number, now);
        true
    }

    pub(super) fn is_queued(&self, number: u64) -> bool {
        self.queued.contains(&number)
    }

    /// Drops a query that waits for its turn. Returns whether it did.
    pub(super) fn cancel_queued(&mut self, number: u64) -> bool {
        let is_queued = self.is_queued(number);
        if is_queued {
            self.remove(number);
        }
        is_queued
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

    /// Takes the queries that are due and that `accepts` admits, and returns them as sent on `link`, in order
    /// of submission. `accepts` gets whether only the leader may answer.
    pub(super) fn send(
        &mut self,
        now: LocalTime,
        link: LinkId,
        after_index: Index,
        accepts: impl Fn(bool) -> bool,
    ) -> Vec<(QueryHeader, Bytes)> {
        let mut has_sole = self.has_sole();
        let is_accepted = |(_, number): &(LocalTime, u64)| {
            let Some(query) = self.waiting.get(number) else { return false };
            if !accepts(query.leader_only) {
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
        let mut ready: Vec<u64> =
            self.pending.extract_if(..=(now, u64::MAX), is_accepted).map(|(_, number)| number).collect();
        ready.sort_unstable();
        let mut frames = Vec::new();
        for number in ready {
            let ticket = self.next();
            let Some(query) = self.waiting.get_mut(&number) else {
                continue;
            };
            query.stage = QueryStage::Sent(ticket);
            self.tickets.insert(ticket, (link, number));
            if query.closings >= ONE_BY_ONE {
                self.sole_ticket = ticket;
            }
            let consistency = query.consistency;
            let after_sequence = query.after_sequence;
            let header = QueryHeader { ticket, consistency, after_index, after_sequence };
            frames.push((header, query.body.clone()));
        }
        frames
    }

    /// Ends the query that was sent on `link` with `ticket`, and returns its number.
    pub(super) fn answer(&mut self, link: LinkId, ticket: u64) -> Option<u64> {
        let number = self.sent_on(link, ticket)?;
        self.remove(number);
        Some(number)
    }

    /// Keeps an answer until the session's events up to `event` have been delivered.
    pub(super) fn hold(&mut self, link: LinkId, ticket: u64, event: Index, outcome: Outcome) {
        if let Some(number) = self.sent_on(link, ticket)
            && let Some(query) = self.waiting.get_mut(&number)
        {
            self.tickets.remove(&ticket);
            query.stage = QueryStage::Answered(event);
            self.held.insert((event, number), outcome);
        }
    }

    /// Ends the queries whose answers waited for events up to `through`. Returns them in the order of the
    /// indexes that they read.
    pub(super) fn release(&mut self, through: Index) -> Vec<(u64, Outcome)> {
        let released = self.held.extract_if(..=(through, u64::MAX), |_, _| true);
        let mut ended: Vec<_> = released.map(|((_, number), outcome)| (number, outcome)).collect();
        for (number, _) in &ended {
            self.remove(*number);
        }
        ended.sort_by_key(|(number, outcome)| (outcome.index, *number));
        ended
    }

    /// Schedules a query again after a failed attempt. The pause grows with each attempt.
    pub(super) fn retry(&mut self, now: LocalTime, link: LinkId, ticket: u64, leader_only: bool) {
        let Some(number) = self.sent_on(link, ticket) else {
            return;
        };
        if let Some(query) = self.waiting.get_mut(&number) {
            query.leader_only |= leader_only;
            let pause = match query.tries {
                0 => Duration::ZERO,
                tries => (FIRST_PAUSE * (1 << (tries - 1).min(8))).min(LONGEST_PAUSE),
            };
            query.tries = query.tries.saturating_add(1);
            self.reschedule(number, now + pause);
        }
    }

    /// Schedules the queries of a lost link again, under fresh tickets.
    pub(super) fn link_lost(&mut self, now: LocalTime, link: LinkId) {
        let lost: Vec<u64> = self.sent_over(link).collect();
        for number in lost {
            self.reschedule(number, now);
        }
    }

    /// Notes that the server has closed a link. Ends the query that was sent one by one, if that has happened
    /// too often, and returns its number. Unless `is_only_cause`, the closing does not count against that
    /// query.
    pub(super) fn count_closing(&mut self, link: LinkId, is_only_cause: bool, limit: u8) -> Option<u64> {
        let mut given_up = None;
        for number in self.sent_over(link).collect::<Vec<_>>() {
            let Some(query) = self.waiting.get_mut(&number) else { continue };
            if query.closings < ONE_BY_ONE || is_only_cause {
                query.closings += 1;
            }
            if query.closings >= limit && given_up.is_none() {
                given_up = Some(number);
            }
        }
        let number = given_up?;
        self.remove(number);
        Some(number)
    }

    /// Returns whether a query is in flight that was sent one by one.
    fn has_sole(&self) -> bool {
        self.tickets.contains_key(&self.sole_ticket)
    }

    /// Returns whether a query was sent on `link` and has no answer yet.
    pub(super) fn awaits_answer(&self, link: LinkId) -> bool {
        self.sent_over(link).next().is_some()
    }

    /// Ends the queries whose deadline has passed.
    pub(super) fn pass_deadlines(&mut self, now: LocalTime) -> Vec<u64> {
        let mut passed = Vec::new();
        while let Some((_, number)) = self.deadlines.first().copied().filter(|(at, _)| *at <= now) {
            self.remove(number);
            passed.push(number);
        }
        passed
    }

    /// Ends all queries, because the session has ended.
    pub(super) fn abandon(&mut self) -> Vec<u64> {
        let numbers = self.waiting.keys().copied().collect();
        *self = Queries { last: self.last, ..Queries::default() };
        numbers
    }

    pub(super) fn next_deadline(&self) -> Option<LocalTime> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Returns when the next query is due among those that `accepts` admits.
    pub(super) fn next_send(&self, accepts: impl Fn(bool) -> bool) -> Option<LocalTime> {
        let may_go =
            |query: &Query| accepts(query.leader_only) && (query.closings < ONE_BY_ONE || !self.has_sole());
        let accepted = |number| self.waiting.get(number).is_some_and(may_go);
        self.pending.iter().find(|(_, number)| accepted(number)).map(|(at, _)| *at)
    }

    fn sent_on(&self, link: LinkId, ticket: u64) -> Option<u64> {
        self.tickets.get(&ticket).filter(|(on, _)| *on == link).map(|(_, number)| *number)
    }

    /// Returns the queries that wait for an answer on this link.
    fn sent_over(&self, link: LinkId) -> impl Iterator<Item = u64> {
        self.tickets.values().filter(move |(on, _)| *on == link).map(|(_, number)| *number)
    }

    fn reschedule(&mut self, number: u64, at: LocalTime) {
        if let Some(query) = self.waiting.get_mut(&number) {
            if let QueryStage::Sent(ticket) = query.stage {
                self.tickets.remove(&ticket);
            }
            query.stage = QueryStage::Pending(at);
            self.pending.insert((at, number));
        }
    }

    fn remove(&mut self, number: u64) {
        let Some(query) = self.waiting.remove(&number) else {
            return;
        };
        match query.stage {
            QueryStage::Queued => self.queued_bytes -= waiting_size(query.body.len()),
            _ => self.bytes_in_flight -= query.body.len(),
        }
        match query.stage {
            QueryStage::Queued => self.queued.remove(&number),
            QueryStage::Pending(at) => self.pending.remove(&(at, number)),
            QueryStage::Sent(ticket) => self.tickets.remove(&ticket).is_some(),
            QueryStage::Answered(event) => self.held.remove(&(event, number)).is_some(),
        };
        if let Some(deadline) = query.deadline {
            self.deadlines.remove(&(deadline, number));
        }
    }

    fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: LinkId = LinkId(1);

    fn at(millis: u64) -> LocalTime {
        LocalTime::from_millis(millis)
    }

    fn send(queries: &mut Queries, now: LocalTime, link: LinkId) -> Vec<u64> {
        queries.send(now, link, Index(1), |_| true).into_iter().map(|(header, _)| header.ticket).collect()
    }

    fn submit(queries: &mut Queries, deadline: Option<LocalTime>) -> u64 {
        let number = queries.submit(Bytes::new(), Consistency::Sequential, Sequence(1), deadline);
        assert!(queries.admit_next(at(0), Sequence(1)));
        number
    }

    #[test]
    fn a_lost_link_means_a_fresh_ticket() {
        let mut queries = Queries::default();
        let number = submit(&mut queries, None);
        let [first] = send(&mut queries, at(0), LINK)[..] else { panic!("sent once") };
        assert!(queries.awaits_answer(LINK));
        queries.link_lost(at(1), LINK);
        let [second] = send(&mut queries, at(1), LinkId(2))[..] else { panic!("sent again") };
        assert_ne!(first, second);
        assert_eq!(queries.answer(LINK, first), None);
        assert_eq!(queries.answer(LINK, second), None);
        assert_eq!(queries.answer(LinkId(2), second), Some(number));
        assert_eq!(queries.in_flight(), 0);
    }

    #[test]
    fn a_query_asked_in_vain_waits_longer_each_time() {
        let mut queries = Queries::default();
        submit(&mut queries, None);
        let mut now = at(0);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            let [ticket] = send(&mut queries, now, LINK)[..] else { panic!("sent when due") };
            queries.retry(now, LINK, ticket, false);
            let next = queries.next_send(|_| true).expect("a retry is scheduled");
            pauses.push(next.since(now).as_millis());
            now = next;
        }
        assert_eq!(pauses, [0, 5, 10, 20, 40, 80, 160, 320, 320]);
    }

    #[test]
    fn a_redirected_query_goes_to_the_leader_only() {
        let mut queries = Queries::default();
        submit(&mut queries, None);
        let [ticket] = send(&mut queries, at(0), LINK)[..] else { panic!("sent once") };
        queries.retry(at(0), LINK, ticket, true);
        assert_eq!(queries.send(at(9), LINK, Index(1), |leader_only| !leader_only), []);
        assert_eq!(queries.send(at(9), LINK, Index(1), |_| true).len(), 1);
    }

    #[test]
    fn q2_an_answer_ahead_of_an_event_waits_for_it_whatever_becomes_of_its_link() {
        let mut queries = Queries::default();
        let numbers: Vec<u64> = (0..4).map(|_| submit(&mut queries, None)).collect();
        let tickets = send(&mut queries, at(0), LINK);
        let outcome = |index| Outcome { index: Index(index), body: Bytes::new() };
        for (ticket, (event, index)) in tickets.iter().zip([(5, 9), (5, 7), (8, 8)]) {
            queries.hold(LINK, *ticket, Index(event), outcome(index));
            assert_eq!(queries.answer(LINK, *ticket), None, "answered once");
        }
        queries.link_lost(at(1), LINK);
        assert_eq!(send(&mut queries, at(1), LINK).len(), 1, "the one that was not answered");
        assert_eq!(queries.release(Index(4)), []);
        assert_eq!(queries.release(Index(5)), [(numbers[1], outcome(7)), (numbers[0], outcome(9))]);
        assert_eq!(queries.in_flight(), 2);
        assert_eq!(queries.abandon(), numbers[2..]);
        assert_eq!(queries.release(Index(100)), []);
    }

    #[test]
    fn deadlines_and_the_end_leave_nothing_behind() {
        let mut queries = Queries::default();
        let first = submit(&mut queries, Some(at(5)));
        let second = submit(&mut queries, None);
        send(&mut queries, at(0), LINK);
        assert_eq!(queries.next_deadline(), Some(at(5)));
        assert_eq!(queries.pass_deadlines(at(5)), [first]);
        assert_eq!(queries.abandon(), [second]);
        assert!(!queries.awaits_answer(LINK) && queries.next_send(|_| true).is_none());
    }
}
