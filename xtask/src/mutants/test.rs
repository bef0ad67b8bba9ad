//! An ordinary test of a crate, which must fail with a mutant and pass without it.

use std::process::Command;

use crate::task::Result;

/// A test, as the head of a patch names it.
#[derive(Debug)]
pub(super) struct Test {
    /// The crate, without `atomix-`.
    pub(super) package: String,
    /// The integration test that contains it, or `lib`.
    target: String,
    /// Its name, with its modules.
    pub(super) name: String,
    /// A part of the message with which it must fail. A failure of another assertion does not count.
    message: String,
}

impl Test {
    /// Reads the values of the lines `test:` and `fails:`.
    pub(super) fn parse(test: &str, fails: Option<&str>) -> Result<Test> {
        let words: Vec<String> = test.split_whitespace().map(Into::into).collect();
        let [package, target, name] = words.try_into().map_err(|_| "test: expected CRATE TARGET NAME")?;
        let message = fails.ok_or("`fails:` is missing: a part of the test's message")?.into();
        Ok(Test { package, target, name, message })
    }

    /// Runs the test with this call of `cargo test`. Returns the report of its panic, if it fails.
    pub(super) fn run(&self, cargo_test: &mut Command) -> Result<Option<String>> {
        let Test { package, target, name, .. } = self;
        let target = if target == "lib" { "--lib".into() } else { format!("--test={target}") };
        // The test is short, so optimizing would take longer than it saves.
        cargo_test.args(["--config=profile.dev.opt-level=0", "--config=profile.dev.debug=false"]);
        cargo_test.args([&format!("--package=atomix-{package}"), &target, "--", "--exact", name]);
        let output = cargo_test.env("RUST_BACKTRACE", "0").output()?;
        let (printed, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        match printed.split_once(" panicked at ") {
            _ if printed.contains(" 1 passed;") => Ok(None),
            Some((_, panic)) => Ok(Some(panic.into())),
            None => Err(format!("the test {name} of {package} did not run:\n{errors}{printed}").into()),
        }
    }

    /// Whether a panic has the expected message and comes from the code of a test, not from that of the product.
    pub(super) fn expects(&self, panic: &str) -> bool {
        let (place, message) = panic.split_once('\n').unwrap_or_default();
        let message = message.split("\nfailures:").next().unwrap_or_default();
        place.contains("tests") && message.contains(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expected_assertion_of_a_test_counts() {
        let test = Test::parse("raft rules durability", Some("durability")).expect("a test");
        assert!(test.expects("crates/raft/tests/a.rs:1:1:\ndurability: no quorum\n"));
        assert!(!test.expects("crates/raft/src/a.rs:1:1:\ndurability: no quorum\n"));
        assert!(!test.expects("crates/raft/tests/a.rs:1:1:\nno leader\n\nfailures:\n    durability\n"));
    }
}
