//! Reports the results of commands and queries, in call order for each resource instance (S11).
//!
//! Responses can arrive out of order, because a query may use the read connection, wait for a quorum round,
//! or be retried. A result then waits for those of earlier calls on the same instance, but never beyond its
//! own deadline.

use atomix_protocol::{EntryNumber, LocalTime, Sequence};

use super::window::{Ending, Stream};
use super::{Core, Output};
use crate::client::outcome::{NotDone, Outcome, SessionError};

impl Core {
    /// Records the result of a command, to be reported after the event at entry number `event` is delivered.
    pub(super) fn end_command(
        &mut self,
        now: LocalTime,
        sequence: Sequence,
        result: Result<Outcome, SessionError>,
        event: EntryNumber,
    ) {
        let was_sole = self.sole_command() == Some(sequence);
        if let Some(stream) = self.window.answer(sequence, result, event) {
            self.report_stream(now, stream);
        }
        if was_sole {
            // Commands are being sent one at a time, and the next one was waiting for this response.
            self.send_commands(now, sequence.next(), self.window.last_submitted());
        }
    }

    /// Records the result of a query, to be reported after the event at entry number `event` is delivered.
    /// That event may not have arrived yet if the read connection is ahead of the main connection.
    pub(super) fn end_query(
        &mut self,
        now: LocalTime,
        number: u64,
        result: Result<Outcome, SessionError>,
        event: EntryNumber,
    ) {
        self.queries.answer(number, event, result);
        if event > self.events.last() {
            self.queries.hold(number, event);
        } else {
            self.report_query(now, number);
        }
    }

    /// Removes a query without reporting a result for it, and reports the results that were waiting behind
    /// it.
    pub(super) fn drop_query(&mut self, now: LocalTime, number: u64) {
        let instance = self.queries.question(number).and_then(|question| question.instance);
        self.queries.remove(number);
        self.report_stream(now, instance);
    }

    /// Reports the results that were waiting for the events that have now been delivered.
    ///
    /// Queries go first. A command's result may have a higher entry number, and once that is reported, older
    /// query results have to be discarded (Q2).
    pub(super) fn report_after_events(&mut self, now: LocalTime) {
        let through = self.events.last();
        let streams = self.window.release(through);
        for number in self.queries.release(through) {
            self.report_query(now, number);
        }
        for stream in streams {
            self.report_stream(now, stream);
        }
    }

    /// Times out the calls whose deadlines have passed. Calls with the same deadline time out in call order.
    pub(super) fn expire_calls(&mut self, now: LocalTime) {
        loop {
            let command = self.window.first_deadline().filter(|(at, _)| *at <= now);
            if let Some((at, number)) = self.queries.first_deadline().filter(|(at, _)| *at <= now)
                && let Some(question) = self.queries.question(number)
                && command.is_none_or(|command| (at, question.follows) < command)
            {
                self.outputs.push(Output::Answered(number, Err(SessionError::NotDone(NotDone::TimedOut))));
                self.drop_query(now, number);
            } else if command.is_some()
                && let Some((ending, stream)) = self.window.time_out()
            {
                self.report_command(ending);
                self.report_stream(now, stream);
            } else {
                return;
            }
        }
    }

    /// Completes all outstanding calls in call order, because the session ended.
    pub(super) fn abandon_calls(&mut self) {
        let mut commands = self.window.abandon().into_iter().peekable();
        for (number, follows) in self.queries.abandon() {
            while let Some(ending) = commands.next_if(|(sequence, _)| *sequence <= follows) {
                self.report_command(ending);
            }
            self.outputs.push(Output::Answered(number, Err(SessionError::NotDone(NotDone::SessionEnded))));
        }
        commands.for_each(|ending| self.report_command(ending));
    }

    /// Reports the result of a query, unless an earlier call on its instance is unfinished. Then reports any
    /// results that were waiting behind it.
    fn report_query(&mut self, now: LocalTime, number: u64) {
        match self.queries.question(number).and_then(|question| question.instance) {
            Some(instance) => self.report_stream(now, Some(instance)),
            None => _ = self.report_answer(now, number),
        }
    }

    /// Reports the results of a stream's commands and queries in call order, stopping at the first unfinished
    /// call.
    fn report_stream(&mut self, now: LocalTime, stream: Stream) {
        while let Some((number, follows)) = stream.and_then(|instance| self.queries.first_of(instance)) {
            self.report_commands(now, stream, follows);
            let waits = self.window.unreported(stream).is_some_and(|(first, _)| first <= follows);
            if waits || !self.report_answer(now, number) {
                return;
            }
        }
        self.report_commands(now, stream, Sequence(u64::MAX));
    }

    fn report_commands(&mut self, now: LocalTime, stream: Stream, through: Sequence) {
        let lowest = self.window.lowest_unanswered();
        self.window
            .report(stream, through, |ending| complete(&mut self.outputs, &mut self.delivered, ending));
        // The session is making progress, so extend the deadline of a pending close.
        if let Some(closing) = &mut self.closing
            && self.window.lowest_unanswered() > lowest
        {
            closing.give_up = now + self.timeout;
        }
    }

    fn report_command(&mut self, ending: Ending) {
        complete(&mut self.outputs, &mut self.delivered, ending);
    }

    /// Reports the result of a query if it is ready, and returns whether it was reported.
    ///
    /// If the response is older than something that was already reported, it is discarded and the query is
    /// retried (Q2).
    fn report_answer(&mut self, now: LocalTime, number: u64) -> bool {
        let Some(result) = self.queries.result(number, self.events.last()) else { return false };
        if let Ok(Outcome { index, .. }) = *result {
            let index = EntryNumber::from_application(index);
            if index < self.delivered {
                self.queries.retry_at_leader(now, number);
                self.avoid_reader(now);
                return false;
            }
            self.seen = self.seen.max(index);
            self.delivered = self.delivered.max(index);
        }
        if let Some(result) = self.queries.remove(number) {
            self.outputs.push(Output::Answered(number, result));
        }
        true
    }
}

fn complete(outputs: &mut Vec<Output>, delivered: &mut EntryNumber, (sequence, result): Ending) {
    if let Ok(outcome) = &result {
        *delivered = EntryNumber::from_application(outcome.index).max(*delivered);
    }
    outputs.push(Output::Completed(sequence, result));
}
