//! Tests random sequences of storage operations, mixed with restarts, power cuts, full disks, option changes
//! and corruption.
//!
//! The storage must either recover all acknowledged data or keep the server from voting until a leader has
//! sent the missing data again. It must never return an entry that wasn't written.

mod moves;
mod oracle;
mod owed;
mod player;

use std::cell::RefCell;

use moves::{Move, moves};
use player::Player;
use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};

/// Counts of the situations that a run covered.
#[derive(Debug, Default)]
struct Met {
    repairs_begun: usize,
    repaired: usize,
    mended: usize,
    unfinished: usize,
    recycled: usize,
    /// Reads that returned several entries.
    read: usize,
    /// Starts on a full disk, after which the loss of the vote was not durable.
    owed: usize,
}

impl Met {
    fn add(&mut self, other: &Met) {
        self.repairs_begun += other.repairs_begun;
        self.repaired += other.repaired;
        self.mended += other.mended;
        self.unfinished += other.unfinished;
        self.recycled += other.recycled;
        self.read += other.read;
        self.owed += other.owed;
    }
}

fn check(segment_bytes: u64, moves: &[Move]) -> Met {
    let mut player = Player::new(segment_bytes);
    for next in moves {
        player.play(next);
    }
    player.ends();
    player.met
}

#[test]
fn nothing_is_lost_in_silence() {
    let met = RefCell::new(Met::default());
    let cases = ProptestConfig::default().cases.max(test_sizes::count(3_000) as u32);
    // The cases are the same in each run, because the counts below must show that they cover enough.
    let rng_seed = RngSeed::Fixed(cases.into());
    let config = ProptestConfig { failure_persistence: None, rng_seed, ..ProptestConfig::with_cases(cases) };
    let run = |(segment_bytes, moves): (u64, Vec<Move>)| {
        met.borrow_mut().add(&check(segment_bytes, &moves));
        Ok(())
    };
    let result = TestRunner::new(config).run(&(512..4_000u64, moves()), run);
    result.unwrap_or_else(|error| panic!("{error}"));
    let met = met.into_inner();
    println!("{met:?}");
    if test_sizes::is_full() {
        assert!(met.repairs_begun.min(met.repaired).min(met.unfinished).min(met.recycled) > 1_000);
        assert!(met.read > 300);
        assert!(met.mended > 30 && met.owed > 10);
    }
}
