//! The `Case` type, which identifies a run, and the environment variables that select which cases to run.

use std::ops::Range;
use std::{env, fmt};

use serde::{Deserialize, Serialize};

/// The environment variable that replays a single case.
pub(super) const SEED: &str = "ATOMIX_SEED";
/// The environment variable that overrides the seeds of all simulations.
const SEEDS: &str = "ATOMIX_SEEDS";

/// A seed, together with the subset of its random faults to inject. A case is written as `17` (all faults),
/// `17/2,5` or `17/none`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    /// The numbers of the faults to inject, counting from 1, or `None` to inject all of them.
    pub(super) faults: Option<Vec<u32>>,
}

impl Case {
    pub(super) fn whole(seed: u64) -> Self {
        Case { seed, faults: None }
    }

    pub(crate) fn keeps(&self, fault: u32) -> bool {
        self.faults.as_ref().is_none_or(|faults| faults.contains(&fault))
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.faults.as_deref() {
            None => write!(f, "{}", self.seed),
            Some([]) => write!(f, "{}/none", self.seed),
            Some(faults) => {
                write!(f, "{}/{}", self.seed, Vec::from_iter(faults.iter().map(u32::to_string)).join(","))
            }
        }
    }
}

/// Returns the case that `ATOMIX_SEED` selects for this simulation, if any. `ordinal` is the simulation's
/// position in its test function, counting from 1.
pub(super) fn replayed(ordinal: usize) -> Result<Option<Case>, String> {
    let Some(text) = variable(SEED) else { return Ok(None) };
    let (meant, case) = parse_case(&text).ok_or_else(|| {
        format!(
            "{SEED} is set to {text:?}, but must be a single seed (such as 17) or a value copied from a \
             report (such as 17/2,5); for a range, use {SEEDS}"
        )
    })?;
    Ok(meant.is_none_or(|meant| meant == ordinal).then_some(case))
}

/// Returns the range of seeds in `ATOMIX_SEEDS`, if that variable specifies one.
pub(super) fn seeds() -> Result<Option<Range<u64>>, String> {
    let parse = |text: String| {
        parse_seeds(&text).ok_or_else(|| {
            format!(
                "{SEEDS} is set to {text:?}, but must be a range such as 1000..2000; for a single seed, \
                 use {SEED}"
            )
        })
    };
    variable(SEEDS).filter(|text| !names_addresses(text)).map(parse).transpose()
}

/// Returns `true` if a value of `ATOMIX_SEEDS` looks like a list of addresses instead of random seeds. We
/// have to tell the two apart because servers read their seed addresses from the same variable. A value such
/// as `1000:2000` is treated as a mistyped range, not as an address.
fn names_addresses(text: &str) -> bool {
    !text.contains("..") && text.split_once(':').is_some_and(|(host, _)| number::<u64>(host).is_none())
}

/// Reads an environment variable. An empty value counts as unset, because scripts often set unused variables
/// to the empty string.
fn variable(name: &str) -> Option<String> {
    Some(env::var_os(name)?.to_string_lossy().trim().to_owned()).filter(|text| !text.is_empty())
}

fn number<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.trim().replace('_', "").parse().ok()
}

/// Parses a case, optionally prefixed with the ordinal of its simulation and a colon, as in `2:17/none`.
fn parse_case(text: &str) -> Option<(Option<usize>, Case)> {
    let (ordinal, case) = match text.split_once(':') {
        Some((ordinal, case)) => (Some(number(ordinal).filter(|ordinal| *ordinal > 0)?), case),
        None => (None, text),
    };
    let (seed, faults) = match case.split_once('/') {
        None => (case, None),
        Some((seed, "none")) => (seed, Some(Vec::new())),
        Some((seed, faults)) => (seed, Some(faults.split(',').map(number).collect::<Option<_>>()?)),
    };
    Some((ordinal, Case { seed: number(seed)?, faults }))
}

fn parse_seeds(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    let end = match end.strip_prefix('=') {
        Some(last) => number::<u64>(last)?.checked_add(1)?,
        None => number(end)?,
    };
    Some(number(first)?..end).filter(|seeds| !seeds.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_reads_as_it_is_written() {
        for text in ["17", "17/2,5", "17/none", "18446744073709551615/1"] {
            assert_eq!(
                parse_case(text).map(|(ordinal, case)| (ordinal, case.to_string())),
                Some((None, text.into()))
            );
        }
        assert_eq!(parse_case("2:1_000"), Some((Some(2), Case::whole(1_000))));
        for text in ["seed", "-1", "1..5", "17/", "17/2,,5", "0:17", "17/x"] {
            assert_eq!(parse_case(text), None, "{text}");
        }
    }

    #[test]
    fn addresses_are_told_from_mistyped_ranges() {
        for text in ["shop.internal:8701", "10.0.0.1:8701, 10.0.0.2:8701", "[::1]:8701"] {
            assert!(names_addresses(text), "{text}");
        }
        for text in ["5..9", "17", "1000:2000", "1000-2000", "1.5", "all"] {
            assert!(!names_addresses(text), "{text}");
        }
    }

    #[test]
    fn seeds_are_a_range_as_in_rust() {
        for (text, seeds) in [
            ("5..9", Some(5..9)),
            ("1_000 ..= 1_001", Some(1_000..1_002)),
            ("9..5", None),
            ("9", None),
            ("9..", None),
        ] {
            assert_eq!(parse_seeds(text), seeds, "{text}");
        }
    }
}
