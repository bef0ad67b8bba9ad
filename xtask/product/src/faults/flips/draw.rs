//! Chooses the bit to flip.

use std::fmt;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::layout::{Class, Effect, Part, Side};

/// The random choices of one cluster.
pub(super) type Draw = Xoshiro256PlusPlus;

/// How often bytes of a class are hit. A file has few bytes of some classes, but these must be hit too.
type Aims = [(usize, Class, Option<Side>)];

/// Bytes that a start reads.
const READ: &Aims = &[
    (6, Class::ManifestHeader, None),
    (8, Class::ManifestPayload, None),
    (4, Class::SegmentHeader, Some(Side::Before)),
    (5, Class::SegmentHeader, Some(Side::Behind)),
    (4, Class::RecordHeader, Some(Side::Before)),
    (8, Class::RecordHeader, Some(Side::Behind)),
    (4, Class::RecordHeader, Some(Side::Last)),
    (5, Class::Payload, Some(Side::Before)),
    (10, Class::Payload, Some(Side::Behind)),
    (3, Class::Payload, Some(Side::Last)),
    (2, Class::TrailerHeader, Some(Side::Before)),
    (4, Class::TrailerHeader, Some(Side::Behind)),
    (2, Class::TrailerHeader, Some(Side::Last)),
    (2, Class::TrailerCount, Some(Side::Before)),
    (3, Class::TrailerCount, Some(Side::Behind)),
    (1, Class::TrailerCount, Some(Side::Last)),
    (4, Class::SnapshotHeader, None),
    (6, Class::SnapshotData, None),
    (4, Class::SnapshotDescription, None),
];

/// Bytes that a start does not need, or that mean nothing.
const UNREAD: &Aims = &[
    (4, Class::OlderSnapshot, None),
    (3, Class::NewerMark, None),
    (3, Class::OlderMark, None),
    (3, Class::Alignment, None),
    (2, Class::Unused, None),
    (2, Class::UnusedSegment, None),
];

/// One bit of one file.
#[derive(Clone, Debug)]
pub(super) struct Flip {
    pub(super) part: Part,
    pub(super) at: usize,
    pub(super) bit: u8,
}

impl Flip {
    /// Chooses a bit of a part.
    pub(super) fn within(draw: &mut Draw, part: &Part) -> Flip {
        Flip { part: part.clone(), at: draw.random_range(part.bytes.clone()), bit: draw.random_range(0..8) }
    }
}

impl fmt::Display for Flip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Flip { part: Part { file, class, side, .. }, at, bit } = self;
        write!(f, "bit {bit} of {file} at {at} ({class:?}, {side:?})")
    }
}

/// Returns all classes that are hit.
pub(super) fn classes() -> impl Iterator<Item = Class> {
    READ.iter().chain(UNREAD).map(|(_, class, _)| *class)
}

/// Chooses a bit of a directory: one that a start must detect, or one of the others.
pub(super) fn flip(draw: &mut Draw, parts: &[Part], detected: bool) -> Option<Flip> {
    let aims = if detected { READ } else { UNREAD };
    let aims: Vec<_> = aims.iter().flat_map(|aim| std::iter::repeat_n(aim, aim.0)).collect();
    // A directory may have no bytes of a class.
    (0..100).find_map(|_| {
        let (_, class, side) = aims.choose(draw)?;
        let parts = parts.iter().filter(|part| (part.effect != Effect::None) == detected);
        let parts = parts.filter(|part| part.class == *class && side.is_none_or(|side| part.side == side));
        parts.choose(draw).map(|part| Flip::within(draw, part))
    })
}
