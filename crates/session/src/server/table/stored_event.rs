//! The form in which an outbox stores the events that one log entry published to a session.
//!
//! One write can notify thousands of sessions, and each of them usually receives a single event. That case
//! therefore needs no allocation per session.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use atomix_protocol::{EntryNumber, InstanceId, limits};
use bytes::Bytes;

use super::{Backlog, Event};

/// The overhead that is counted once for all of a session's events from one log entry, in bytes.
pub(super) const EVENT_CHARGE: u64 = 64;
/// The overhead that is counted for each distinct body, in bytes. This covers the body's length field in a
/// frame.
pub(super) const BODY_CHARGE: u64 = 16;
/// The overhead that is counted for each event, in bytes. This covers the event's item in the frame's `parts`
/// list.
pub(super) const PART_CHARGE: u64 = 16;

/// The events that one log entry published to one session. Clones share the bodies (E1).
#[derive(Clone, Debug)]
pub(crate) struct StoredEvent {
    pub(crate) index: EntryNumber,
    /// The entry number of the session's previous events, or zero if there are none.
    pub(crate) previous: EntryNumber,
    /// Whether a response or a query is waiting for these events to be acknowledged.
    pub(crate) atomic: bool,
    /// The outbox's running total, up to and including these events.
    pub(super) total: Backlog,
    pub(crate) content: Content,
    /// The same events as a public `Event`, which is only built on first use.
    pub(super) public: OnceLock<Box<Event>>,
}

impl StoredEvent {
    pub(super) fn event(&self) -> &Event {
        self.public.get_or_init(|| {
            Box::new(Event {
                previous: self.previous,
                atomic: self.atomic,
                bodies: self.content.bodies().to_vec(),
                parts: self.content.parts().to_vec(),
            })
        })
    }
}

/// The bodies of a session's events, and the resource instances that the events are for.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    Single { body: Bytes, number: u32, part: (InstanceId, u32) },
    Several(Arc<Several>),
}

/// The data of a [`Content`] that has more than one event.
#[derive(Debug)]
pub(crate) struct Several {
    /// The distinct bodies, which are shared between sessions that receive the same events.
    bodies: Arc<Bodies>,
    parts: Vec<(InstanceId, u32)>,
    /// The counted size of the bodies and parts, excluding `EVENT_CHARGE`.
    bytes: u64,
}

#[derive(Debug, Default)]
struct Bodies {
    bodies: Vec<Bytes>,
    numbers: Vec<u32>,
}

impl Content {
    pub(super) fn single(instance: InstanceId, number: u32, body: &Bytes) -> Self {
        Content::Single { body: body.clone(), number, part: (instance, 0) }
    }

    /// Returns the same events, all addressed to `instance`. The bodies are shared rather than copied.
    pub(super) fn readdressed(&self, instance: InstanceId) -> Self {
        let Content::Several(several) = self else {
            return Content::single(instance, self.numbers()[0], &self.bodies()[0]);
        };
        let parts = several.parts.iter().map(|(_, place)| (instance, *place)).collect();
        Content::Several(Arc::new(Several { bodies: several.bodies.clone(), parts, bytes: several.bytes }))
    }

    /// Returns the distinct bodies.
    pub(crate) fn bodies(&self) -> &[Bytes] {
        match self {
            Content::Single { body, .. } => std::slice::from_ref(body),
            Content::Several(several) => &several.bodies.bodies,
        }
    }

    /// Returns the number that identifies each body among all bodies of the same log entry. A shared body has
    /// the same number in every outbox.
    pub(super) fn numbers(&self) -> &[u32] {
        match self {
            Content::Single { number, .. } => std::slice::from_ref(number),
            Content::Several(several) => &several.bodies.numbers,
        }
    }

    /// Returns the events in order, each as a resource instance and the position of its body.
    pub(crate) fn parts(&self) -> &[(InstanceId, u32)] {
        match self {
            Content::Single { part, .. } => std::slice::from_ref(part),
            Content::Several(several) => &several.parts,
        }
    }

    /// Returns the number of bytes that these events count toward a [`Backlog`].
    pub(crate) fn size(&self) -> u64 {
        EVENT_CHARGE
            + match self {
                Content::Single { body, .. } => body.len() as u64 + BODY_CHARGE + PART_CHARGE,
                Content::Several(several) => several.bytes,
            }
    }
}

/// Returns the size of the largest [`Content`] that fits in one frame. `has_more_room` says whether the
/// [`EVENT_ROOM`](crate::EVENT_ROOM) feature is enabled.
pub(super) fn largest_size(has_more_room: bool) -> u64 {
    (if has_more_room { limits::ROOM_FRAME_BYTES } else { limits::EVENT_BYTES }) as u64
}

/// A builder for the `Content` that one session receives from one log entry.
#[derive(Debug)]
pub(super) struct Draft {
    bodies: Bodies,
    parts: Vec<(InstanceId, u32)>,
    bytes: u64,
    /// Maps the number of each body to its position in `bodies`.
    places: BTreeMap<u32, u32>,
    largest: u64,
}

impl Draft {
    /// Creates an empty draft with a size limit of `largest` bytes.
    pub(super) fn new(largest: u64) -> Self {
        Draft { bodies: Bodies::default(), parts: Vec::new(), bytes: 0, places: BTreeMap::new(), largest }
    }

    /// Adds an event whose body has the given number, and returns the position of that body. Does nothing and
    /// returns zero if the draft is already over its size limit.
    pub(super) fn add(&mut self, instance: InstanceId, number: u32, body: &Bytes) -> u32 {
        if !self.fits() {
            return 0;
        }
        let Draft { bodies: Bodies { bodies, numbers }, parts, bytes, places, .. } = self;
        let place = *places.entry(number).or_insert_with(|| {
            bodies.push(body.clone());
            numbers.push(number);
            *bytes += body.len() as u64 + BODY_CHARGE;
            u32::try_from(bodies.len() - 1).expect("far fewer bodies than bytes")
        });
        parts.push((instance, place));
        *bytes += PART_CHARGE;
        place
    }

    /// Returns `true` if the events fit in one frame.
    pub(super) fn fits(&self) -> bool {
        self.bytes + EVENT_CHARGE <= self.largest
    }

    pub(super) fn finish(self) -> Content {
        let Draft { bodies, parts, bytes, .. } = self;
        match parts[..] {
            [(instance, _)] => Content::single(instance, bodies.numbers[0], &bodies.bodies[0]),
            _ => Content::Several(Arc::new(Several { bodies: Arc::new(bodies), parts, bytes })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draft_that_fits_no_frame_is_known_for_it() {
        let mut draft = Draft::new(largest_size(false));
        let large = Bytes::from(vec![0; limits::EVENT_BYTES / 2]);
        draft.add(InstanceId(1), 0, &large);
        draft.add(InstanceId(2), 0, &large);
        assert!(draft.fits(), "the same body counts once");
        draft.add(InstanceId(1), 1, &large);
        assert!(!draft.fits());
    }
}
