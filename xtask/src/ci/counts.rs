//! Numbers of tests, from the output of their runner.

use std::fmt;

/// Counts of one kind of test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Count {
    passed: u64,
    failed: u64,
    skipped: u64,
}

/// Counts of a whole run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// Unit and integration tests.
    pub(super) tests: Count,
    /// Examples in the documentation.
    pub(super) doctests: Count,
}

impl Count {
    /// Whether no test has passed.
    pub(super) fn is_zero(self) -> bool {
        self.passed == 0
    }

    /// Adds the counts of a runner. Libtest prints a line for each binary:
    /// `test result: ok. 3 passed; 0 failed; 1 ignored; …`. Nextest prints one summary: `Summary [ 1.2s] 12
    /// tests run: 11 passed (1 slow), 1 failed, 2 skipped`.
    pub(super) fn add(&mut self, line: &str) {
        if line.contains("test result:") || line.contains("Summary [") {
            self.passed += before(line, " passed");
            self.failed += before(line, " failed") + before(line, " timed out");
            self.skipped += before(line, " skipped") + before(line, " ignored");
        }
    }
}

/// Returns the number right before a word, or zero.
fn before(line: &str, word: &str) -> u64 {
    let Some(end) = line.find(word) else { return 0 };
    let digits = line[..end].rsplit(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    digits.parse().unwrap_or(0)
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Count { passed, failed, skipped } = self.tests;
        write!(f, "tests: {} run: {passed} passed, {failed} failed", passed + failed)?;
        if skipped > 0 {
            write!(f, ", {skipped} skipped")?;
        }
        // The counts are only printed after all steps have passed.
        write!(f, "; doctests: {} passed", self.doctests.passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(tests: &[&str], doctests: &[&str], expected: &str) {
        let mut counts = Counts::default();
        tests.iter().for_each(|line| counts.tests.add(line));
        doctests.iter().for_each(|line| counts.doctests.add(line));
        assert_eq!(counts.to_string(), expected);
    }

    #[test]
    fn nextest_is_read() {
        check(
            &["     Summary [   1.234s] 312 tests run: 312 passed (2 slow), 0 skipped"],
            &["test result: ok. 3 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.1s"],
            "tests: 312 run: 312 passed, 0 failed; doctests: 3 passed",
        );
        check(
            &["     Summary [   1.234s] 12/20 tests run: 9 passed, 2 failed, 1 timed out, 4 skipped"],
            &[],
            "tests: 12 run: 9 passed, 3 failed, 4 skipped; doctests: 0 passed",
        );
    }

    #[test]
    fn libtest_is_summed_over_binaries() {
        check(
            &[
                "test result: ok. 3 passed; 0 failed; 1 ignored;",
                "test result: FAILED. 4 passed; 1 failed; 0 ignored;",
            ],
            &["test result: ok. 1 passed; 0 failed;", "test result: ok. 2 passed; 0 failed;"],
            "tests: 8 run: 7 passed, 1 failed, 1 skipped; doctests: 3 passed",
        );
    }
}
