//! The counts in `recorded.txt`, with which `--check` compares. The first line names the toolchain: another
//! compiler or processor needs other instructions.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use harness::command::output;
use harness::task::{Context as _, Result};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/recorded.txt");
/// Percentage by which a count may exceed the recorded one.
const TOLERANCE: u64 = 10;
/// A follower has almost no work for a read, so heartbeats decide its count.
const NOT_RECORDED: &str = "get follower";

type Minimums = BTreeMap<String, u64>;

pub(crate) fn replace(minimums: &Minimums) -> Result<()> {
    let rustc = output(Command::new("rustc").arg("--version"))?;
    let mut text = format!("{} on {}\n", rustc.trim(), std::env::consts::ARCH);
    for (name, count) in minimums.iter().filter(|(name, _)| *name != NOT_RECORDED) {
        text += &format!("{name} {count}\n");
    }
    fs::write(FILE, text).context(FILE)
}

pub(crate) fn check(minimums: &Minimums) -> Result<()> {
    let excesses = excesses(&fs::read_to_string(FILE).context(FILE)?, minimums)?;
    ensure!(
        excesses.is_empty(),
        "{}; compare the profiles (--profiles), or record the new counts (--record) and give the reason",
        excesses.join("; ")
    );
    Ok(())
}

fn excesses(recorded: &str, minimums: &Minimums) -> Result<Vec<String>> {
    let mut excesses = Vec::new();
    for (name, count) in minimums.iter().filter(|(name, _)| *name != NOT_RECORDED) {
        let line = recorded.lines().find_map(|line| line.strip_prefix(name.as_str()));
        let before: u64 = line.ok_or(format!("`{name}` has no recorded count"))?.trim().parse()?;
        if count * 100 > before * (100 + TOLERANCE) {
            excesses
                .push(format!("`{name}` takes {count} instructions, over {TOLERANCE} % more than {before}"));
        }
    }
    Ok(excesses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_may_grow_by_a_tenth_and_must_be_recorded() {
        let found = |name: &str, count| excesses("rustc\nput leader 1000\n", &[(name.into(), count)].into());
        assert!(found("put leader", 1_100).expect("recorded").is_empty());
        assert_eq!(found("put leader", 1_101).expect("recorded").len(), 1);
        assert!(found("put client", 1).is_err());
    }
}
