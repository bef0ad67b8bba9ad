//! Handles requests whose responses repeatedly break the connection, so that they don't block the session
//! forever (S4).
//!
//! A server closes a connection if too much data is waiting to be sent on it. If the client simply resent
//! the same requests each time, it would never make progress. After repeated closings, it therefore sends
//! those requests one at a time, and eventually gives up on a request that still breaks every connection.

use atomix_protocol::{EntryNumber, LinkId, LocalTime, Sequence};

use super::Core;
use crate::client::outcome::{NotDone, SessionError};

/// The number of times that the connection can close with a request in flight before the client starts
/// sending the affected requests one at a time.
pub(super) const ONE_BY_ONE: u8 = 2;
/// The number of disconnects after which the client gives up on a response. A disconnect is most likely a
/// network problem, so the response may still arrive.
pub(super) const GIVE_UP: u8 = 30;
/// The number of disconnects after which the client gives up on a query that the server explicitly rejected.
pub(super) const GIVE_UP_REJECTED: u8 = 5;

/// The error message for a command whose response the client gave up on. The outcome is *unknown*, because
/// the lost response may have been a rejection.
const REPLY_LOST: &str =
    "the server closes the connection every time it responds to this command; the reply may be too large";

/// Counts how often the main connection closed while commands were in flight.
#[derive(Debug, Default)]
pub(super) struct Closings {
    /// The first command that was still unanswered when the connection last closed.
    first: Sequence,
    /// The number of times that the connection closed while `first` was the first unanswered command.
    count: u8,
    /// The last command that the server had applied when the current connection was attached.
    applied: Sequence,
    /// How many of the disconnects in `count` may have been caused by the response to `first`. A disconnect
    /// is included only if the server had already applied `first` when the session was attached to that
    /// connection.
    at_reply: u8,
    /// Commands up to and including this one are sent one at a time.
    one_by_one_through: Sequence,
}

impl Core {
    /// Records that the main connection closed, and that the client wasn't the one that closed it.
    pub(super) fn count_closing(&mut self) {
        if self.bound_link().is_none() {
            // No command was sent on this connection, so a response can't have been the cause.
            return;
        }
        let Some(first) = self.window.first_without_answer() else { return };
        let closings = &mut self.closings;
        if closings.first != first {
            closings.first = first;
            closings.count = 0;
            closings.at_reply = 0;
        }
        closings.count = closings.count.saturating_add(1);
        if first <= closings.applied {
            closings.at_reply = closings.at_reply.saturating_add(1);
        }
        if closings.count >= ONE_BY_ONE {
            closings.one_by_one_through = self.window.last_admitted();
        }
    }

    /// Returns the only command that may be sent now, or `None` if commands aren't being sent one at a time.
    pub(super) fn sole_command(&self) -> Option<Sequence> {
        if self.closings.one_by_one_through < self.window.lowest_unanswered() {
            return None;
        }
        self.window.first_without_answer().filter(|first| *first <= self.closings.one_by_one_through)
    }

    /// Fails the first unanswered command as *unknown* if its response broke too many connections.
    ///
    /// Called when a new main connection is attached. `applied` is the last command that the server has
    /// applied.
    pub(super) fn give_up_reply(&mut self, now: LocalTime, applied: Sequence) {
        self.closings.applied = applied;
        let Closings { first, at_reply, .. } = self.closings;
        if at_reply >= GIVE_UP && first <= applied && !self.window.is_skipped(first) {
            self.end_command(now, first, Err(SessionError::Unknown(REPLY_LOST.into())), self.events.last());
        }
    }

    /// Records that a connection closed with queries in flight. Fails a query that has now been interrupted
    /// `limit` times.
    pub(super) fn count_closing_of_queries(&mut self, now: LocalTime, link: LinkId, limit: u8) {
        // If commands are being sent one at a time, a command's response may have broken the connection, so
        // the queries aren't the only possible cause.
        let is_only_cause = self.sole_command().is_none();
        if let Some(number) = self.queries.count_closing(link, is_only_cause, limit) {
            self.end_query(now, number, Err(SessionError::NotDone(NotDone::AnswerLost)), EntryNumber::ZERO);
        }
    }
}
