//! Delivers each event exactly once and in order, detects missing events, and sends acknowledgments (E4).
//!
//! All of a session's events from one log entry arrive together, and are identified by that entry's number.

use atomix_protocol::client::{ClientRequest, EventHeader};
use atomix_protocol::codec::Frame;
use atomix_protocol::{EntryNumber, InstanceId, LocalTime};
use bytes::Bytes;

use super::connection::LinkRole;
use super::{Core, Output};
use crate::client::session::SessionEnd;

/// The client sends an acknowledgment after delivering the events of this many log entries. This limit and
/// `UNACKNOWLEDGED_BYTES` are well below the leader's limits on unacknowledged events, so that the leader
/// doesn't have to wait.
const UNACKNOWLEDGED_EVENTS: u64 = 64;
/// The client also sends an acknowledgment after delivering this many bytes of events.
const UNACKNOWLEDGED_BYTES: usize = 64 << 10;

/// How an incoming event relates to the last delivered one. Each event carries the entry number of its
/// predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Arrival {
    /// The event directly follows the last delivered one.
    Next,
    /// The event was already delivered.
    Duplicate,
    /// Earlier events are missing.
    Gap,
    /// Earlier events are still missing, even though the client reconnected to get them.
    Lost,
}

/// The client's position in the session's stream of events.
#[derive(Debug, Default)]
pub(super) struct Sequencer {
    /// The entry number of the last delivered event, or zero if there is none. All earlier events of the
    /// session were delivered exactly once.
    last: EntryNumber,
    /// Whether the client already reconnected because of a gap after `last`.
    attached_again: bool,
    deduplicated: u64,
    /// The number of log entries whose events were delivered since the last acknowledgment. `bytes` is the
    /// total size of those events.
    events: u64,
    bytes: usize,
    /// Whether an acknowledgment must be sent immediately, in a separate frame.
    at_once: bool,
}

impl Sequencer {
    /// Returns the entry number of the last delivered event. The client sends it when attaching, so that the
    /// leader resumes from there.
    pub(super) fn last(&self) -> EntryNumber {
        self.last
    }

    /// Returns the entry number up to which events can be acknowledged. The client acknowledges an event as
    /// soon as it is delivered to the sinks, without waiting for the application to read it (E3).
    pub(super) fn acknowledged(&self) -> EntryNumber {
        self.last
    }

    pub(super) fn deduplicated(&self) -> u64 {
        self.deduplicated
    }

    /// Records that an outgoing frame carries an acknowledgment.
    pub(super) fn acknowledging(&mut self) {
        self.events = 0;
        self.bytes = 0;
    }

    /// Clears the pending acknowledgment, either because it was sent or because there is no connection. In
    /// the latter case, the next `Attach` request acknowledges the events.
    pub(super) fn pause(&mut self) {
        self.acknowledging();
        self.at_once = false;
    }

    fn take(&mut self, header: &EventHeader, bytes: usize) -> Arrival {
        if header.index <= self.last {
            self.deduplicated += 1;
            // The server resent the event because it didn't get our acknowledgment.
            self.at_once = true;
            return Arrival::Duplicate;
        }
        if header.previous != self.last && header.index > self.last {
            if self.attached_again {
                return Arrival::Lost;
            }
            self.attached_again = true;
            return Arrival::Gap;
        }
        self.last = self.last.max(header.index);
        self.attached_again = false;
        self.events += 1;
        self.bytes += bytes;
        // A writer may be waiting for this event to be acknowledged (E6).
        self.at_once |= header.atomic;
        Arrival::Next
    }

    fn is_acknowledgement_due(&self) -> bool {
        self.at_once || self.events >= UNACKNOWLEDGED_EVENTS || self.bytes >= UNACKNOWLEDGED_BYTES
    }
}

impl Core {
    /// Delivers the events of one log entry (E4).
    ///
    /// If earlier events are missing, the client reconnects so that the leader resends them. If they are
    /// still missing after that, the client abandons the session, because it must never skip events silently.
    pub(super) fn on_event(&mut self, now: LocalTime, header: &EventHeader, bodies: &Bytes) {
        let Some(parts) = split(header, bodies) else {
            return self.leave(now, LinkRole::Main);
        };
        match self.events.take(header, bodies.len()) {
            Arrival::Duplicate => {}
            Arrival::Gap => self.leave(now, LinkRole::Main),
            Arrival::Lost => {
                self.gave_up = true;
                self.finish(SessionEnd::Expired);
            }
            Arrival::Next => {
                let index = header.index;
                for (instance, body) in parts {
                    self.outputs.push(Output::Event { instance, index: index.to_application(), body });
                }
                self.seen = self.seen.max(index);
                self.delivered = self.delivered.max(index);
                self.report_after_events(now);
            }
        }
    }

    /// Sends an acknowledgment if one is due and can't wait for the next command or keep-alive. A single
    /// frame acknowledges all events that were delivered so far.
    pub(super) fn acknowledge_events(&mut self) {
        if !self.events.is_acknowledgement_due() {
            return;
        }
        if let Some(link) = self.bound_link() {
            let event = self.events.acknowledged();
            self.send(link, &Frame::Request(ClientRequest::Acknowledge { event }));
        }
        self.events.pause();
    }
}

/// Splits the payload of an event frame into its events, each with its instance. Returns `None` if the header
/// doesn't match the payload.
fn split(header: &EventHeader, bytes: &Bytes) -> Option<Vec<(InstanceId, Bytes)>> {
    let mut rest = bytes.clone();
    let mut bodies = Vec::new();
    for length in &header.bodies {
        let length = usize::try_from(*length).ok().filter(|length| *length <= rest.len())?;
        bodies.push(rest.split_to(length));
    }
    let part = |(instance, body): &(InstanceId, u32)| {
        Some((*instance, bodies.get(usize::try_from(*body).ok()?)?.clone()))
    };
    let parts = header.parts.iter().map(part).collect::<Option<_>>()?;
    rest.is_empty().then_some(parts)
}
