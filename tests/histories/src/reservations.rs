//! The reference model for reservations, which the tests of maps and values share.

use atomix_resource::reservations::{KeyHash, Reservation, ReservationRequest};
use atomix_resource::{Sequence, SessionId};

use crate::Step;

/// Duration of a reservation.
const HOLD_MS: u32 = 3;

/// The requests for the reservation at one key. The first one has it.
#[derive(Debug, Default)]
pub struct ReservationModel {
    queue: Vec<(SessionId, Sequence)>,
    held_ms: u32,
}

impl ReservationModel {
    /// Returns a request for the reservation at a key.
    pub fn request(key: &[u8]) -> ReservationRequest {
        ReservationRequest { key: KeyHash::of(key), hold_ms: HOLD_MS }
    }

    /// Returns whether a request has the reservation.
    pub fn is_taken(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Adds a request, and returns its reply.
    pub fn take(&mut self, session: SessionId, request: Sequence) -> Reservation {
        self.queue.push((session, request));
        if self.queue.len() == 1 { Reservation::Now } else { Reservation::Later }
    }

    /// Draws a number around the oldest request of a session, and removes the request with that number, if any.
    pub fn end(&mut self, session: SessionId, step: &Step) -> Sequence {
        let oldest = self.queue.iter().find(|(of, _)| *of == session);
        let drawn = step.request(oldest.map(|(_, request)| *request));
        self.remove(|request| request == (session, drawn));
        drawn
    }

    fn remove(&mut self, ends: impl Fn((SessionId, Sequence)) -> bool) {
        if self.queue.first().is_some_and(|first| ends(*first)) {
            self.held_ms = 0;
        }
        self.queue.retain(|request| !ends(*request));
    }

    /// Removes all requests of a session.
    pub fn end_session(&mut self, session: SessionId) {
        self.remove(|(of, _)| of == session);
    }

    /// Lets one millisecond pass.
    pub fn pass(&mut self) {
        self.held_ms += u32::from(self.is_taken());
        if self.held_ms == HOLD_MS {
            let first = self.queue[0];
            self.remove(|request| request == first);
        }
    }
}
