//! Flow control: decides when a queued command or query goes into flight, and how much may be queued (S2).
//!
//! Commands go into flight in sequence order. A query waits until the commands that it must see are in
//! flight.

use std::time::Duration;

use atomix_protocol::access::Limit;
use atomix_protocol::client::NotLogged;
use atomix_protocol::{LocalTime, limits};
use bytes::Bytes;

use super::Core;
use crate::client::outcome::NotDone;

/// How long the client keeps retrying commands while its write rate limit rejects all of them. After that,
/// the commands fail, because an operator may have set the limit too low for any to succeed.
const THROTTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns how many bytes a call counts toward the limit on waiting calls, including a fixed overhead.
pub(crate) fn waiting_size(body_bytes: usize) -> usize {
    body_bytes.saturating_add(limits::WAITING_CALL_BYTES)
}

impl Core {
    /// Allows calls to be queued, up to a total size of `bytes`, when the maximum number of calls is already
    /// in flight. Commands are then also queued while a server is busy.
    ///
    /// By default, calls aren't queued, and fail with [`NotDone::Busy`] instead.
    #[must_use]
    pub fn with_waiting_bytes(mut self, bytes: usize) -> Self {
        self.waiting_bytes = bytes;
        self
    }

    pub(crate) fn is_queued(&self, query: u64) -> bool {
        self.queries.is_queued(query)
    }

    /// Cancels a query whose caller dropped its future, unless the query is already in flight. Returns
    /// whether it was canceled.
    pub(crate) fn cancel_queued(&mut self, now: LocalTime, query: u64) -> bool {
        let is_queued = self.is_queued(query);
        if is_queued {
            self.drop_query(now, query);
        }
        is_queued
    }

    /// Checks that the session can accept a new call. If `is_admitted` is set, the call is exempt from the
    /// limit on waiting bytes.
    pub(super) fn check_call(&self, body: &Bytes, is_admitted: bool) -> Result<(), NotDone> {
        let waiting = self.window.queued_bytes() + self.queries.queued_bytes();
        if self.state.is_final() || self.closing.is_some() {
            Err(NotDone::SessionEnded)
        } else if body.len() > self.options.command_bytes {
            Err(NotDone::TooLarge)
        } else if is_admitted || waiting + waiting_size(body.len()) <= self.waiting_bytes {
            Ok(())
        } else {
            Err(NotDone::Busy)
        }
    }

    /// Returns whether another command can go into flight.
    pub(super) fn has_capacity_for_command(&self, is_reserved: bool) -> bool {
        let reserve = if is_reserved { self.options.reserve } else { 0 };
        self.window.in_flight() < self.options.window.saturating_add(reserve)
            && self.has_capacity_for_bytes(self.window.bytes_in_flight())
    }

    /// Returns whether a new query would stay within the in-flight limits even if all earlier queries were in
    /// flight too. Such a query is accepted even if the limit on the size of queued calls is reached.
    pub(super) fn is_query_within_window(&self) -> bool {
        self.queries.len() < self.options.window
            && self.has_capacity_for_bytes(self.queries.bytes_in_flight() + self.queries.queued_bytes())
    }

    /// Returns whether another query can go into flight.
    fn has_capacity_for_query(&self) -> bool {
        self.queries.in_flight() < self.options.window
            && self.has_capacity_for_bytes(self.queries.bytes_in_flight())
    }

    /// Returns whether `in_flight` is below the limit on bytes in flight, which applies only if calls can be
    /// queued.
    ///
    /// The limit exists because keep-alives have to wait behind earlier requests, and because a server closes
    /// a connection that has too much data pending.
    fn has_capacity_for_bytes(&self, in_flight: usize) -> bool {
        self.waiting_bytes == 0 || in_flight < limits::REQUEST_BYTES_IN_FLIGHT
    }

    /// Moves a newly submitted command into flight if there is capacity. Pending queries are sent first, so
    /// that the command doesn't overtake them.
    pub(super) fn admit_command(&mut self, now: LocalTime) {
        if self.queries.has_pending() {
            self.send_calls(now);
        }
        self.admit_calls(now);
    }

    /// Moves queued commands and queries into flight until the limits are reached.
    pub(super) fn admit_calls(&mut self, now: LocalTime) {
        let before = self.window.last_admitted();
        while let Some(is_reserved) = self.window.is_next_reserved()
            && self.has_capacity_for_command(is_reserved)
        {
            self.window.admit_next();
        }
        let last = self.window.last_admitted();
        if last > before {
            self.unsent.get_or_insert(before.next());
        }
        while self.has_capacity_for_query() && self.queries.admit_next(now, last) {
            // The session is making progress, so extend the deadline of a pending close.
            if let Some(closing) = &mut self.closing {
                closing.give_up = now + self.timeout;
            }
        }
    }

    /// Returns whether an application's command should be retried, instead of failing, after the server
    /// rejected it for `reason`.
    pub(super) fn waits_after(&mut self, now: LocalTime, reason: NotLogged) -> bool {
        match reason {
            // This client is configured to fail calls instead of queuing them.
            _ if self.waiting_bytes == 0 => false,
            NotLogged::Busy | NotLogged::Limit(Limit::BytesInFlight) => true,
            NotLogged::Limit(Limit::LogRate) => {
                let since = *self.throttled_since.get_or_insert(now);
                now.since(since) < THROTTLE_TIMEOUT
            }
            _ => false,
        }
    }
}
