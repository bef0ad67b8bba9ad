//! The events of one index for one session, as an outbox stores them.
//!
//! One write can reach thousands of sessions, and usually each gets a single event. Such an event needs no
//! allocation of its own.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use atomix_protocol::{Index, InstanceId, limits};
use bytes::Bytes;

use super::{Backlog, Event};

/// Bytes that an index with events counts for, beside its bodies and parts.
pub(super) const EVENT_CHARGE: u64 = 64;
/// Bytes that a body counts for beside its own. At least as much as its length takes in a frame.
pub(super) const BODY_CHARGE: u64 = 16;
/// Bytes that a part counts for. At least as much as it takes in a frame.
pub(super) const PART_CHARGE: u64 = 16;

/// The events of one index. Clones share the bodies (E1).
#[derive(Clone, Debug)]
pub(crate) struct StoredEvent {
    pub(crate) index: Index,
    /// Index of the session's previous events; zero if there are none.
    pub(crate) previous: Index,
    /// Whether a reply or query waits for the acknowledgement.
    pub(crate) atomic: bool,
    /// Total of all events through this one.
    pub(super) total: Backlog,
    pub(crate) content: Content,
    /// The public form, once a caller has asked for it.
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

/// Bodies and receivers of the events.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    Single { body: Bytes, number: u32, part: (InstanceId, u32) },
    Several(Arc<Several>),
}

/// The lists of a [`Content`] with more than one event.
#[derive(Debug)]
pub(crate) struct Several {
    /// Sessions that get the same events share these.
    bodies: Arc<Bodies>,
    parts: Vec<(InstanceId, u32)>,
    /// Bytes that the bodies and parts count for.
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

    /// Returns the same events for one other instance.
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

    /// Returns the number of each body among all bodies of that index. Outboxes that share a body have the
    /// same number for it.
    pub(super) fn numbers(&self) -> &[u32] {
        match self {
            Content::Single { number, .. } => std::slice::from_ref(number),
            Content::Several(several) => &several.bodies.numbers,
        }
    }

    /// Returns the events in order: the instance of each, and the position of its body.
    pub(crate) fn parts(&self) -> &[(InstanceId, u32)] {
        match self {
            Content::Single { part, .. } => std::slice::from_ref(part),
            Content::Several(several) => &several.parts,
        }
    }

    /// Returns the bytes that the events count for in a [`Backlog`].
    pub(crate) fn size(&self) -> u64 {
        EVENT_CHARGE
            + match self {
                Content::Single { body, .. } => body.len() as u64 + BODY_CHARGE + PART_CHARGE,
                Content::Several(several) => several.bytes,
            }
    }
}

/// Returns the largest size of a [`Content`] that fits into one frame. `has_more_room` states whether the
/// cluster has the level [`EVENT_ROOM`](crate::EVENT_ROOM).
pub(super) fn largest_size(has_more_room: bool) -> u64 {
    (if has_more_room { limits::ROOM_FRAME_BYTES } else { limits::EVENT_BYTES }) as u64
}

/// The events of one index for one session, while they are collected.
#[derive(Debug)]
pub(super) struct Draft {
    bodies: Bodies,
    parts: Vec<(InstanceId, u32)>,
    bytes: u64,
    /// Position of the body of each number.
    places: BTreeMap<u32, u32>,
    largest: u64,
}

impl Draft {
    /// Creates a draft that fits as long as its size is at most `largest`.
    pub(super) fn new(largest: u64) -> Self {
        Draft { bodies: Bodies::default(), parts: Vec::new(), bytes: 0, places: BTreeMap::new(), largest }
    }

    /// Adds an event with the body of this number, and returns the body's position. A draft that is too large
    /// already does not grow.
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

    /// Returns whether the events fit into one frame.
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
