//! Compares the instruction counts of the working tree with those of the latest release.
//!
//! Every check measures the release again, with the same toolchain and on the same machine. Stored counts
//! would have to be recorded again for each new compiler, and each new recording would hide any growth up to
//! that point.

use std::path::Path;
use std::process::Command;

use harness::command::output;
use harness::task::Result;

use crate::table::minimums;

/// Percentage by which a count may exceed that of the last release.
const TOLERANCE: u64 = 10;
/// A follower has almost no work for a read, so heartbeats decide its count.
const NOT_COMPARED: &str = "get follower";

/// Runs the last release's build of this program, and compares its table with the present one.
pub(crate) fn check(program: &Path, rounds: u32, present: &str) -> Result<()> {
    let released = output(Command::new(program).arg(format!("--rounds={rounds}")))?;
    println!("\nThe last release:\n\n{released}");
    let excesses = excesses(&released, present)?;
    ensure!(
        excesses.is_empty(),
        "{}; to find the new work, run this task and {} with --profiles",
        excesses.join("; "),
        program.display()
    );
    Ok(())
}

fn excesses(released: &str, present: &str) -> Result<Vec<String>> {
    // A busy machine or a full disk only adds instructions, and a slower path adds them to each round.
    let present = minimums(present)?;
    let mut excesses = Vec::new();
    for (name, before) in minimums(released)?.into_iter().filter(|(name, _)| name != NOT_COMPARED) {
        let count = present.get(&name).ok_or(format!("only the last release counts `{name}`"))?;
        if count * 100 > before * (100 + TOLERANCE) {
            excesses.push(format!(
                "`{name}` takes {count} instructions, over {TOLERANCE} % more than the last release's {before}"
            ));
        }
    }
    Ok(excesses)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ROLES, table};

    /// A row in the format of 0.1.3.
    const RELEASED: &str = "| `get` | 1500 (1000–1900) | 6 (5–7) | 2100 (2000–2200) |\n";

    fn present(minimum: u64) -> String {
        let names =
            ["put", "set", "get", "single-put"].map(|load| ROLES.map(|role| format!("{load} {role}")));
        table::write(&names.into_iter().flatten().map(|name| (name, vec![minimum, 8_000, 9_000])).collect())
    }

    #[test]
    fn the_lowest_count_may_exceed_that_of_the_release_by_a_tenth() {
        let found = |minimum| excesses(RELEASED, &present(minimum)).expect("two tables").len();
        assert_eq!([1_100, 1_101, 2_201].map(found), [0, 1, 2]);
    }

    #[test]
    fn a_baseline_that_cannot_be_compared_fails_the_check() {
        for released in ["", "| `get` | 1000 |", "| `scan` | 2 (1–3) |"] {
            assert!(excesses(released, &present(1)).is_err(), "{released}");
        }
    }
}
