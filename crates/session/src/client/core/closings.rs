//! Requests whose replies make a server close the link.
//!
//! A server closes a link if too many bytes wait for it. A server of an earlier version also does so if a
//! reply fits no frame. If the client sent the same requests again each time, its session would never go on.
//! So it sends them one by one, and gives up the reply to a request that still ends each link.

use atomix_protocol::{Index, LinkId, LocalTime, Sequence};

use super::Core;
use crate::client::outcome::{NotDone, SessionError};

/// Closings of a link with one request in flight, from which the client sends such requests one by one.
pub(super) const ONE_BY_ONE: u8 = 2;
/// Closings at which the client gives up the reply, if the server may have tried to send one that fits no
/// frame.
pub(super) const GIVE_UP_SOON: u8 = 5;
/// The same for a server that replaces such replies. There a bad network is the likelier cause, and the reply
/// may still arrive.
pub(super) const GIVE_UP_LATE: u8 = 30;

/// Reason of the unknown outcome. The lost reply may have been a refusal.
const REPLY_LOST: &str =
    "the server closes the connection every time it responds to this command; the reply may be too large";

/// Closings of the main link while commands were in flight.
#[derive(Debug, Default)]
pub(super) struct Closings {
    /// The first command without an answer at the last closing.
    first: Sequence,
    /// Number of closings while that command was the first.
    count: u8,
    /// Last command that the server of the current link had applied when the link was attached.
    applied: Sequence,
    /// Number of those closings on links whose server had applied the command before. Only then the reply can
    /// be the cause.
    at_reply: u8,
    /// Whether the server of the latest handshake replaces replies that fit no frame.
    pub(super) replaces_replies: bool,
    /// The commands through this one are sent one by one.
    one_by_one_through: Sequence,
}

impl Closings {
    /// Returns the number of closings at which the client gives up.
    pub(super) fn limit(&self) -> u8 {
        if self.replaces_replies { GIVE_UP_LATE } else { GIVE_UP_SOON }
    }
}

impl Core {
    /// Notes that the server has closed the main link.
    pub(super) fn count_closing(&mut self) {
        if self.bound_link().is_none() {
            // The link carried no command yet, so no reply can be the cause.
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

    /// Returns the only command that may be in flight, if commands are sent one by one.
    pub(super) fn sole_command(&self) -> Option<Sequence> {
        if self.closings.one_by_one_through < self.window.lowest_unanswered() {
            return None;
        }
        self.window.first_without_answer().filter(|first| *first <= self.closings.one_by_one_through)
    }

    /// Gives up a reply that ends each link. `applied` is the last command that the server of a new link has
    /// applied.
    pub(super) fn give_up_reply(&mut self, now: LocalTime, applied: Sequence) {
        self.closings.applied = applied;
        let Closings { first, at_reply, .. } = self.closings;
        if at_reply >= self.closings.limit() && first <= applied && !self.window.is_skipped(first) {
            self.end_command(now, first, Err(SessionError::Unknown(REPLY_LOST.into())), self.events.last());
        }
    }

    /// Notes that the server has closed a link with queries in flight, and ends a query that has met
    /// `limit` closings.
    pub(super) fn count_closing_of_queries(&mut self, now: LocalTime, link: LinkId, limit: u8) {
        // The reply to a command may have been the cause.
        let is_only_cause = self.sole_command().is_none();
        if let Some(number) = self.queries.count_closing(link, is_only_cause, limit) {
            self.end_query(now, number, Err(SessionError::NotDone(NotDone::AnswerLost)), Index::ZERO);
        }
    }
}
