//! Checks the rule for last attempts (L28) with a breadth-first search over all short histories of a small
//! task queue, using the real state machine.
//!
//! `world` defines the steps that workers can take, and `promises` defines the properties that must hold. Run
//! the tests with `--nocapture` to see how many states each search covered.
//!
//! The search doesn't cover retry backoff, delays, priorities, keys, rate limits, pausing, leader changes or
//! snapshots. It doesn't report a deadlock in which handlers occupy every worker while they wait for each
//! other, because that is a bug in the application.

mod promises;
mod world;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use atomix_resource::{Feature, Registry};

use self::promises::Promise;
use self::world::{Scope, Step, World};
use super::Queue;

#[derive(Default)]
struct Report {
    states: usize,
    /// Whether the search reached every state, instead of stopping at its depth limit.
    is_complete: bool,
    /// For each property that was violated, the shortest history that violates it.
    faults: BTreeMap<Promise, Vec<Step>>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} states ({})",
            self.states,
            if self.is_complete { "all" } else { "up to the depth limit" }
        )?;
        for (promise, history) in &self.faults {
            writeln!(f, "{promise:?} is broken by this history:")?;
            history.iter().try_for_each(|step| writeln!(f, "    {step:?}"))?;
        }
        Ok(())
    }
}

/// Runs the steps in `opening`, and then visits every state that can be reached in at most `depth` more
/// steps.
fn search(registry: Registry, scope: Scope, opening: &[Step], depth: usize) -> Report {
    let mut report = Report { is_complete: true, ..Report::default() };
    let mut seen = BTreeSet::new();
    // Storing a whole `World` for each pending state would take gigabytes, so we store only its history and
    // replay it. Consecutive histories share most of their steps, so `path` caches the `World` after each
    // step of the previous history.
    let mut pending = VecDeque::from([opening.to_vec()]);
    let (mut previous, mut path) = (Vec::new(), vec![World::new(registry, scope)]);
    while let Some(history) = pending.pop_front() {
        let shared = history.iter().zip(&previous).take_while(|(one, other)| one == other).count();
        path.truncate(shared + 1);
        for step in &history[shared..] {
            path.push(after(&path[path.len() - 1], *step).0);
        }
        let world = &path[history.len()];
        for step in world.steps() {
            let (next, broken) = after(world, step);
            let longer = || [&history[..], &[step]].concat();
            for promise in broken {
                report.faults.entry(promise).or_insert_with(longer);
            }
            if !seen.insert(next.fingerprint()) {
                continue;
            }
            if history.len() + 1 - opening.len() < depth {
                pending.push_back(longer());
            } else {
                report.is_complete = false;
            }
        }
        previous = history;
    }
    report.states = seen.len();
    println!("{scope:?}, after {} given steps: {report}", opening.len());
    report
}

fn after(world: &World, step: Step) -> (World, Vec<Promise>) {
    let mut next = world.clone();
    next.take(step);
    let broken = next.take_broken();
    (next, broken)
}

fn current_rules() -> Registry {
    Registry::new().with::<Queue>()
}

fn rules_of_0_1_6() -> Registry {
    current_rules().as_of(Feature::TaskControl.name(), 0)
}

fn assert_no_faults(scope: Scope, opening: &[Step], depth: usize) {
    let report = search(current_rules(), scope, opening, depth);
    assert!(report.faults.is_empty(), "{scope:?}: {report}");
}

const PAIR: Scope = Scope { slots: &[1, 1], tasks: 3, subtasks: 1, attempts: 2, old_worker: None };
const UNLIMITED: usize = usize::MAX;

/// Returns the seven steps that make one worker busy and make the other fail three tasks in a row. Starting
/// from there, even a shallow search reaches the states in which a last attempt is held back and later
/// released.
fn with_a_failing_worker() -> Vec<Step> {
    let failures = (1..4).flat_map(|task| [Step::Ask { worker: 1 }, Step::Fail { worker: 1, task }]);
    [Step::Ask { worker: 0 }].into_iter().chain(failures).collect()
}

#[test]
fn l28_two_workers_always_make_progress() {
    assert_no_faults(PAIR, &[], test_sizes::pick(6, 11));
    if test_sizes::is_full() {
        assert_no_faults(Scope { tasks: 2, ..PAIR }, &[], UNLIMITED);
    }
}

#[test]
fn l28_a_failing_worker_neither_blocks_the_queue_nor_kills_the_backlog() {
    let scope = Scope { tasks: 4, ..PAIR };
    assert_no_faults(scope, &with_a_failing_worker(), test_sizes::pick(6, 12));
}

#[test]
fn l28_three_workers_concurrent_handlers_and_undecodable_tasks_keep_the_promises() {
    let scope = Scope { tasks: 4, subtasks: 0, ..PAIR };
    for scope in [
        Scope { slots: &[1, 1, 1], ..scope },
        Scope { slots: &[1, 1, 1], old_worker: Some(2), ..scope },
        Scope { slots: &[2, 2], ..scope },
    ] {
        assert_no_faults(scope, &with_a_failing_worker(), test_sizes::pick(4, 9));
    }
    if test_sizes::is_full() {
        assert_no_faults(Scope { slots: &[1, 1, 1], ..PAIR }, &[], 8);
        assert_no_faults(Scope { attempts: 3, ..scope }, &[], 12);
    }
}

#[test]
fn the_search_finds_the_deadlock_of_0_1_5() {
    let rules = rules_of_0_1_6().as_of(Feature::BoundedWaits.name(), 0);
    let report = search(rules, Scope { tasks: 1, ..PAIR }, &[], test_sizes::pick(7, UNLIMITED));
    assert!(report.faults.contains_key(&Promise::NoDeadlock), "{report}");
}

#[test]
fn the_search_finds_the_long_waits_of_0_1_6() {
    let report = search(rules_of_0_1_6(), Scope { tasks: 4, ..PAIR }, &with_a_failing_worker(), 2);
    let broken = Vec::from_iter(report.faults.keys().copied());
    assert_eq!(broken, [Promise::ProgressWithinTheBackoff, Promise::NoWaitForStoppingWorkers], "{report}");
}
