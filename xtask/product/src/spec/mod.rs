//! `cargo xtask spec`: rule → code → test → mutant.
//!
//! The ledgers in `docs/internals/spec` have a row for each rule of docs/internals/protocol.md, each rule of
//! Ongaro's dissertation that this project uses, and each threat of docs/operations/security.md. Every row
//! names tests. A rule of the protocol also names the code that follows it, and a deliberate bug that breaks
//! it. This task checks that all of them exist. An exception is a `-` with its reason.
//!
//! The task also checks that every mutant breaks a rule, and that docs/internals/known-bugs.md refers only to
//! existing tests and mutants.

mod bugs;
mod ledger;
mod tree;

use std::path::Path;

use crate::mutants::Mutant;
use crate::task::{Context as _, End, Result};
use ledger::{Cell, Row};
use tree::Tree;

/// A file with rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ledger {
    Dissertation,
    Protocol,
    Threats,
}

impl Ledger {
    const ALL: [Ledger; 3] = [Ledger::Dissertation, Ledger::Protocol, Ledger::Threats];

    fn path(self) -> &'static str {
        match self {
            Ledger::Dissertation => "docs/internals/spec/dissertation.txt",
            Ledger::Protocol => "docs/internals/spec/protocol.txt",
            Ledger::Threats => "docs/internals/spec/threats.txt",
        }
    }

    /// Whether each row needs a cell of this kind.
    fn requires(self, kind: &str) -> bool {
        kind == "test" || self == Ledger::Protocol
    }
}

const RULES: &str = "docs/internals/protocol.md";
/// Has a table of threats.
const THREATS: &str = "docs/operations/security.md";

/// Checks all rules, or prints some in full.
pub(crate) fn run(rules: &[String]) -> Result<End> {
    let spec = Spec::read(crate::task::root())?;
    spec.check_read()?;
    if rules.is_empty() { Ok(spec.report().into()) } else { spec.print(rules) }
}

/// The files that are compared.
struct Spec {
    tree: Tree,
    /// The rows of each ledger.
    rows: Vec<(Ledger, Vec<Row>)>,
    /// Names of the rules of docs/internals/protocol.md.
    rules: Vec<String>,
    /// Names of the simulator's invariants.
    checkers: Vec<String>,
    mutants: Vec<String>,
    bugs: Vec<bugs::Bug>,
    /// Threats of docs/operations/security.md, in the words of that page.
    threats: Vec<String>,
}

impl Spec {
    fn read(root: &Path) -> Result<Spec> {
        let tree = Tree::read(root)?;
        let mut rows = Vec::new();
        for ledger in Ledger::ALL {
            rows.push((ledger, ledger::parse(tree.text(ledger.path())?).context(ledger.path())?));
        }
        Ok(Spec {
            rules: ledger::rules(tree.text(RULES)?),
            checkers: atomix_testkit::sim::Invariant::ALL.map(|one| one.name().into()).into(),
            mutants: Mutant::all(root)?.into_iter().map(|mutant| mutant.name).collect(),
            bugs: bugs::parse(tree.text(bugs::PAGE)?),
            threats: ledger::threats(tree.text(THREATS)?),
            rows,
            tree,
        })
    }

    /// Fails if a page has yielded nothing. After a change of its layout, the checks of that page would pass
    /// without reading it.
    fn check_read(&self) -> Result<()> {
        let pages = [
            (RULES, self.rules.len()),
            (THREATS, self.threats.len()),
            (bugs::PAGE, self.bugs.len()),
            (bugs::TESTS, self.tree.tests_below(bugs::TESTS).len()),
        ];
        let ledgers = self.rows.iter().map(|(ledger, rows)| (ledger.path(), rows.len()));
        for (path, found) in pages.into_iter().chain(ledgers) {
            ensure!(found > 0, "nothing was found in {path}; correct its layout, or the code that reads it");
        }
        Ok(())
    }

    /// Returns the rows of all ledgers.
    fn rows(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().flat_map(|(_, rows)| rows)
    }

    /// Returns all problems.
    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for rule in self.rules.iter().filter(|rule| !self.rows().any(|row| row.name == **rule)) {
            problems.push(format!("{rule}: stands in {RULES} and has no row"));
        }
        for threat in self.threats.iter().filter(|threat| !self.rows().any(|row| row.words == **threat)) {
            problems.push(format!("{THREATS}: \"{threat}\" has no row in {}", Ledger::Threats.path()));
        }
        for (ledger, rows) in &self.rows {
            for row in rows {
                for problem in self.problems_of(*ledger, row) {
                    problems.push(format!("{}: {problem}", row.name));
                }
            }
        }
        let named: Vec<&String> = self.rows().flat_map(|row| &row.mutant.references).collect();
        for mutant in self.mutants.iter().filter(|mutant| !named.contains(mutant)) {
            problems.push(format!("{mutant}: no rule names this mutant"));
        }
        bugs::check(&self.bugs, &self.tree, &[&self.checkers[..], &self.mutants].concat(), &mut problems);
        problems
    }

    fn problems_of(&self, ledger: Ledger, row: &Row) -> Vec<String> {
        let empty = row.cells().into_iter().filter(|(kind, cell)| cell.is_empty() && ledger.requires(kind));
        let mut problems: Vec<String> = empty.map(|(kind, _)| format!("no {kind}")).collect();
        problems.extend(row.code.references.iter().filter_map(|code| self.tree.find_code(code).err()));
        let tests = row.test.references.iter().filter(|test| !self.tree.has_test(test));
        problems.extend(tests.map(|test| format!("there is no test {test}")));
        let mutants = row.mutant.references.iter().filter(|mutant| !self.mutants.contains(mutant));
        problems.extend(mutants.map(|mutant| format!("there is no mutant {mutant}")));
        if ledger == Ledger::Threats {
            if !self.threats.contains(&row.words) {
                problems.push(format!("has a row and does not stand in {THREATS}"));
            }
        } else if row.sections.is_empty() && !self.rules.contains(&row.name) {
            problems.push(format!("has a row and does not stand in {RULES}"));
        }
        problems
    }

    /// Prints the table and all problems. Returns whether there are none.
    fn report(&self) -> bool {
        println!("{:<24} {:<50} {:<70} mutant", "rule", "code", "test");
        for (ledger, rows) in &self.rows {
            println!("-- {} rows of {}", rows.len(), ledger.path());
            for Row { name, code, test, mutant, .. } in rows {
                let code = code.in_short(50);
                let test = test.in_short(70);
                println!("{name:<24} {code:<50} {test:<70} {}", mutant.in_full(" "));
            }
        }
        let problems = self.problems();
        for problem in &problems {
            println!("spec: {problem}");
        }
        let count = |cell: fn(&Row) -> &Cell| self.rows().flat_map(|row| &cell(row).references).count();
        let code = count(|row| &row.code);
        let tests = count(|row| &row.test);
        let named = count(|row| &row.mutant);
        let exceptions = self.rows().flat_map(Row::cells).filter(|(_, cell)| !cell.reason.is_empty()).count();
        let shown = self.bugs.iter().filter(|bug| bug.is_shown()).count();
        println!("\nspec: {} rows: {code} places in code, {tests} tests", self.rows().count());
        println!("spec: {} mutants ({named} named); {exceptions} cells are exceptions", self.mutants.len());
        println!("spec: {} known bugs, {shown} of them shown; {} problems", self.bugs.len(), problems.len());
        problems.is_empty()
    }

    /// Prints some rules in full.
    fn print(&self, names: &[String]) -> Result<End> {
        for name in names {
            let row =
                self.rows().find(|row| row.name == *name).ok_or(format!("there is no rule `{name}`"))?;
            println!("{} ({}): {}", row.name, row.sections, row.words);
            for (kind, cell) in row.cells().into_iter().filter(|(_, cell)| !cell.is_empty()) {
                println!("  {kind:<7} {}", cell.in_full("\n          "));
            }
        }
        Ok(End::Passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(row: &str) -> Spec {
        let files = [
            ("crates/raft/src/commit.rs", "fn advance() {}\n"),
            ("crates/raft/tests/paper.rs", "#[test]\nfn r1_is_shown() {}\n\nfn no_test() {}\n"),
        ];
        Spec {
            tree: Tree::of(files),
            rows: vec![(Ledger::Protocol, ledger::parse(row).expect("a row"))],
            rules: vec!["R1".into()],
            checkers: Vec::new(),
            mutants: vec!["lost_write".into()],
            bugs: Vec::new(),
            threats: Vec::new(),
        }
    }

    const GOOD: &str = "R1 It commits.\n  code: raft/src/commit.rs::advance\n  test: raft::r1_is_shown\n  mutant: lost_write\n";

    #[test]
    fn a_complete_row_passes() {
        assert_eq!(spec(GOOD).problems(), [""; 0]);
        let exception = GOOD.replace("test: raft::r1_is_shown", "test: - it is a matter of types");
        assert_eq!(spec(&exception).problems(), [""; 0]);
    }

    #[test]
    fn a_planted_missing_reference_is_found() {
        for (good, planted, problem) in [
            ("::advance", "::gone", "R1: crates/raft/src/commit.rs has no item `gone`"),
            ("commit.rs", "gone.rs", "R1: there is no crates/raft/src/gone.rs"),
            ("r1_is_shown", "r1_is_gone", "R1: there is no test raft::r1_is_gone"),
            ("r1_is_shown", "no_test", "R1: there is no test raft::no_test"),
            ("raft::r1", "engine::r1", "R1: there is no test engine::r1_is_shown"),
            ("  test: raft::r1_is_shown\n", "", "R1: no test"),
            ("  code: raft/src/commit.rs::advance\n", "", "R1: no code"),
        ] {
            assert!(GOOD.contains(good));
            assert_eq!(spec(&GOOD.replace(good, planted)).problems(), [problem], "{good} -> {planted}");
        }
        let unknown = spec(&GOOD.replace("lost_write", "stale_read")).problems();
        assert_eq!(unknown, ["R1: there is no mutant stale_read", "lost_write: no rule names this mutant"]);
    }

    #[test]
    fn a_threat_needs_a_row_with_a_test_and_nothing_else() {
        let problems = |row| {
            let mut spec = spec(GOOD);
            spec.threats.push("A member lies.".into());
            spec.rows.push((Ledger::Threats, ledger::parse(row).expect("a row")));
            spec.problems()
        };
        assert_eq!(problems("lie A member lies.\n  test: raft::r1_is_shown\n"), [""; 0]);
        assert_eq!(problems("lie A member lies.\n"), ["lie: no test"]);
        assert_eq!(problems("lie A member errs.\n  test: raft::r1_is_shown\n").len(), 2);
    }

    #[test]
    fn a_page_that_yields_nothing_is_found() {
        let problem = spec(GOOD).check_read().expect_err("it has no threats").to_string();
        assert!(problem.starts_with("nothing was found in docs/operations/security.md"), "{problem}");
    }

    #[test]
    fn a_rule_without_a_row_and_a_row_without_a_rule_are_found() {
        let problems = spec(&GOOD.replace("R1 It", "R2 It")).problems();
        assert_eq!(
            problems,
            [
                format!("R1: stands in {RULES} and has no row"),
                format!("R2: has a row and does not stand in {RULES}")
            ]
        );
    }
}
