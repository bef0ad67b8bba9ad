//! `cargo xtask mutants`: plants deliberate bugs, called *mutants*, and checks that the tests catch them.
//!
//! Each mutant is a patch in `xtask/mutants`. All patches are applied to one copy of the source, which is
//! built once, and a switch selects the active bug at run time.
//!
//! A patch's header names the checkers that must catch the bug, and whether they must do so in ordinary seeds
//! or in a scripted simulator scenario. It can also name an ordinary test that must fail. The same seed,
//! scenario or test must pass without the bug. A timeout, or a failed assertion in the code under test,
//! doesn't count as catching the bug.

mod hunt;
mod list;
mod patch;
mod planted;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::task::{End, Result};

use hunt::{Effort, Found};
pub(crate) use list::Mutant;
use planted::PlantedCopy;
pub(crate) use planted::elsewhere;
pub(crate) use planted::is_planted;

/// Mutants that are searched for if none is named.
const ROTATING: usize = 5;
const KILLED: &str = "killed";
const ALIVE: &str = "ALIVE";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Names of mutants; by default five, others on another day
    names: Vec<String>,
    /// Search for all mutants
    #[arg(long)]
    all: bool,
    /// Search for five mutants, others on another day
    #[arg(long)]
    rotating: bool,
    /// Only check that the source compiles with all mutants
    #[arg(long)]
    compile: bool,
    /// List all mutants
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    effort: Effort,
}

pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    let all = Mutant::all(crate::task::root())?;
    if arguments.list {
        print_list(&all);
        return Ok(End::Passed);
    }
    let chosen = chosen(arguments, &all)?;
    crate::seeds::hush();
    if is_planted() {
        for mutant in chosen {
            println!("{}", serde_json::json!(hunt::search(mutant, arguments.effort)?));
        }
        return Ok(End::Passed);
    }
    let planted = PlantedCopy::copy(&all)?;
    if arguments.compile {
        planted.check()?;
        println!("mutants: all {} compile", all.len());
        return Ok(End::Passed);
    }
    if chosen.iter().any(|mutant| mutant.is_simulated()) {
        planted.build()?;
    }
    Ok(report(&chosen, arguments.effort, &planted)?.into())
}

fn chosen<'a>(arguments: &Arguments, all: &'a [Mutant]) -> Result<Vec<&'a Mutant>> {
    if arguments.all {
        return Ok(all.iter().collect());
    }
    if arguments.names.is_empty() {
        let day = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() / 86_400);
        let first = usize::try_from(day).unwrap_or(0).wrapping_mul(ROTATING) % all.len().max(1);
        return Ok(all.iter().cycle().skip(first).take(ROTATING.min(all.len())).collect());
    }
    arguments.names.iter().map(|name| Mutant::named(all, name)).collect()
}

fn print_list(mutants: &[Mutant]) {
    let mut out = std::io::stdout().lock();
    for mutant in mutants {
        // An error means that the reader has seen enough.
        let _ = writeln!(out, "{}: {}\n  caught by {}", mutant.name, mutant.bug, mutant.caught_by());
    }
}

/// Searches for mutants, and prints the results. Returns whether the named checkers caught all of them.
fn report(mutants: &[&Mutant], effort: Effort, planted: &PlantedCopy) -> Result<bool> {
    let width = mutants.iter().map(|mutant| mutant.name.len()).max().unwrap_or(0);
    let mut failures = Vec::new();
    // Tests that have passed without a bug. Each runs only once for all mutants that name it.
    let mut passed = BTreeSet::new();
    for mutant in mutants {
        let begin = Instant::now();
        let mut found =
            if mutant.is_simulated() { planted.search(mutant, effort)? } else { Found::default() };
        let mut passes_without_bug = passes_without(mutant, &found);
        if let Some(test) = &mutant.test {
            if passed.contains(&test.id()) || planted.test(test, None)?.is_none() {
                passed.insert(test.id());
            } else {
                passes_without_bug = false;
            }
            match planted.test(test, Some(mutant))? {
                Some(panic) if test.expects(&panic) => found.directed = Some("test".into()),
                Some(panic) => _ = found.others.insert(panic),
                None => {}
            }
        }

        let (result, details) = describe(mutant, &found, passes_without_bug);
        println!("{:<width$}  {result:<6} {:>6.1} s  {details}", mutant.name, begin.elapsed().as_secs_f64());
        if result != KILLED {
            failures.push(mutant.name.as_str());
        }
    }
    println!("mutants: {} of {} killed", mutants.len() - failures.len(), mutants.len());
    if !failures.is_empty() {
        println!("mutants: again: cargo xtask mutants {}", failures.join(" "));
    }
    Ok(failures.is_empty())
}

/// Returns the result of a mutant in one word, and what each search that its patch names has found.
fn describe(mutant: &Mutant, found: &Found, passes_without_bug: bool) -> (&'static str, String) {
    let mut result = KILLED;
    let mut details = Vec::new();
    if let Some((checker, seed)) = &found.by_seed {
        details.push(format!("{checker} in seed {seed}"));
    } else if mutant.seeds.is_some() {
        result = ALIVE;
        details.push(format!("not caught in {} seeds", found.seeds));
    }
    let place = if mutant.test.is_some() { "its test" } else { "its scenario" };
    match &found.directed {
        Some(_) if mutant.test.is_some() => details.push(place.into()),
        Some(checker) => details.push(format!("{checker} in {place}")),
        None if mutant.test.is_some() || mutant.directed.is_some() => {
            result = ALIVE;
            details.push(format!("not caught in {place}"));
        }
        None => {}
    }
    if !passes_without_bug {
        result = "BROKEN";
        details.push("the check fails without the bug too".into());
    }
    if !found.others.is_empty() {
        let others: Vec<&str> = found.others.iter().map(String::as_str).collect();
        details.push(format!("not counted: {}", others.join(", ")));
    }
    (result, details.join("; "))
}

/// Whether the seed and the scenario that caught a mutant pass without it.
fn passes_without(mutant: &Mutant, found: &Found) -> bool {
    if let (Some((_, seed)), Some(profile)) = (&found.by_seed, mutant.seeds)
        && hunt::violated(mutant, profile, *seed).is_some()
    {
        return false;
    }
    mutant.directed.is_none_or(|(_, scenario)| scenario().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutant_is_killed_only_if_each_named_search_catches_it() {
        let head = "bug: b\nseeds: core\ntest: raft lib a\nfails: f\ncheckers: LogMatching\n\n";
        let diff = "+++ b/a.rs\n@@ -1 +1 @@\n-right\n+if mutant::active(\"lost_write\")\n";
        let mutant = Mutant::parse("lost_write", &[head, diff].concat()).expect("a mutant");
        let mut found = Found { seeds: 9, directed: Some("test".into()), ..Found::default() };
        assert_eq!(describe(&mutant, &found, true), (ALIVE, "not caught in 9 seeds; its test".into()));
        found.by_seed = Some(("LogMatching".into(), 7));
        assert_eq!(describe(&mutant, &found, true), (KILLED, "LogMatching in seed 7; its test".into()));
        assert_ne!(describe(&mutant, &found, false).0, KILLED);
        found.directed = None;
        assert_eq!(describe(&mutant, &found, true).0, ALIVE);
    }
}
