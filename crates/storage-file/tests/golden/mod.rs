//! Golden bytes for every type of file that this version writes. These bytes must never change, because a new
//! format needs a new version number.

use std::fmt::Write;

use crate::support::workload::{
    Model, SEGMENT, Step, after, append, configure, entry, id, identify, index, repair_until, replace, term,
    vote,
};
use crate::support::{CrashDisk, Image, open};

const FILES: [(&str, &str); 7] = [
    ("log-0000000000000001.seg", include_str!("log-1.hex")),
    ("log-0000000000000002.seg", include_str!("log-2.hex")),
    ("manifest-0", include_str!("manifest.hex")),
    ("manifest-1", include_str!("manifest.hex")),
    ("mark", include_str!("mark.hex")),
    ("reserve.seg", ""),
    ("snapshot-0000000000000002-0000000000000001.snap", include_str!("snapshot.hex")),
];

fn steps() -> Vec<Step> {
    vec![
        identify(),
        configure(index(0)),
        repair_until(Some(index(4))),
        vote(term(1)),
        append(vec![entry(term(1), index(1), 0), entry(term(1), index(2), 5)]),
        append(vec![entry(term(1), index(3), 600)]),
        replace(id(term(1), index(2)), vec![entry(term(2), index(3), 20)]),
        Step::Publish(id(term(1), index(2))),
    ]
}

/// Formats 32 bytes per line, without the zeros at the end.
fn hex(bytes: &[u8]) -> String {
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut text = String::new();
    for line in bytes[..used].chunks(32) {
        line.iter().for_each(|byte| write!(text, "{byte:02x}").unwrap());
        text.push('\n');
    }
    text
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits: String = hex.split_whitespace().collect();
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn written_files_match_the_golden_bytes() {
    let image = after(Image::default(), &steps()).image();
    assert_eq!(image.names(), FILES.map(|(name, _)| name));
    for (name, golden) in FILES {
        assert_eq!(hex(image.file(name)), golden, "{name}");
    }
}

#[test]
fn the_golden_bytes_are_read_back() {
    let mut image = Image::default();
    for (name, golden) in FILES {
        let mut file = bytes(golden);
        if !name.ends_with(".snap") {
            file.resize(SEGMENT as usize, 0);
        }
        image.add(name, file);
    }
    let mut model = Model::default();
    steps().iter().for_each(|step| model.apply(step));
    assert!(model.is(&open(&CrashDisk::new(image), SEGMENT).unwrap()));
}
