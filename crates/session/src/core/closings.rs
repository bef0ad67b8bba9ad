//! Requests whose replies make a server close the link.
//!
//! A server closes a link if too many bytes wait for it. A server of an earlier version also does so if a reply fits no frame.
//! If the client sent the same requests again each time, its session would never go on. So it sends them one by one, and gives up
//! the reply to a request that still ends each link.

use atomix_protocol::{LinkId, LocalTime, Sequence};

use super::{Core, Output};
use crate::outcome::{NotDone, SessionError};

/// Closings of a link with one request in flight, from which the client sends such requests one by one.
pub(super) const ONE_BY_ONE: u8 = 2;
/// Closings at which the client gives up the reply.
pub(super) const GIVE_UP: u8 = 5;

/// Closings of the main link while commands were in flight.
#[derive(Debug, Default)]
pub(super) struct Closings {
    /// The first command without an answer at the last closing.
    first: Sequence,
    /// Number of closings while that command was the first.
    count: u8,
    /// The commands through this one are sent one by one.
    careful_through: Sequence,
}

impl Core {
    /// Notes that the server has closed the main link.
    pub(super) fn count_closing(&mut self) {
        let is_bound = self.link.as_ref().is_some_and(|link| link.is_bound());
        let Some(first) = self.window.first_without_answer().filter(|_| is_bound) else { return };
        let closings = &mut self.closings;
        closings.count = if closings.first == first { closings.count.saturating_add(1) } else { 1 };
        closings.first = first;
        if closings.count >= ONE_BY_ONE {
            closings.careful_through = self.window.last_submitted();
        }
    }

    /// Returns the only command that may be in flight, if commands are sent one by one.
    pub(super) fn sole_command(&self) -> Option<Sequence> {
        if self.closings.careful_through < self.window.lowest_unanswered() {
            return None;
        }
        self.window.first_without_answer().filter(|first| *first <= self.closings.careful_through)
    }

    /// Gives up a reply that ends each link. `applied` is the last command that the server of a new link has applied.
    pub(super) fn give_up_reply(&mut self, now: LocalTime, applied: Sequence) {
        let Closings { first, count, .. } = self.closings;
        if count >= GIVE_UP && first <= applied && !self.window.is_skipped(first) {
            self.end_command(now, first, Err(SessionError::ReplyLost), self.events.last());
        }
    }

    /// Notes that the server has closed a link with queries in flight, and ends a query whose answer ends each link.
    pub(super) fn count_closing_of_queries(&mut self, link: LinkId) {
        // The reply to a command may have been the cause.
        let is_only_cause = self.sole_command().is_none();
        if let Some(number) = self.queries.count_closing(link, is_only_cause) {
            self.outputs.push(Output::Answered(number, Err(SessionError::NotDone(NotDone::AnswerLost))));
        }
    }
}
