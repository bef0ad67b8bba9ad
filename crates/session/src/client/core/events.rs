//! Events: the client delivers each once and in order, finds gaps, and acknowledges them.

use atomix_protocol::client::{ClientRequest, EventHeader};
use atomix_protocol::codec::Frame;
use atomix_protocol::{Index, InstanceId, LocalTime};
use bytes::Bytes;

use super::connection::LinkRole;
use super::{Core, Output};
use crate::client::session::SessionEnd;

/// Maximum number of indexes with events that are delivered before an acknowledgement is sent. It is low enough that a
/// server, which may send 1 MiB ahead, never has to wait.
const UNACKNOWLEDGED_EVENTS: u64 = 64;
/// Maximum bytes of events that are delivered before an acknowledgement is sent.
const UNACKNOWLEDGED_BYTES: usize = 64 << 10;

/// How an event relates to the last one delivered. Each event names its predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Arrival {
    /// It is the next event.
    Next,
    /// It was delivered before.
    Duplicate,
    /// Earlier events are missing.
    Gap,
    /// Earlier events are missing again, after the client has attached anew to get them.
    Lost,
}

/// Position in the session's sequence of events.
#[derive(Debug, Default)]
pub(super) struct Sequencer {
    /// Index of the last event delivered; zero for none. All earlier events of the session were delivered,
    /// once each.
    last: Index,
    /// Whether the client has left a link because of a gap after `last`.
    attached_again: bool,
    deduplicated: u64,
    /// Indexes with events delivered since the last acknowledgement was sent, and the bytes of their bodies.
    events: u64,
    bytes: usize,
    /// Whether an acknowledgement is due at once, in a frame of its own.
    at_once: bool,
}

impl Sequencer {
    /// Returns the last event delivered. The client states it when it attaches a link.
    pub(super) fn last(&self) -> Index {
        self.last
    }

    /// Returns the last event acknowledged. An event counts as acknowledged when it is delivered to its
    /// sinks (E3).
    pub(super) fn acknowledged(&self) -> Index {
        self.last
    }

    pub(super) fn deduplicated(&self) -> u64 {
        self.deduplicated
    }

    /// Notes that a frame with an acknowledgement is sent.
    pub(super) fn acknowledging(&mut self) {
        self.events = 0;
        self.bytes = 0;
    }

    /// Drops a pending acknowledgement, because there is no link. The next link carries it when it attaches.
    pub(super) fn pause(&mut self) {
        self.acknowledging();
        self.at_once = false;
    }

    fn take(&mut self, header: &EventHeader, bytes: usize) -> Arrival {
        if header.index <= self.last {
            self.deduplicated += 1;
            // The server has sent the event again because it lacks the acknowledgement.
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
        // A writer may wait for the acknowledgement of an atomic event.
        self.at_once |= header.atomic;
        Arrival::Next
    }

    fn is_acknowledgement_due(&self) -> bool {
        self.at_once || self.events >= UNACKNOWLEDGED_EVENTS || self.bytes >= UNACKNOWLEDGED_BYTES
    }
}

impl Core {
    /// Delivers the events of one index. If earlier events are missing, the client attaches anew, and the
    /// leader sends them again. If they are missing once more, the client gives the session up, because it
    /// must not skip events silently (E4).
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
                    self.outputs.push(Output::Event { instance, index, body });
                }
                self.seen = self.seen.max(index);
                self.delivered = self.delivered.max(index);
                self.report_after_events(now);
            }
        }
    }

    /// Sends an acknowledgement if it can't wait for the next command or keep-alive. One frame acknowledges
    /// all events delivered so far.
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

/// Returns the events of one index, each with its instance. `None` if the header does not match the bytes
/// after it.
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
