//! Generates the disk images that a power cut could leave behind.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::support::{CrashPoint, Fate, Image, Operation, SECTOR};

/// Number of last unsynced operations for which every combination of all fates is tried.
const COMBINED: usize = 3;
/// Number of last unsynced operations for which every combination of kept and dropped is tried.
const WINDOW: usize = 7;

/// Returns a number that looks random.
pub(crate) fn salt(of: usize) -> u64 {
    let mixed = (of as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    mixed ^ mixed >> 29
}

/// Fingerprints of earlier images.
#[derive(Debug, Default)]
pub(crate) struct Seen(HashSet<u64>);

impl Seen {
    /// Whether this fingerprint is new.
    pub(crate) fn is_new(&mut self, fingerprint: u64) -> bool {
        self.0.insert(fingerprint)
    }

    pub(crate) fn extend(&mut self, other: Seen) {
        self.0.extend(other.0);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// Fingerprints of images. Images with equal names, lengths and contents have equal fingerprints. Other
/// images almost never do.
#[derive(Debug)]
pub(crate) struct Fingerprints<'a> {
    /// Fingerprints of files that most images share.
    known: HashMap<*const Vec<u8>, u64>,
    point: &'a CrashPoint,
}

impl<'a> Fingerprints<'a> {
    /// Creates the fingerprints of images at one moment.
    pub(crate) fn new(point: &'a CrashPoint) -> Fingerprints<'a> {
        let files = point.durable.names().into_iter();
        let known = files.map(|name| (point.durable.share(&name), content(point.durable.file(&name))));
        Fingerprints { known: known.collect(), point }
    }

    pub(crate) fn image(&self, fate: impl Fn(usize) -> Fate) -> (u64, Image) {
        let image = self.point.image(fate);
        let mut fingerprint = 0;
        for name in image.names() {
            let known = self.known.get(&image.share(&name)).copied();
            let file = known.unwrap_or_else(|| content(image.file(&name)));
            fingerprint = mix(mix(fingerprint, content(name.as_bytes())), file);
        }
        (fingerprint, image)
    }
}

fn content(bytes: &[u8]) -> u64 {
    let zeros = bytes.rchunks(SECTOR).take_while(|piece| **piece == [0; SECTOR][..piece.len()]);
    let used = bytes.len() - zeros.map(<[u8]>::len).sum::<usize>();
    let (words, rest) = bytes[..used].as_chunks();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    let words = words.iter().copied().chain([last]);
    words.map(u64::from_le_bytes).fold(mix(0, bytes.len() as u64), mix)
}

fn mix(hash: u64, word: u64) -> u64 {
    let hash = (hash ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    hash ^ hash >> 32
}

/// Creates the different images that a power cut at one moment may leave, each with the fates that caused it:
///
/// - every combination of fates of the last [`COMBINED`] unsynced operations, with the others all kept or all
///   dropped;
/// - every combination of kept and dropped of the last [`WINDOW`], with the others all kept or all dropped;
/// - every way to tear each one before the last [`COMBINED`], with the others all kept or all dropped.
///
/// The small size combines fewer operations.
///
/// Returns the number of combinations, including those with equal images.
pub(crate) fn each_image(
    point: &CrashPoint,
    seed: usize,
    seen: &mut Seen,
    mut check: impl FnMut(u64, Image, &dyn Fn() -> String),
) -> usize {
    let combined = test_sizes::pick(1, COMBINED);
    let window = test_sizes::pick(5, WINDOW);
    let pending = point.pending.len();
    let fates: Vec<Vec<Fate>> = (0..pending).map(|place| fates(point, place, salt(seed + place))).collect();
    let fingerprints = Fingerprints::new(point);
    let mut drawn = 0;
    let mut draw = |chosen: &[Fate]| {
        drawn += 1;
        let (fingerprint, image) = fingerprints.image(|place| chosen[place]);
        if seen.is_new(fingerprint) {
            check(fingerprint, image, &|| format!("{chosen:?}"));
        }
    };
    for others in [Fate::Kept, Fate::Dropped] {
        for (last, of) in [(combined, usize::MAX), (window, 2)] {
            if others == Fate::Dropped && pending <= last {
                // There are no other operations.
                continue;
            }
            let free: Vec<&[Fate]> = fates[pending.saturating_sub(last)..]
                .iter()
                .map(|fates| &fates[..fates.len().min(of)])
                .collect();
            for combination in 0..free.iter().map(|fates| fates.len()).product() {
                let mut rest = combination;
                let mut chosen = vec![others; pending - free.len()];
                for fates in &free {
                    chosen.push(fates[rest % fates.len()]);
                    rest /= fates.len();
                }
                draw(&chosen);
            }
        }
        for (place, fates) in fates[..pending.saturating_sub(combined)].iter().enumerate() {
            for fate in &fates[2..] {
                let mut chosen = vec![others; pending];
                chosen[place] = *fate;
                draw(&chosen);
            }
        }
    }
    drawn
}

/// Returns the possible fates of an unsynced operation: kept, dropped or torn. `salt` selects some of the
/// places at which long ones are torn.
fn fates(point: &CrashPoint, place: usize, salt: u64) -> Vec<Fate> {
    let mut fates = vec![Fate::Kept, Fate::Dropped];
    match point.operation(place) {
        // Only a file that is still being created can be too short. The zeros of the others are synced.
        Operation::Allocate { length, .. } if *length > 0 && point.is_unfinished(place) => {
            let lengths = [0, 40, *length / 2, salt as usize % *length];
            fates.extend(lengths.into_iter().filter(|made| made < length).map(Fate::FirstBytes));
        }
        Operation::Write { offset, bytes, .. } => fates.extend(tears(*offset, bytes.len(), salt)),
        _ => {}
    }
    fates
}

/// Returns ways to tear a write: between sectors, of which any may be missing, and at bytes.
fn tears(offset: usize, length: usize, salt: u64) -> Vec<Fate> {
    let sectors = (offset + length).div_ceil(SECTOR) - offset / SECTOR;
    let all = u64::MAX >> (64 - sectors.clamp(1, 64));
    let mut masks: Vec<u64> = if sectors <= 3 {
        (1..all).collect()
    } else {
        vec![1, 3, all & !1, all >> 1, 0x5555 & all, 0xAAAA & all, salt & all, (salt >> 20) & all]
    };
    masks.retain(|mask| *mask != 0 && *mask != all);
    // Tear inside and around the header at the start and the trailer at the end, and at some other places.
    let anywhere = [salt, salt >> 16, salt >> 32].map(|at| at as usize % length.max(1));
    let ends = [1, 8, 63, 64, 65, 128].into_iter();
    let mut cuts: Vec<usize> =
        ends.chain([1, 8, 9, 72, 73].map(|left| length.saturating_sub(left))).chain(anywhere).collect();
    cuts.retain(|cut| *cut > 0 && *cut < length && !(offset + cut).is_multiple_of(SECTOR));
    if length <= SECTOR / 8 {
        // The mark or a header, which is a single piece.
        cuts = vec![1, length / 2, length - 1];
    }
    let masks = BTreeSet::from_iter(masks);
    let cuts = BTreeSet::from_iter(cuts);
    masks.into_iter().map(Fate::Sectors).chain(cuts.into_iter().map(Fate::FirstBytes)).collect()
}
