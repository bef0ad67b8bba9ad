//! `cargo xtask spec`: checks that every protocol rule and security threat has a test, and that the checks
//! named in the documentation exist.
//!
//! "Tests of rules" in docs/internals/testing.md explains how to associate code, tests and planted bugs with
//! a rule.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use atomix_testkit::sim::Invariant;

use crate::copy;
use crate::mutants::Mutant;
use crate::task::{End, Result, root, usage};

/// The folder whose pages define the rules, each under a heading such as `## R2: Only durable copies count`.
const RULES: &str = "docs/internals/protocol/";
const THREATS: &str = "docs/operations/security.md";
const KNOWN_BUGS: &str = "crates/raft/tests/known_bugs/README.md";
const RAFT_RULES: &str = "crates/raft/tests/paper/README.md";
/// Folder of tests, each of which [`KNOWN_BUGS`] must name.
const REGRESSIONS: &str = "crates/raft/tests/known_bugs";
/// The rule that needs no test, because `clippy.toml` forbids reading a wall clock.
const LINTED: &str = "T3";

/// Checks all rules, or prints some.
pub(crate) fn run(rules: &[String]) -> Result<End> {
    let files = copy::read_some(root(), &["crates", "docs", "tests", "xtask"])?.into_iter();
    let files = files.filter_map(|(path, bytes)| Some((path, String::from_utf8(bytes).ok()?))).collect();
    let mutants = Mutant::all(root())?.into_iter().map(|mutant| (mutant.name, mutant.rules)).collect();
    let spec = Spec { files, mutants };
    if !rules.is_empty() {
        return rules.iter().try_for_each(|rule| spec.print(rule)).map(|()| End::Passed);
    }
    let problems = spec.problems();
    for problem in &problems {
        println!("spec: {problem}");
    }
    println!("spec: {} rules, {} problems", spec.rules().len(), problems.len());
    Ok(problems.is_empty().into())
}

struct Spec {
    /// Text files by their paths.
    files: BTreeMap<String, String>,
    /// The rules that each planted bug breaks.
    mutants: BTreeMap<String, Vec<String>>,
}

struct Test<'a> {
    /// `crate::function`, or the path of a scenario below `crates`.
    name: String,
    path: &'a str,
    /// The rules with which the function's name begins.
    prefixes: Vec<String>,
    /// The rules and threats that comments name.
    marks: Vec<&'a str>,
}

impl Test<'_> {
    fn covers(&self, subject: &str) -> bool {
        self.marks.contains(&subject) || self.prefixes.iter().any(|rule| rule == subject)
    }
}

impl Spec {
    fn page(&self, path: &str) -> &str {
        self.files.get(path).map_or("", String::as_str)
    }

    /// Returns the code of each rule, and the path of the page that defines it.
    fn rules(&self) -> Vec<(&str, &str)> {
        let mut rules = Vec::new();
        for (path, text) in &self.files {
            if path.starts_with(RULES) {
                rules.extend(text.lines().filter_map(rule_of_heading).map(|rule| (rule, path.as_str())));
            }
        }
        rules
    }

    fn tests(&self) -> Vec<Test<'_>> {
        self.files.iter().flat_map(|(path, text)| tests_of(path, text)).collect()
    }

    fn problems(&self) -> Vec<String> {
        let tests = self.tests();
        let section = self.page(THREATS).split("\n## ").find(|section| section.starts_with("Threats\n"));
        let threats = rows(section.unwrap_or_default()).map(|(threat, _)| threat);
        let mut subjects = BTreeSet::from_iter(threats);
        let mut problems = Vec::new();
        for (rule, page) in self.rules() {
            if !subjects.insert(rule) {
                problems.push(format!("{page}: there is already a rule {rule}"));
            }
        }
        for &subject in &subjects {
            if subject != LINTED && !tests.iter().any(|test| test.covers(subject)) {
                problems.push(format!("\"{subject}\" has no test"));
            }
        }
        let is_named = |page: &str, name: &str| self.page(page).contains(&format!("`{name}`"));
        for Test { name, path, marks, .. } in &tests {
            for mark in marks.iter().filter(|mark| !subjects.contains(**mark)) {
                problems.push(format!("{name}: \"{mark}\" is neither in {RULES} nor in {THREATS}"));
            }
            if path.starts_with(REGRESSIONS) && !is_named(KNOWN_BUGS, name) {
                problems.push(format!("{name} is missing in {KNOWN_BUGS}"));
            }
        }
        for (name, rules) in &self.mutants {
            let lacks_rule = rules.is_empty() && !is_named(RAFT_RULES, name);
            if lacks_rule || rules.iter().any(|rule| !subjects.contains(rule.as_str())) {
                problems.push(format!("{name}.patch needs a line `rule:` with rules of {RULES}"));
            }
        }
        let mut checks = BTreeSet::from_iter(tests.iter().map(|test| test.name.as_str()));
        checks.extend(self.mutants.keys().map(String::as_str));
        checks.extend(Invariant::ALL.map(|invariant| invariant.name()));
        for page in [KNOWN_BUGS, RAFT_RULES] {
            if rows(self.page(page)).next().is_none() {
                problems.push(format!("{page} has no table"));
            }
            for (subject, cell) in rows(self.page(page)) {
                if !cell.contains('`') && !cell.contains("not built yet") {
                    problems.push(format!("{page}: {subject} has no check"));
                }
                for name in cell.split('`').skip(1).step_by(2).filter(|name| !checks.contains(*name)) {
                    problems.push(format!("{page}: there is no {name}"));
                }
            }
        }
        problems
    }

    fn print(&self, rule: &str) -> Result<()> {
        let Some((_, page)) = self.rules().into_iter().find(|(known, _)| *known == rule) else {
            return Err(usage(format!("there is no rule `{rule}`; use a code from {RULES}, such as R2")));
        };
        println!("{rule}");
        println!("  page    {page}");
        let is_source =
            |path: &str| path.starts_with("crates/") && path.ends_with(".rs") && !path.contains("/test");
        for (path, text) in self.files.iter().filter(|(path, _)| is_source(path)) {
            for (number, line) in (1..).zip(text.lines().map(str::trim)) {
                let is_comment = line.starts_with("//") && !line.starts_with("// Rule: ");
                if is_comment && line.split(|c: char| !c.is_alphanumeric()).any(|word| word == rule) {
                    println!("  code    {path}:{number}");
                }
            }
        }
        for test in self.tests().iter().filter(|test| test.covers(rule)) {
            println!("  test    {}", test.name);
        }
        for (name, _) in self.mutants.iter().filter(|(_, rules)| rules.iter().any(|broken| broken == rule)) {
            println!("  mutant  {name}");
        }
        Ok(())
    }
}

/// Returns the rule's code if `line` is a heading such as `## R2: Only durable copies count`.
fn rule_of_heading(line: &str) -> Option<&str> {
    let (code, _) = line.strip_prefix("## ")?.split_once(": ")?;
    let number = code.strip_prefix(|c: char| c.is_ascii_uppercase())?;
    number.parse::<u8>().is_ok().then_some(code)
}

/// Returns the first and the last cell of each row in the tables of a text.
fn rows(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let bodies = text.split("---|\n").skip(1);
    let rows = bodies.flat_map(|body| body.lines().map_while(|line| line.strip_prefix("| ")));
    rows.filter_map(|row| Some((row.split_once(" | ")?.0, row.rsplit_once(" | ")?.1)))
}

/// Returns the tests of a file that CI runs. These include ignored tests that only need a tool.
fn tests_of<'a>(path: &'a str, text: &'a str) -> Vec<Test<'a>> {
    let short_path = path.trim_start_matches("crates/");
    if path.starts_with("crates/raft/tests/") && path.ends_with(".txt") {
        let marks = text.lines().filter_map(|line| line.strip_prefix("# Rule: ")).collect();
        return vec![Test { name: short_path.into(), path, prefixes: Vec::new(), marks }];
    }
    if !path.ends_with(".rs") {
        return Vec::new();
    }
    let member = short_path.split('/').next().unwrap_or_default();
    let is_rule = |word: &&str| word.get(1..).is_some_and(|number| number.parse::<u8>().is_ok());
    let mut tests = Vec::new();
    let mut marks = Vec::new();
    let mut is_test = false;
    let mut is_ignored = false;
    for line in text.lines().map(str::trim) {
        marks.extend(line.strip_prefix("// Rule: ").unwrap_or_default().split_whitespace());
        marks.extend(line.strip_prefix("// Threat: "));
        is_test |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
        is_ignored |= line.starts_with("#[ignore") && !line.starts_with("#[ignore = \"needs ");
        is_ignored |= line.starts_with("#[cfg_attr") && line.contains("ignore");
        let Some(signature) = line.trim_start_matches("async ").strip_prefix("fn ") else { continue };
        let marks = take(&mut marks);
        if is_test && !is_ignored {
            let function = signature.split(['(', '<']).next().unwrap_or_default();
            let words = function.trim_start_matches("rule_").split('_');
            let prefixes = words.take_while(is_rule).map(str::to_uppercase).collect();
            tests.push(Test { name: format!("{member}::{function}"), path, prefixes, marks });
        }
        is_test = false;
        is_ignored = false;
    }
    tests
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [(&str, &str); 6] = [
        ("docs/internals/protocol/a.md", "## Example: a write\n## R1: It commits\n"),
        ("docs/internals/protocol/b.md", "## R2: It syncs\n"),
        (THREATS, "\n## Threats\n|---|---|\n| A lie. | None. |\n"),
        (KNOWN_BUGS, "|---|---|\n| x#1 | `raft::r1_a` |\n"),
        (RAFT_RULES, "|---|---|\n| §3 | `lost_write` |\n"),
        ("crates/raft/tests/known_bugs/a.rs", "// Rule: R2\n// Threat: A lie.\n#[test]\nfn r1_a() {}\n"),
    ];

    fn problems(good: &str, planted: &str) -> String {
        let files = FILES.map(|(path, text)| (path.to_owned(), text.replace(good, planted))).into();
        let mutants = [("lost_write".to_owned(), vec!["R1".to_owned()])].into();
        Spec { files, mutants }.problems().join("\n")
    }

    #[test]
    fn each_planted_gap_is_found() {
        assert_eq!(problems("", ""), "");
        for (good, planted, problem) in [
            ("r1_a", "r11_a", "\"R1\" has no test"),
            ("#[test]", "#[test]\n#[ignore]", "\"R2\" has no test"),
            ("#[test]", "", "\"A lie.\" has no test"),
            ("## Threats", "## Risks", "\"A lie.\" is neither"),
            ("## R1:", "## R3:", "lost_write.patch needs"),
            ("## R2:", "## R1:", "b.md: there is already a rule R1"),
            ("::r1_a", "::b", "there is no raft::b"),
            ("::r1_a", "::b", "raft::r1_a is missing"),
            ("`lost_write`", "luck", "§3 has no check"),
        ] {
            assert!(problems(good, planted).contains(problem), "{problem}");
        }
    }
}
