//! Tests a corrupt log on a full disk that has also lost one copy of the manifest.
//!
//! The server must not vote, but there is no space to record that. The restriction must therefore apply for
//! as long as the corruption is visible, and become durable once there is free space.

use crate::crash_adversary::check;
use crate::crash_adversary::moves::Damage;
use crate::crash_adversary::moves::How::{Cut, Flip, Lose};
use crate::crash_adversary::moves::Move::{
    self, Append, Compact, Crash, Full, HasRoom, Install, Repair, Restart, Truncate,
};
use crate::crash_adversary::player::Player;
use crate::support::workload::index;

fn append(lengths: &[usize]) -> Move {
    Append { raise: 0, lengths: lengths.to_vec() }
}

fn damage<const N: usize>(damages: [Damage; N]) -> Move {
    Move::Damage(damages.to_vec())
}

/// The first file of a directory, which is a segment.
const FIRST: usize = 0;

/// A truncation to an empty log removes the corrupt part. Then nothing is missing.
#[test]
fn the_abstention_ends_when_a_truncation_covers_the_damage() {
    let moves = [
        append(&[449]),
        append(&[33, 657, 0]),
        append(&[0, 33, 457, 0]),
        Full(true),
        Truncate { keep: 0, lengths: vec![41] },
        append(&[0]),
        Compact,
        append(&[0]),
        damage([Damage { file: FIRST, at: 27, how: Flip(0) }, Damage { file: 400, at: 0, how: Lose }]),
        damage([Damage { file: FIRST, at: 0, how: Flip(0) }]),
    ];
    let met = check(2_696, &moves);
    assert_eq!((met.owed, met.mended), (1, 1), "{met:?}");
}

/// A directory with a segment, both copies of the manifest, the mark and the reserve. The second copy is
/// lost, then the log is corrupt.
fn owing() -> Player {
    let mut player = Player::new(3_408);
    let moves = [
        append(&[0]),
        Full(true),
        damage([Damage { file: 250, at: 0, how: Lose }]),
        damage([Damage { file: FIRST, at: 332, how: Flip(0) }]),
    ];
    moves.iter().for_each(|next| player.play(next));
    assert!(player.owed.is_some() && player.lacks_a_copy());
    assert_eq!(player.held.recovered.abstention, Some(index(1)));
    player
}

/// The visible corruption must not get corrupted too while nothing else shows the loss.
#[test]
fn the_abstention_rests_on_the_files_that_show_the_damage() {
    for lost in [&[Full(false)][..], &[]] {
        let mut player = owing();
        lost.iter().for_each(|next| player.play(next));
        player.play(&damage([Damage { file: 500, at: 0, how: Cut }]));
        assert!(player.is_repairing());
        player.ends();
    }
}

/// The next start with room makes the loss of the vote durable. After that the mark may be lost.
#[test]
fn the_abstention_is_durable_at_the_next_start_with_room() {
    let mut player = owing();
    for next in [HasRoom, Restart, Full(false), Restart] {
        assert!(player.is_repairing());
        player.play(&next);
    }
    assert!(player.owed.is_none() && !player.lacks_a_copy());
    let mark = player.disk.image().names().iter().position(|name| name == "mark").unwrap();
    let names = player.disk.image().names().len();
    player.play(&damage([Damage { file: (mark * 1_000).div_ceil(names), at: 0, how: Lose }]));
    assert!(player.is_repairing());
    player.ends();
}

/// The loss of the vote becomes durable during a repair. When that repair is interrupted, the corrupt files
/// are no longer part of the log.
#[test]
fn the_abstention_outlives_an_interrupted_repair() {
    let moves = [
        Install { ahead: 1 },
        append(&[0, 641]),
        append(&[0]),
        Restart,
        Full(true),
        damage([Damage { file: 143, at: 0, how: Lose }, Damage { file: 500, at: 0, how: Flip(0) }]),
        Repair(0),
        Crash { back: 7, fates: 0 },
    ];
    let met = check(2_080, &moves);
    assert_eq!((met.owed, met.repairs_begun), (1, 1), "{met:?}");
}
