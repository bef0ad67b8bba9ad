//! Loads the mutants from `xtask/mutants`. Each one is a patch whose header describes the bug and what must
//! catch it.
//!
//! An empty line ends the header. It needs a `seeds:`, `directed:` or `test:` line, and if it has two of
//! them, both must catch the bug.
//!
//! | Line | Meaning |
//! |---|---|
//! | `rule:` | The rules that the bug breaks. Optional if `crates/raft/tests/paper/README.md` lists it. |
//! | `bug:` | A description of the bug. |
//! | `seeds:` | The profile, `core` or `full`, that must catch the bug within its first 2,000 seeds. |
//! | `directed:` | One of the `SCENARIOS`, which must catch the bug. |
//! | `checkers:` | The invariants that count as catching the bug. Required with `seeds:` or `directed:`. |
//! | `test:` | The crate, target and name of a test that must fail. It can't be combined with `directed:`. |
//! | `fails:` | Text that must appear in that test's own failure message. Required with `test:`. |

use std::path::Path;
use std::process::Command;

use atomix_testkit::sim::{self, Invariant, Profile};

use super::patch::{self, Hunk};
use crate::copy;
use crate::seeds::profile;
use crate::task::{Context as _, Result, usage};

/// The folder of the patches.
pub(crate) const FOLDER: &str = "xtask/mutants";
/// Maximum number of names that an error suggests.
const SUGGESTIONS: usize = 5;

/// A scenario of the simulator, with its name. Its error begins with the name of a checker.
type Scenario = (&'static str, fn() -> std::result::Result<(), String>);

const SCENARIOS: [Scenario; 2] = [
    ("sim::a_mark_from_before_a_truncation", sim::a_mark_from_before_a_truncation),
    ("sim::wrong_copies", sim::wrong_copies),
];

/// A deliberate bug.
#[derive(Debug)]
pub(crate) struct Mutant {
    /// Name of the patch, and of the switch.
    pub(crate) name: String,
    /// Rules of the protocol that it breaks.
    pub(crate) rules: Vec<String>,
    /// Description of the bug.
    pub(super) bug: String,
    /// Profile of the simulator whose ordinary seeds must catch it.
    pub(super) seeds: Option<Profile>,
    /// Scenario that must catch it.
    pub(super) directed: Option<Scenario>,
    /// Test that must catch it.
    pub(super) test: Option<Test>,
    /// Checkers that may catch it in the seeds and in the scenario.
    pub(super) checkers: Vec<String>,
    pub(super) hunks: Vec<Hunk>,
}

impl Mutant {
    /// Reads all mutants, in the order of their names.
    pub(crate) fn all(root: &Path) -> Result<Vec<Mutant>> {
        let mut mutants = Vec::new();
        for (file, bytes) in copy::read(&root.join(FOLDER))? {
            let Some(name) = file.strip_suffix(".patch") else { continue };
            let mutant = Mutant::parse(name, &String::from_utf8_lossy(&bytes));
            mutants.push(mutant.context(format!("{FOLDER}/{file}"))?);
        }
        Ok(mutants)
    }

    /// Returns the mutant with this name. The error suggests similar names.
    pub(super) fn named<'a>(all: &'a [Mutant], name: &str) -> Result<&'a Mutant> {
        if let Some(mutant) = all.iter().find(|mutant| mutant.name == name) {
            return Ok(mutant);
        }
        let advice = match &near_names(all.iter().map(|mutant| mutant.name.as_str()), name)[..] {
            [] => "`cargo xtask mutants --list` prints all".to_owned(),
            names => format!("did you mean `{}`?", names.join("`, `")),
        };
        Err(usage(format!("there is no mutant `{name}`; {advice}")))
    }

    pub(super) fn parse(name: &str, text: &str) -> Result<Mutant> {
        let (head, _) =
            text.split_once("\n\n").ok_or("there is no empty line between its head and its diff")?;
        let field = |wanted: &str| {
            head.lines().find_map(|line| line.strip_prefix(wanted)?.strip_prefix(": ")).map(str::trim)
        };
        let seeds = field("seeds").map(profile).transpose().context("seeds")?;
        let directed = field("directed").map(|name| {
            let found = SCENARIOS.into_iter().find(|(other, _)| *other == name);
            found.ok_or(format!("directed: there is no scenario `{name}`"))
        });
        let words =
            |name| Vec::from_iter(field(name).unwrap_or_default().split_whitespace().map(String::from));
        let mutant = Mutant {
            name: name.into(),
            rules: words("rule"),
            bug: field("bug").ok_or("`bug:` is missing: what is wrong, in words")?.into(),
            seeds,
            directed: directed.transpose()?,
            test: field("test").map(|test| Test::parse(test, field("fails"))).transpose()?,
            checkers: words("checkers"),
            hunks: patch::parse(text)?,
        };
        let is_simulated = mutant.is_simulated();
        let has_test = mutant.test.is_some();
        let has_checkers = !is_simulated || !mutant.checkers.is_empty();
        ensure!(has_checkers, "`checkers:` is missing: the invariants whose violation catches it");
        ensure!(is_simulated || has_test, "`seeds:`, `directed:` or `test:` is missing: what must catch it");
        ensure!(mutant.directed.is_none() || !has_test, "it has both `directed:` and `test:`");
        mutant.check_switches()?;
        Ok(mutant)
    }

    /// Checks that its bug depends on its own switch. Otherwise every run would have the bug.
    fn check_switches(&self) -> Result<()> {
        let added = self.hunks.iter().flat_map(Hunk::added);
        let calls = added.flat_map(|line| line.split("mutant::active(\"").skip(1));
        let switches: Vec<&str> = calls.filter_map(|call| call.split('"').next()).collect();
        ensure!(!switches.is_empty(), "nothing in it calls `mutant::active(\"{}\")`", self.name);
        for switch in switches {
            ensure!(switch == self.name, "it uses the switch of `{switch}`");
        }
        Ok(())
    }

    /// Whether the simulator must catch it.
    pub(super) fn is_simulated(&self) -> bool {
        self.seeds.is_some() || self.directed.is_some()
    }

    /// Returns whether a violation of `invariant` counts as catching the bug.
    pub(super) fn names(&self, invariant: Invariant) -> bool {
        self.checkers.iter().any(|checker| checker == invariant.name())
    }

    /// Describes what must catch it.
    pub(super) fn caught_by(&self) -> String {
        let checkers = self.checkers.join(", ");
        let seeds = self.seeds.map(|profile| format!("{checkers} in seeds {}", profile.as_str()));
        let directed = self.directed.map(|(name, _)| format!("{checkers} in {name}"));
        let test = self.test.as_ref().map(|test| format!("the test {}::{}", test.package, test.name));
        seeds.into_iter().chain(directed).chain(test).collect::<Vec<_>>().join(" and ")
    }
}

/// Returns the names that contain `wrong` or differ little from it, the nearest first.
fn near_names<'a>(names: impl Iterator<Item = &'a str>, wrong: &str) -> Vec<&'a str> {
    let wrong = wrong.trim_end_matches(".patch").to_lowercase().replace('-', "_");
    let distance = |name: &str| strsim::damerau_levenshtein(name, &wrong);
    let is_near = |name: &&str| name.contains(&wrong) || distance(name) <= wrong.len() / 3;
    let mut near: Vec<&str> = names.filter(is_near).collect();
    near.sort_by_key(|name| distance(name));
    near.truncate(SUGGESTIONS);
    near
}

/// A test, as the head of a patch names it.
#[derive(Debug)]
pub(super) struct Test {
    /// The crate, without `atomix-`. Its folder is below `crates` or `tests`.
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

    /// Returns crate, target and name. Several mutants may share them.
    pub(super) fn id(&self) -> [&str; 3] {
        [self.package.as_str(), self.target.as_str(), self.name.as_str()]
    }

    /// Runs the test with this call of `cargo test`. Returns the report of its panic, if it fails.
    pub(super) fn run(&self, cargo_test: &mut Command) -> Result<Option<String>> {
        let Test { package, target, name, .. } = self;
        let target = if target == "lib" { "--lib".into() } else { format!("--test={target}") };
        cargo_test.args([&format!("--package=atomix-{package}"), &target, "--", "--exact", name]);
        // A simulation must catch the bug within its own seeds.
        cargo_test.env_remove("ATOMIX_SEED").env_remove("ATOMIX_SEEDS");
        let output = cargo_test.env("RUST_BACKTRACE", "0").output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        match printed.split_once(" panicked at ") {
            _ if printed.contains(" 1 passed;") => Ok(None),
            Some((_, panic)) => Ok(Some(panic.into())),
            None => Err(format!("the test {name} of {package} did not run:\n{errors}{printed}").into()),
        }
    }

    /// Whether a panic has the expected message and comes from the code of a test, not from that of the
    /// product.
    pub(super) fn expects(&self, panic: &str) -> bool {
        let (place, message) = panic.split_once('\n').unwrap_or_default();
        let message = message.split("\nfailures:").next().unwrap_or_default();
        let (place, message) = simulated_failure(message).unwrap_or((place, message));
        place.contains("tests") && message.contains(&self.message)
    }
}

/// Returns place and message of the failure in a report of `atomix-sim`. The report's own panic is always in
/// the test, whatever has failed. The place is empty if the failure is no panic.
fn simulated_failure(report: &str) -> Option<(&str, &str)> {
    let (timeline, _) = report.split_once("\nreplay: ")?;
    // The report of a random history also ends with its replay, but its first panic is the failure itself.
    if timeline.contains("\nhistory: ") {
        return None;
    }
    let failure = timeline.rsplit_once(" FAILED ").map_or("", |(_, failure)| failure);
    let with_place = failure.strip_suffix(')').and_then(|failure| failure.rsplit_once(" ("));
    Some(with_place.map_or(("", failure), |(message, place)| (place, message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "bug: it is wrong\nseeds: core\ntest: raft rules figure_8\nfails: lost\ncheckers: LogMatching ElectionSafety\n\n\
                        +++ b/a.rs\n@@ -1 +1 @@\n-right\n+if mutant::active(\"lost_write\")\n";

    #[test]
    fn a_head_is_read() {
        let mutant = Mutant::parse("lost_write", GOOD).expect("a mutant");
        assert_eq!((mutant.bug.as_str(), mutant.checkers.len()), ("it is wrong", 2));
        assert_eq!(
            mutant.caught_by(),
            "LogMatching, ElectionSafety in seeds core and the test raft::figure_8"
        );
    }

    #[test]
    fn what_is_missing_in_a_head_is_named() {
        for (good, bad, problem) in [
            ("bug: it is wrong\n", "", "`bug:` is missing: what is wrong, in words"),
            ("core", "small", "seeds: a profile is full or core"),
            ("test: raft rules", "directed:", "directed: there is no scenario `figure_8`"),
            ("raft rules", "raft", "test: expected CRATE TARGET NAME"),
            ("fails: lost\n", "", "`fails:` is missing: a part of the test's message"),
            ("\"lost_write\"", "\"stale_read\"", "it uses the switch of `stale_read`"),
            ("mutant::active", "active", "nothing in it calls `mutant::active(\"lost_write\")`"),
        ] {
            assert!(GOOD.contains(good));
            let found =
                Mutant::parse("lost_write", &GOOD.replace(good, bad)).map_err(|found| found.to_string());
            assert_eq!(found.err().as_deref(), Some(problem));
        }
    }

    #[test]
    fn a_wrong_name_gets_the_near_ones() {
        let near =
            |wrong| near_names(["vote_before_sync", "ack_before_sync", "stale_read"].into_iter(), wrong);
        assert_eq!(near("ack-before-sync"), ["ack_before_sync", "vote_before_sync"]);
        assert_eq!(near("stale"), ["stale_read"]);
        assert_eq!(near("other"), [""; 0]);
    }

    /// Finds renamed tests without a build.
    #[test]
    fn every_named_test_exists() {
        let root = crate::task::root();
        for mutant in Mutant::all(root).expect("readable") {
            let Some(test) = mutant.test else { continue };
            let folders = ["crates", "tests"].map(|parent| root.join(parent).join(&test.package));
            let folder = folders.iter().find(|folder| folder.is_dir()).expect("the crate of the test exists");
            let files = copy::read(folder).expect("readable");
            let function = format!("fn {}(", test.name.rsplit("::").next().expect("a name"));
            let exists = files.values().any(|bytes| String::from_utf8_lossy(bytes).contains(&function));
            assert!(exists, "{}: {} has no test {}", mutant.name, test.package, test.name);
        }
    }

    /// A checker that no bug has to trigger might be unable to fail. A panic never counts as catching a bug.
    #[test]
    fn every_invariant_has_a_planted_bug() {
        let mutants = Mutant::all(crate::task::root()).expect("readable");
        let has_bug =
            |invariant| mutants.iter().any(|mutant| mutant.is_simulated() && mutant.names(invariant));
        let without = Vec::from_iter(Invariant::ALL.into_iter().filter(|invariant| !has_bug(*invariant)));
        assert_eq!(without, [Invariant::NoPanic]);
    }

    /// Finds patches that no longer apply without a build.
    #[test]
    fn every_patch_applies() {
        let root = crate::task::root();
        let mutants = Mutant::all(root).expect("readable");
        let patches = mutants.iter().map(|mutant| (mutant.name.as_str(), mutant.hunks.as_slice()));
        let read = |path: &str| std::fs::read_to_string(root.join(path)).map_err(|error| error.to_string());
        assert_eq!(patch::apply(patches, read).err().unwrap_or_default(), [""; 0]);
    }

    #[test]
    fn only_the_expected_assertion_of_a_test_counts() {
        let test = Test::parse("raft rules durability", Some("durability")).expect("a test");
        assert!(test.expects("crates/raft/tests/a.rs:1:1:\ndurability: no quorum\n"));
        assert!(!test.expects("crates/raft/src/a.rs:1:1:\ndurability: no quorum\n"));
        assert!(!test.expects("crates/raft/tests/a.rs:1:1:\nno leader\n\nfailures:\n    durability\n"));
    }

    #[test]
    fn the_failure_of_a_random_history_counts() {
        let test = Test::parse("coordination lib model", Some("is lost")).expect("a test");
        let report = "\na write is lost\nhistory: Limits[] [Put[]]\nreplay: ATOMIX_SEEDS=0..=0\n";
        assert!(test.expects(&format!("crates/coordination/src/tests.rs:1:1:{report}")));
        assert!(!test.expects(&format!("crates/coordination/src/state.rs:1:1:{report}")));
    }

    #[test]
    fn in_a_simulation_only_the_failure_of_the_seed_counts() {
        let test = Test::parse("programs drivers durability", Some("is lost")).expect("a test");
        for (failure, counts) in [
            ("a write is lost (tests/programs/tests/a.rs:7)", true),
            ("a write is lost (crates/raft/src/a.rs:7)", false),
            ("no leader (tests/programs/tests/a.rs:7)", false),
            ("a task that is lost spins or blocks", false),
        ] {
            let timeline = format!("  1.000 alice     a lock is lost\n  2.000 alice     FAILED {failure}");
            let panic = format!("tests/programs/tests/a.rs:1:1:\nseed 0 fails:\n{timeline}\nreplay: cargo\n");
            assert_eq!(test.expects(&panic), counts, "{failure}");
        }
    }
}
