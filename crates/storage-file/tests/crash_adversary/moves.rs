//! Generates the random operations and faults, called *moves*, that a server and its disk go through.

use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::Image;

/// Files that stay intact while the mark is lost.
pub(crate) const BESIDE_THE_MARK: &[&str] = &["log", "snap", "manifest"];

#[derive(Clone, Debug)]
pub(crate) enum Move {
    Append {
        raise: u64,
        lengths: Vec<usize>,
    },
    /// Keeps this many thousandths of the log.
    Truncate {
        keep: usize,
        lengths: Vec<usize>,
    },
    /// A vote and entries in one batch.
    Both {
        lengths: Vec<usize>,
    },
    Vote,
    Configure,
    /// Takes a snapshot at this many thousandths of the log.
    Snapshot(usize),
    /// Installs a snapshot that ends behind the log.
    Install {
        ahead: u64,
    },
    Compact,
    /// Reads from this distance behind the snapshot, as much as fits.
    Read {
        from: u64,
        room: u64,
    },
    Restart,
    /// A power cut this many operations ago, at most in the last step. Each pair of bits is the fate of an
    /// unsynced operation.
    Crash {
        back: usize,
        fates: u64,
    },
    /// The process dies this many operations ago, at most in the last step.
    Kill {
        back: usize,
    },
    Damage(Vec<Damage>),
    /// Changes the length of segments from the next start on.
    Options(u64),
    Full(bool),
    HasRoom,
    /// The leader sends this many missing entries again.
    Repair(usize),
    /// The leader sends all missing entries again, and the server may vote again.
    RepairAll,
}

#[derive(Clone, Debug)]
pub(crate) struct Damage {
    /// Number of the file, in thousandths of all files.
    pub(crate) file: usize,
    /// Position in the used part of the file, in thousandths.
    pub(crate) at: usize,
    pub(crate) how: How,
}

#[derive(Clone, Debug)]
pub(crate) enum How {
    Flip(u32),
    Fill(usize, u8),
    Cut,
    Lose,
    /// The sector is replaced by one of another file, from this position in thousandths.
    Misdirect(usize, usize),
}

pub(crate) fn moves() -> impl Strategy<Value = Vec<Move>> {
    let lengths = || vec(prop_oneof![Just(0), 1..80usize, 300..900usize], 1..5);
    let how = prop_oneof![
        3 => (0..8u32).prop_map(How::Flip),
        2 => (1..600usize, prop_oneof![Just(0u8), Just(0xFF)]).prop_map(|(length, fill)| How::Fill(length, fill)),
        1 => Just(How::Cut),
        2 => Just(How::Lose),
        1 => (0..1_000usize, 0..1_000usize).prop_map(|(file, at)| How::Misdirect(file, at)),
    ];
    let damage = (0..1_000usize, 0..1_000usize, how).prop_map(|(file, at, how)| Damage { file, at, how });
    let damage = vec(damage, 1..3).prop_map(Move::Damage);
    let one = prop_oneof![
        8 => (0..2u64, lengths()).prop_map(|(raise, lengths)| Move::Append { raise, lengths }),
        2 => (0..1_000usize, lengths()).prop_map(|(keep, lengths)| Move::Truncate { keep, lengths }),
        1 => lengths().prop_map(|lengths| Move::Both { lengths }),
        1 => Just(Move::Vote),
        1 => Just(Move::Configure),
        2 => (0..1_000usize).prop_map(Move::Snapshot),
        1 => (1..9u64).prop_map(|ahead| Move::Install { ahead }),
        2 => Just(Move::Compact),
        3 => (0..30u64, 0..2_000u64).prop_map(|(from, room)| Move::Read { from, room }),
        2 => Just(Move::Restart),
        3 => (0..12usize, any::<u64>()).prop_map(|(back, fates)| Move::Crash { back, fates }),
        2 => (0..12usize).prop_map(|back| Move::Kill { back }),
        3 => damage,
        1 => prop_oneof![Just(512u64), Just(1_024), Just(2_000), Just(6_000)].prop_map(Move::Options),
        1 => any::<bool>().prop_map(Move::Full),
        1 => Just(Move::HasRoom),
        2 => (0..4usize).prop_map(Move::Repair),
        2 => Just(Move::RepairAll),
    ];
    vec(one, 1..50)
}

/// Corrupts a file. Returns false if there is nothing to corrupt. Some combinations can't be detected, so they
/// never happen together: corruption of both copies of the manifest, and corruption of the mark and another file.
pub(crate) fn inflict(image: &mut Image, damage: &Damage, spared: &mut Vec<&'static str>) -> bool {
    let mut names: Vec<String> = image.names();
    if lacks_a_copy(image) {
        spared.push("manifest");
    }
    names.retain(|name| !spared.iter().any(|spared| name.starts_with(spared)));
    let Some(name) = names.get(damage.file * names.len() / 1_000).cloned() else { return false };
    let used = image.used(&name);
    if used == 0 {
        return false;
    }
    let at = damage.at * used / 1_000;
    let before = image.clone();
    match damage.how {
        How::Flip(bit) => image.file_mut(&name)[at] ^= 1 << bit,
        How::Fill(length, fill) => image.file_mut(&name)[at..used.min(at + length)].fill(fill),
        How::Cut => image.file_mut(&name).truncate(at),
        How::Lose => image.remove(&name),
        How::Misdirect(other, from) => misdirect(image, &name, at, other, from),
    }
    spared.extend(if name == "mark" { BESIDE_THE_MARK } else { &["mark"] });
    if name.starts_with("manifest") {
        spared.push("manifest");
    }
    *image != before
}

/// Whether only one copy of the manifest exists. The other was lost or shortened, and there was no room for
/// it since.
pub(crate) fn lacks_a_copy(image: &Image) -> bool {
    let said = |name: &String| {
        let file = image.file(name);
        let length = file.get(24..28)?.try_into().map(u32::from_le_bytes).ok()?;
        file.get(..64 + length as usize)
    };
    let copies = image.named("manifest");
    copies.len() < 2 || said(&copies[0]).is_none() || said(&copies[0]) != said(&copies[1])
}

/// Replaces a sector by one of another file.
fn misdirect(image: &mut Image, name: &str, at: usize, other: usize, from: usize) {
    let others = image.names();
    let from_name = others[other * others.len() / 1_000].clone();
    let from = (from * image.file(&from_name).len() / 1_000) / 512 * 512;
    let piece = image.file(&from_name)[from..].iter().copied().take(512).collect::<Vec<u8>>();
    let file = image.file_mut(name);
    let at = at / 512 * 512;
    let end = file.len().min(at + piece.len());
    file[at..end].copy_from_slice(&piece[..end - at]);
}
