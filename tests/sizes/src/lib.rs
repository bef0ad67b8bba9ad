//! Scales tests between their small size and their full size.
//!
//! `cargo test` makes an unoptimized build, so each loop runs only a few of its seeds or cases.
//! `cargo xtask campaign` makes an optimized build and sets `TEST_SIZE=full`, so each loop runs all of them.
//! A test states its full size, and this crate derives the small one. Property tests instead use the
//! `PROPTEST_CASES` variable, which is set in `.cargo/config.toml`.
//!
//! When you write such a test:
//!
//! - State the full size, as in `for seed in test_sizes::seeds(0..200)`.
//! - Aim for about two seconds of CPU time at the small size. If one seed takes longer, shorten it with
//!   `per_seed`. To test a configurable limit, lower the limit.
//! - Assert that a rare situation occurred only if `is_full` returns `true`, or use a seed that is known to
//!   reach it. You must find a new seed if you change how the simulator generates faults.
//! - If the seed selects a variant of the scenario, list one seed for each variant, as the test
//!   applications do with `simulate_known`.

use std::env;
use std::ops::Range;

/// The small size runs one of this many seeds or cases.
const SHARE: usize = 20;

/// Returns whether the tests have their full size. Only then may a test demand that its seeds have reached
/// every rare situation.
///
/// # Panics
/// If `TEST_SIZE` names no size. A typing error must not pass as a full run.
#[must_use]
pub fn is_full() -> bool {
    match variable("TEST_SIZE").as_deref() {
        None | Some("small") => false,
        Some("full") => true,
        Some(other) => panic!("TEST_SIZE is {other:?}: write `small` or `full`"),
    }
}

/// Returns the seeds to run: the first few of `all`, or all at the full size. `ATOMIX_SEEDS=1000..2000` replaces
/// them at either size.
///
/// # Panics
/// If `ATOMIX_SEEDS` has neither addresses nor a range with seeds.
#[must_use]
pub fn seeds(all: Range<u64>) -> Range<u64> {
    if let Some(text) = chosen_range() {
        return parse_range(&text)
            .unwrap_or_else(|| panic!("ATOMIX_SEEDS is {text:?}: write a range such as 1000..2000"));
    }
    all.start..all.start + count(all.count()) as u64
}

/// Returns the cases to run: a few that are spread evenly from the first to the last, or all at the full size.
pub fn cases<T>(all: impl IntoIterator<Item = T>) -> Vec<T> {
    let all = Vec::from_iter(all);
    spread(count(all.len()).max(2).min(all.len()), all)
}

/// Returns how many rounds to run, of a loop that has `full` rounds at the full size.
#[must_use]
pub fn count(full: usize) -> usize {
    pick(full.div_ceil(SHARE), full)
}

/// Returns the rare situations that the seeds must reach: all at the full size, and none at the small one.
pub fn rare<T>(situations: impl IntoIterator<Item = T>) -> Vec<T> {
    pick(Vec::new(), Vec::from_iter(situations))
}

/// Chooses between two values, for a size that must stay above a limit of the product, such as that of a page.
pub fn pick<T>(small: T, full: T) -> T {
    if is_full() { full } else { small }
}

/// Chooses the size of one seed's run, such as its simulated time. A seed that the environment chooses gets the
/// full size, because the campaign searches for bugs with such seeds. `TEST_SIZE=small` overrides that.
pub fn per_seed<T>(small: T, full: T) -> T {
    let is_search = has_chosen_seeds() && variable("TEST_SIZE").is_none();
    if is_full() || is_search { full } else { small }
}

/// Returns whether the environment chooses the seeds.
#[must_use]
pub fn has_chosen_seeds() -> bool {
    variable("ATOMIX_SEED").is_some() || chosen_range().is_some()
}

/// Returns the variables that replay one seed at the present size.
#[must_use]
pub fn replay(seed: u64) -> String {
    let size = pick(per_seed("TEST_SIZE=small ", ""), "TEST_SIZE=full ");
    format!("{size}ATOMIX_SEEDS={seed}..={seed}")
}

fn spread<T>(count: usize, all: Vec<T>) -> Vec<T> {
    let last = all.len().saturating_sub(1);
    let mut chosen = (0..count).map(|number| number * last / (count - 1).max(1)).peekable();
    all.into_iter().enumerate().filter_map(|(index, case)| chosen.next_if_eq(&index).map(|_| case)).collect()
}

fn chosen_range() -> Option<String> {
    variable("ATOMIX_SEEDS").filter(|text| !names_addresses(text))
}

/// Returns whether a value of `ATOMIX_SEEDS` is meant for servers, which read their peers' addresses from it.
/// `1000:2000` is a mistyped range.
fn names_addresses(text: &str) -> bool {
    !text.contains("..") && text.split_once(':').is_some_and(|(host, _)| parse_number(host).is_none())
}

fn variable(name: &str) -> Option<String> {
    let text = env::var_os(name)?.to_string_lossy().trim().to_lowercase();
    (!text.is_empty()).then_some(text)
}

fn parse_range(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    let end = match end.strip_prefix('=') {
        Some(last) => parse_number(last)?.checked_add(1)?,
        None => parse_number(end)?,
    };
    Some(parse_number(first)?..end).filter(|seeds| !seeds.is_empty())
}

fn parse_number(text: &str) -> Option<u64> {
    text.trim().replace('_', "").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases_include_both_ends() {
        assert_eq!(spread(3, Vec::from_iter(0..=50)), [0, 25, 50]);
        for length in 0..5 {
            assert_eq!(spread(length, Vec::from_iter(0..length)), Vec::from_iter(0..length));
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
    fn a_range_without_seeds_is_refused() {
        assert_eq!(["1_000 .. 2_000", "3..=3"].map(parse_range), [Some(1_000..2_000), Some(3..4)]);
        assert_eq!(["17", "5..5", "9..3"].map(parse_range), [None, None, None]);
    }
}
