//! Generates *random histories*, which are sequences of operations chosen from a resource type's own list of
//! operations.
//!
//! Every history includes each operation at least once. A test matches on the name of each step, and calls
//! [`Step::unknown`] in the last arm. A new operation therefore makes the test fail until you add it to the
//! reference model.

mod client;
mod reservations;
mod server;
mod state;

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::{env, fmt, iter};

use atomix_resource::Sequence;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

pub use crate::client::{Client, NO_REQUEST, PATH};
pub use crate::reservations::ReservationModel;
pub use crate::server::{Server, command_entry, encode};
pub use crate::state::State;

/// Number of histories at the full size, unless `PROPTEST_CASES` asks for more.
const HISTORIES: u64 = 320;
/// Number of histories at the small size.
const FEW_HISTORIES: u64 = 8;
/// Minimum number of steps that a history draws by weight.
const MIN_STEPS: usize = 50;

/// The name of a step, and the seed of its arguments.
type Plan = (&'static str, u64);

/// One step of a history. The test draws the arguments when it takes the step.
pub struct Step {
    /// An operation as its kind lists it, such as `Write` or `Fenced<Write>`, or an event such as `EndSession`.
    pub name: &'static str,
    random: RefCell<Xoshiro256PlusPlus>,
    /// The numbers drawn so far, for the report of a failure.
    drawn: RefCell<Vec<u64>>,
}

impl Step {
    /// Creates a step whose arguments follow from the seed.
    pub fn new(name: &'static str, seed: u64) -> Step {
        Step { name, random: Xoshiro256PlusPlus::seed_from_u64(seed).into(), drawn: RefCell::default() }
    }

    /// Draws a number below `bound`.
    pub fn below(&self, bound: u64) -> u64 {
        let number = self.random.borrow_mut().random_range(0..bound);
        self.drawn.borrow_mut().push(number);
        number
    }

    /// Draws a position in a list of this length. Returns zero for an empty list.
    pub fn index(&self, length: usize) -> usize {
        self.below(length.max(1) as u64) as usize
    }

    /// Draws `true` once in so many times.
    pub fn one_in(&self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Draws one of the choices.
    pub fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.index(choices.len())].clone()
    }

    /// Draws an epoch, token, version or id. Half are `current`, a quarter stale, and a quarter in the future.
    pub fn around(&self, current: u64) -> u64 {
        match self.below(8) {
            0 => current.saturating_sub(1),
            1 => self.below(current.max(1)),
            2 => current + 1,
            3 => self.pick(&[current + 2, current + (1 << 32), u64::MAX]),
            _ => current,
        }
    }

    /// Draws the number of a request [`around`](Self::around) the `current` one, if there is one.
    pub fn request(&self, current: Option<Sequence>) -> Sequence {
        Sequence(self.around(current.unwrap_or(NO_REQUEST).0))
    }

    /// Returns whether the step is the fenced form of a command.
    pub fn is_fenced(&self) -> bool {
        self.name.starts_with("Fenced<")
    }

    /// Returns the name without `Fenced<>`.
    pub fn unfenced(&self) -> &'static str {
        self.name.trim_start_matches("Fenced<").trim_end_matches('>')
    }

    /// Fails a test that can't take this step.
    pub fn unknown(&self) -> ! {
        panic!("the history has no step for `{}`: add it to the reference model", self.name)
    }
}

impl fmt::Debug for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:?}", self.name, self.drawn.borrow())
    }
}

/// Runs random histories. `list` is the `LIST` that `operations!` has generated for the kind.
///
/// `weights` makes operations more frequent than the default of 1, and adds events that are no operations. `run`
/// gets a step from which it draws its limits, and the history. `PROPTEST_RNG_SEED` chooses other seeds.
///
/// # Panics
/// If `run` panics. The report has the seed, and the history without the steps that the failure does not need.
pub fn check(list: &'static str, weights: &[(&'static str, usize)], run: fn(&Step, &[Step])) {
    check_costly(&Vec::from_iter(0..FEW_HISTORIES), list, weights, run);
}

/// As [`check`], but the small size runs only the histories with the numbers in `few`, which count from 0.
///
/// # Panics
/// If `run` panics.
pub fn check_costly(
    few: &[u64],
    list: &'static str,
    weights: &[(&'static str, usize)],
    run: fn(&Step, &[Step]),
) {
    let number = |variable| env::var(variable).ok().and_then(|text| text.parse::<u64>().ok());
    let cases = number("PROPTEST_CASES").unwrap_or(0);
    // The usual value is 1, and seeds count from 0.
    let first = number("PROPTEST_RNG_SEED").unwrap_or(1).saturating_sub(1);
    let wants_more = test_sizes::is_full() || test_sizes::has_chosen_seeds() || cases > HISTORIES;
    let seeds: Box<dyn Iterator<Item = u64>> = if wants_more {
        Box::new(test_sizes::seeds(first..first + cases.max(HISTORIES)))
    } else {
        Box::new(few.iter().map(|number| first + number))
    };
    for seed in seeds {
        let mut history = draw(list, weights, seed);
        let Some(mut report) = failure(seed, &history, run) else { continue };
        for position in (0..history.len()).rev() {
            let removed = history.remove(position);
            match failure(seed, &history, run) {
                Some(shorter) => report = shorter,
                None => history.insert(position, removed),
            }
        }
        panic!("{report}\nreplay: {}", test_sizes::replay(seed));
    }
}

fn draw(list: &'static str, weights: &[(&'static str, usize)], seed: u64) -> Vec<Plan> {
    // The registry applies `close`, and the kind never sees it.
    let listed = list.lines().filter_map(|line| line.split(' ').nth(1)).filter(|name| *name != "close");
    let mut pool =
        Vec::from_iter(listed.clone().filter(|name| weights.iter().all(|(other, _)| other != name)));
    pool.extend(weights.iter().flat_map(|(name, weight)| iter::repeat_n(*name, *weight)));
    // The limits are drawn from `seed` itself.
    let random = Step::new("History", !seed);
    let mut names = Vec::from_iter((0..pool.len().max(MIN_STEPS)).map(|_| random.pick(&pool)));
    for name in listed {
        if !names.contains(&name) {
            names.insert(random.index(names.len()), name);
        }
    }
    names.into_iter().map(|name| (name, random.below(u64::MAX))).collect()
}

/// Runs a history, and describes its failure.
fn failure(seed: u64, history: &[Plan], run: fn(&Step, &[Step])) -> Option<String> {
    let limits = Step::new("Limits", seed);
    let steps = Vec::from_iter(history.iter().map(|(name, seed)| Step::new(name, *seed)));
    let panic = catch_unwind(AssertUnwindSafe(|| run(&limits, &steps))).err()?;
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    Some(format!("{:.2000}\nhistory: {limits:?} {steps:?}", text.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(
        expected = "`Fenced<Add>`: add it to the reference model\nhistory: Limits[] [Fenced<Add>[]]"
    )]
    fn an_operation_without_a_step_fails_even_if_it_is_never_drawn_by_weight() {
        check("1 Add -> u64\n2 Fenced<Add>\n3 close\n", &[("Fenced<Add>", 0)], |_, steps| {
            if let Some(step) = steps.iter().find(|step| step.name != "Add") {
                step.unknown();
            }
        });
    }
}
