//! Prints and parses the table of instruction counts. Don't change its format, because the next version reads
//! its baseline from this table.

use std::collections::BTreeMap;

use clap::ValueEnum as _;
use harness::task::{Context as _, Result};

use crate::load::Load;
use crate::{Counts, ROLES};

/// Returns the table, with the median, the minimum and the maximum in each cell.
pub(crate) fn write(counts: &Counts) -> String {
    let mut table = format!("| instructions per operation | {} |\n|---|--:|--:|--:|\n", ROLES.join(" | "));
    for load in Load::value_variants() {
        let cells = ROLES.map(|role| {
            let rounds = &counts[&format!("{load} {role}")];
            format!("{} ({}–{})", rounds[rounds.len() / 2], rounds[0], rounds[rounds.len() - 1])
        });
        table += &format!("| `{load}` | {} |\n", cells.join(" | "));
    }
    table
}

/// Returns the minimum of each cell, by a name such as `put leader`.
pub(crate) fn minimums(table: &str) -> Result<BTreeMap<String, u64>> {
    let mut minimums = BTreeMap::new();
    for (load, cells) in table.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | ")) {
        for (role, cell) in ROLES.iter().zip(cells.split(" | ")) {
            let minimum = cell.split(['(', '–']).nth(1).unwrap_or_default();
            minimums.insert(format!("{load} {role}"), minimum.parse::<u64>().context(cell)?);
        }
    }
    ensure!(!minimums.is_empty(), "this output has no table of counts: {table}");
    Ok(minimums)
}
