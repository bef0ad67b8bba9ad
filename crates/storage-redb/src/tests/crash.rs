//! Tests that cut the power at each device operation, with different outcomes for the unsynced writes.

use std::ops::Range;

use atomix_storage::Storage;
use atomix_testkit::conformance::storage::{Moment, Place, Recorded, crashes};

use super::CACHE_BYTES;
use super::device::{Device, Operation, SECTOR};
use crate::RedbStorage;

/// What a crash does to an unsynced operation.
#[derive(Clone, Copy, Debug)]
enum WriteOutcome {
    Kept,
    Dropped,
    /// Keeps the first sectors of a write.
    Torn,
    /// Keeps the last sectors of a write.
    TornBefore,
    /// Keeps the first bytes of a write.
    Cut,
}

struct Recording {
    device: Device,
    begin: (Vec<u8>, bool),
}

impl Recording {
    /// Returns the device after the first `until` operations, with a fate for each one from `unsynced` on.
    fn image(
        &self,
        operations: &[Operation],
        unsynced: usize,
        outcome: impl Fn(usize) -> WriteOutcome,
    ) -> Device {
        let (mut file, mut named) = self.begin.clone();
        for (number, operation) in operations.iter().enumerate() {
            let outcome = if number < unsynced { WriteOutcome::Kept } else { outcome(number) };
            match (operation, outcome) {
                (Operation::Named, _) => named = true,
                (Operation::Sync, _) | (Operation::Extend(_), WriteOutcome::Dropped) => {}
                (Operation::Extend(length), _) => file.resize(*length, 0),
                (Operation::Write(offset, bytes), outcome) => {
                    let kept = kept(bytes.len(), outcome);
                    // Writes behind a lost extension of the file are lost too.
                    let end = (offset + kept.end).min(file.len());
                    if let Some(place) = file.get_mut(offset + kept.start..end) {
                        place.copy_from_slice(&bytes[kept.start..kept.start + place.len()]);
                    }
                }
            }
        }
        Device::of(file, named)
    }
}

fn kept(length: usize, outcome: WriteOutcome) -> Range<usize> {
    let middle = (length / 2).next_multiple_of(SECTOR).min(length);
    match outcome {
        WriteOutcome::Kept => 0..length,
        WriteOutcome::Dropped => 0..0,
        WriteOutcome::Torn => 0..middle,
        WriteOutcome::TornBefore => middle..length,
        WriteOutcome::Cut => 0..length / 3,
    }
}

fn place(device: Device) -> Place {
    Box::new(move || Box::new(RedbStorage::over(Box::new(device.clone()), CACHE_BYTES)) as Box<dyn Storage>)
}

impl Recorded for Recording {
    fn open(&mut self) -> Box<dyn Storage> {
        Box::new(RedbStorage::over(Box::new(self.device.clone()), CACHE_BYTES))
    }

    fn watch(&mut self) {
        self.begin = self.device.image();
        self.device.forget_operations();
    }

    fn crashes(&mut self, at: Moment, state: &mut dyn FnMut(Place)) {
        let operations = self.device.operations();
        let begin = if at == Moment::After { operations.len() } else { 0 };
        for until in (begin..=operations.len()).rev().step_by(test_sizes::pick(7, 1)) {
            let done = &operations[..until];
            let synced = done.iter().rposition(|one| matches!(one, Operation::Sync | Operation::Named));
            let unsynced = synced.map_or(0, |at| at + 1);
            let mut play =
                |outcome: &dyn Fn(usize) -> WriteOutcome| state(place(self.image(done, unsynced, outcome)));
            play(&|_| WriteOutcome::Kept);
            if unsynced == until {
                continue;
            }
            play(&|_| WriteOutcome::Dropped);
            for one in test_sizes::cases(unsynced..until) {
                let alone = |outcome: WriteOutcome, others: WriteOutcome| {
                    move |at| if at == one { outcome } else { others }
                };
                play(&alone(WriteOutcome::Dropped, WriteOutcome::Kept));
                play(&alone(WriteOutcome::Kept, WriteOutcome::Dropped));
                // The crash interrupts the last operation; earlier ones may be torn as well.
                for outcome in [WriteOutcome::Torn, WriteOutcome::TornBefore, WriteOutcome::Cut] {
                    play(&alone(outcome, WriteOutcome::Kept));
                }
            }
        }
    }
}

#[test]
fn what_was_acknowledged_outlives_a_power_cut_anywhere() {
    let played = crashes(&mut || {
        let device = Device::default();
        Box::new(Recording { begin: device.image(), device }) as Box<dyn Recorded>
    });
    println!("{played} crashes");
    assert!(played > test_sizes::pick(100, 2_000), "only {played} crashes were played");
}
