//! Decides when a command or query goes into flight, and how many may wait for that (S2).
//!
//! Commands go in the order of their sequences. A query goes behind the commands that it must see.

use std::time::Duration;

use atomix_protocol::access::Limit;
use atomix_protocol::client::NotLogged;
use atomix_protocol::{LocalTime, limits};
use bytes::Bytes;

use super::Core;
use crate::client::outcome::NotDone;

/// Maximum time that commands wait for the client's log rate without progress. A rate that an operator has
/// set so low refuses calls.
const THROTTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the bytes that a call counts while it waits.
pub(crate) fn waiting_size(body_bytes: usize) -> usize {
    body_bytes.saturating_add(limits::WAITING_CALL_BYTES)
}

impl Core {
    /// Allows up to `bytes` of calls to be queued while the maximum number of calls is in flight. Commands
    /// are then also queued while a server is busy.
    ///
    /// By default, calls aren't queued, and fail with [`NotDone::Busy`] instead.
    #[must_use]
    pub fn with_waiting_bytes(mut self, bytes: usize) -> Self {
        self.waiting_bytes = bytes;
        self
    }

    /// Returns whether this query still waits for its turn.
    pub(crate) fn is_queued(&self, query: u64) -> bool {
        self.queries.is_queued(query)
    }

    /// Drops a query whose caller is gone, unless it was sent. Returns whether it did.
    pub(crate) fn cancel_queued(&mut self, now: LocalTime, query: u64) -> bool {
        let is_queued = self.is_queued(query);
        if is_queued {
            self.drop_query(now, query);
        }
        is_queued
    }

    /// Refuses a call that the session can't take. With `is_admitted`, the call needs none of the waiting
    /// bytes.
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

    /// Returns whether one more command may go into flight.
    pub(super) fn has_capacity_for_command(&self, is_reserved: bool) -> bool {
        let reserve = if is_reserved { self.options.reserve } else { 0 };
        self.window.in_flight() < self.options.window.saturating_add(reserve)
            && self.has_capacity_for_bytes(self.window.bytes_in_flight())
    }

    /// Returns whether one more query needs none of the waiting bytes, because the window has room for it and
    /// all earlier ones.
    pub(super) fn is_query_within_window(&self) -> bool {
        self.queries.len() < self.options.window
            && self.has_capacity_for_bytes(self.queries.bytes_in_flight() + self.queries.queued_bytes())
    }

    /// Returns whether one more query may go into flight.
    fn has_capacity_for_query(&self) -> bool {
        self.queries.in_flight() < self.options.window
            && self.has_capacity_for_bytes(self.queries.bytes_in_flight())
    }

    /// Keep-alives travel behind the requests, and a server closes a link with too many bytes. So the bytes
    /// in flight are bounded.
    fn has_capacity_for_bytes(&self, in_flight: usize) -> bool {
        self.waiting_bytes == 0 || in_flight < limits::REQUEST_BYTES_IN_FLIGHT
    }

    /// Puts a new command into flight, unless the window is full. Earlier queries leave before it.
    pub(super) fn admit_command(&mut self, now: LocalTime) {
        if self.queries.has_pending() {
            self.send_calls(now);
        }
        self.admit_calls(now);
    }

    /// Puts waiting commands and queries into flight, until the window is full.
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
            // The cluster makes progress, so a pending close waits longer.
            if let Some(closing) = &mut self.closing {
                closing.give_up = now + self.timeout;
            }
        }
    }

    /// Returns whether a caller's command waits after this refusal, and is sent again.
    pub(super) fn waits_after(&mut self, now: LocalTime, reason: NotLogged) -> bool {
        match reason {
            // This client lets no call wait.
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
