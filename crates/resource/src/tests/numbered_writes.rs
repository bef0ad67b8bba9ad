//! Tests writes whose idempotency key has a number (M11).

use atomix_protocol::feature::Feature;

use super::idempotency::{bare, verdict};
use super::*;
use crate::wire::idempotency::{KEPT_FOR, Keyed, Verdict, WriteNumber};

/// Returns a note without a command, which is recorded by the same rules as a write.
fn write(writer: u8, number: u8) -> Keyed {
    let key = [writer * 16 + number; 16];
    let number = Some(WriteNumber { writer: [writer; 16], number: number.into() });
    Keyed { key, fingerprint: key, note: Bytes::new(), command: None, number }
}

fn send(bare: &mut Bare, keyed: &Keyed) -> Verdict {
    verdict(bare, &keyed.encode("/a"))
}

const REPLAYED: Verdict = Verdict::Noted(Bytes::new());

#[test]
fn m11_a_higher_number_replaces_the_record_and_shuts_out_lower_ones() {
    let mut bare = bare();
    let without = bare.snapshot();
    for keyed in [write(1, 1), write(2, 1), write(1, 2), write(1, 5)] {
        assert_eq!(send(&mut bare, &keyed), Verdict::Recorded);
    }
    let mut bare = bare.restored(bare.snapshot()).unwrap();
    let forked = Keyed { key: [0; 16], ..write(1, 5) };
    for keyed in [write(1, 1), write(1, 2), write(1, 4), forked] {
        assert_eq!(send(&mut bare, &keyed), Verdict::StaleNumber);
    }
    assert_eq!([write(1, 5), write(2, 1)].map(|keyed| send(&mut bare, &keyed)), [REPLAYED, REPLAYED]);

    // Each write starts the ten minutes again. The time of an entry is its index.
    let half = KEPT_FOR.as_millis() as u64 / 2;
    bare.index.0 += half;
    assert_eq!(send(&mut bare, &write(1, 6)), Verdict::Recorded);
    bare.index.0 += half;
    assert_eq!([write(1, 5), write(1, 6)].map(|it| send(&mut bare, &it)), [Verdict::StaleNumber, REPLAYED]);
    bare.index.0 += half;
    bare.command(ADA, &Bytes::new());
    assert_eq!(bare.snapshot(), without);
    assert_eq!(send(&mut bare, &write(1, 7)), Verdict::Recorded);
}

#[test]
fn m11_a_numbered_write_is_applied_once_across_the_end_of_an_upgrade() {
    let mut old = Bare { registry: registry().as_of(Feature::NumberedWrites.name(), 0), ..bare() };
    assert_eq!(send(&mut old, &write(1, 1)), Verdict::NotRecorded);
    assert_eq!(verdict(&mut old, &write(1, 1).encode_withholding("/a")), Verdict::Recorded);
    assert!(!old.snapshot().windows(7).any(|window| window == b"numbers"));

    let mut new = old.restored(old.snapshot()).unwrap();
    assert_eq!([write(1, 1), write(1, 2)].map(|keyed| send(&mut new, &keyed)), [REPLAYED, Verdict::Recorded]);
    // An older gateway takes the key for a plain one.
    assert_eq!(send(&mut new, &Keyed { number: None, ..write(1, 2) }), REPLAYED);
    assert_eq!(verdict(&mut new, &write(1, 2).encode_withholding("/a")), REPLAYED);
    assert_eq!(send(&mut new, &write(1, 3)), Verdict::Recorded);
    assert_eq!(verdict(&mut new, &write(1, 2).encode_withholding("/a")), Verdict::NeedsNumber);
}

#[test]
fn m11_golden_bytes_of_a_numbered_write() {
    let keyed = write(1, 2);
    let start = |length: u8| [&b"\x01\x02/a\x0a(receipts)"[..], &[length], &[18; 32], &[0, 0]].concat();
    assert_eq!(keyed.encode("/a"), [&start(51)[..], &[1; 16], &[2, 0]].concat());
    assert_eq!(keyed.encode_withholding("/a"), [&start(34)[..], &[1]].concat());
    let mut bare = bare();
    send(&mut bare, &keyed);
    let snapshot = bare.snapshot();
    assert!(snapshot.ends_with(&[&b"receipt numbers\x01\x01"[..], &[18; 16], &[1; 16], &[2]].concat()));
    assert_eq!(bare.restored(snapshot.clone()).unwrap().snapshot(), snapshot);
}
