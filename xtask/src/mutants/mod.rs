//! `cargo xtask mutants`: deliberate bugs, each to be caught by the checker named for it.
//!
//! Each bug (mutant) is a patch in `xtask/mutants`. All patches are applied to a copy of the source, which is
//! built once. A switch selects one bug at run time. The head of a patch names checkers, and where they must
//! catch the bug: in ordinary seeds, or in a scenario of the simulator. It may also name an ordinary test
//! that must fail. The same seed, scenario and test must pass without the bug. A timeout or an assertion of
//! the code itself does not count.

mod hunt;
mod list;
mod patch;
mod planted;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use atomix_testkit::sim::{self, Options};

use crate::task::{End, Result};

use hunt::{Effort, Found};
pub(crate) use list::Mutant;
use planted::Planted;
pub(crate) use planted::elsewhere;

/// Mutants that are searched for if none is named.
const ROTATING: usize = 5;

#[derive(clap::Args)]
pub(crate) struct Asked {
    /// Names of mutants; by default five, others on another day
    names: Vec<String>,
    /// Search for all mutants
    #[arg(long)]
    all: bool,
    /// Search for five mutants, others on another day
    #[arg(long)]
    rotating: bool,
    /// List all mutants
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    effort: Effort,
}

pub(crate) fn run(asked: &Asked) -> Result<End> {
    let all = Mutant::all(crate::task::root())?;
    if asked.list {
        print_list(&all);
        return Ok(End::Passed);
    }
    let chosen = chosen(asked, &all)?;
    crate::seeds::hush();
    if planted::is_planted() {
        for mutant in chosen {
            println!("{}", serde_json::json!(hunt::search(mutant, asked.effort)?));
        }
        return Ok(End::Passed);
    }
    let planted = Planted::copy(&all)?;
    if chosen.iter().any(|mutant| mutant.is_simulated()) {
        planted.build(false)?;
    }
    Ok(report(&chosen, asked.effort, &planted)?.into())
}

fn chosen<'a>(asked: &Asked, all: &'a [Mutant]) -> Result<Vec<&'a Mutant>> {
    if asked.all {
        return Ok(all.iter().collect());
    }
    if asked.names.is_empty() {
        let day = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() / 86_400);
        let first = usize::try_from(day).unwrap_or(0).wrapping_mul(ROTATING) % all.len().max(1);
        return Ok(all.iter().cycle().skip(first).take(ROTATING.min(all.len())).collect());
    }
    asked.names.iter().map(|name| Mutant::named(all, name)).collect()
}

fn print_list(mutants: &[Mutant]) {
    let mut out = std::io::stdout().lock();
    for mutant in mutants {
        // An error means that the reader has seen enough.
        let _ = writeln!(out, "{}: {}\n  caught by {}", mutant.name, mutant.bug, mutant.caught_by());
    }
}

/// Searches for mutants. Returns whether the named checkers caught all of them.
fn report(mutants: &[&Mutant], effort: Effort, planted: &Planted) -> Result<bool> {
    println!("{:<34} {:<24}   seed  seeds  directed        s  without  others", "mutant", "by seed");
    let mut good = true;
    // Tests that have passed without a bug. Each runs only once for all mutants that name it.
    let mut passed = BTreeSet::new();
    for mutant in mutants {
        let begin = Instant::now();
        let mut found =
            if mutant.is_simulated() { planted.search(mutant, effort)? } else { Found::default() };
        let mut clean = passes_without(mutant, &found);
        if let Some(test) = &mutant.test {
            if passed.contains(&test.id()) || planted.test(test, None)?.is_none() {
                passed.insert(test.id());
            } else {
                clean = false;
            }
            match planted.test(test, Some(mutant))? {
                Some(panic) if test.expects(&panic) => found.directed = Some("test".into()),
                other => found.others.extend(other),
            }
        }
        // A dash means that the patch does not name this kind of search.
        let missed = |meant: bool| if meant { "ALIVE" } else { "-" };
        let by_seed = found.by_seed.as_ref().map_or(missed(mutant.seeds.is_some()), |(checker, _)| checker);
        let is_directed = mutant.directed.is_some() || mutant.test.is_some();
        let directed = found.directed.as_deref().unwrap_or(missed(is_directed));
        println!(
            "{:<34} {by_seed:<24} {:>6} {:>6}  {directed:<9} {:>7.1}  {:<8} {}",
            mutant.name,
            found.by_seed.as_ref().map_or("-".to_owned(), |(_, seed)| seed.to_string()),
            found.seeds,
            begin.elapsed().as_secs_f64(),
            if clean { "passes" } else { "FAILS" },
            Vec::from_iter(found.others).join(" ")
        );
        good &= clean && by_seed != "ALIVE" && directed != "ALIVE";
    }
    Ok(good)
}

/// Whether the seed and the scenario that caught a mutant pass without it.
fn passes_without(mutant: &Mutant, found: &Found) -> bool {
    let seed = found.by_seed.as_ref().map(|(_, seed)| *seed);
    let seed_passes = seed
        .zip(mutant.seeds)
        .is_none_or(|(seed, profile)| sim::run(seed, &Options::new(profile)).violation.is_none());
    seed_passes && mutant.directed.is_none_or(|(_, scenario)| scenario().is_ok())
}
