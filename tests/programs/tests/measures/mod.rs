//! Tests the *measures* that task queues and shards take automatically: slowing down unhealthy workers and
//! moving failing shards.
//!
//! These measures must never leave a service much worse off than it would be without them, and must help if
//! one instance is unhealthy.
//!
//! Each seed chooses a situation and runs it twice: once with only the features of version 0.1.2, which takes
//! neither measure, and once with the current features. The test compares how much healthy work gets done.

mod comparison;
mod fleet;
mod one_share;
mod rules;
mod shards;
mod situation;
mod tasks;
mod without_terms;

use std::time::Duration;

use self::comparison::{Violation, compare, print_ratios};
use self::rules::Rules;
use self::situation::{Cause, LASTING, Situation, Symptom, Workload};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn measures_cost_little_and_help_against_a_sick_instance() {
    // The small size runs seeds 2 and 3, in which a worker and a member of shards stay sick.
    let seeds = test_sizes::seeds(test_sizes::pick(2..42, 0..320));
    let comparisons = compare(Rules::Present, seeds, Situation::draw);
    if let [only] = &comparisons[..] {
        only.print_timelines();
    }
    let mut failed = Vec::new();
    for comparison in &comparisons {
        if let Some(violation) = comparison.violation() {
            println!("{violation:?}: {comparison}");
            failed.push(comparison.seed);
        }
    }
    print_ratios(&comparisons);
    if let Some(first) = failed.first() {
        let command = "cargo test -p atomix-programs --test programs measures_cost_little";
        let variables = test_sizes::replay(*first);
        panic!("{} seeds fail: {failed:?}\nreplay: {variables} {command}", failed.len());
    }
}

#[test]
fn the_rules_of_0_1_3_fail_behind_a_broken_source() {
    let comparisons = compare(Rules::V0_1_3, 0..1, |_| Situation {
        workload: Workload::Tasks(tasks::Load {
            batches: 1,
            bad: 300,
            concurrency: 4,
            task_time: 50 * MS,
            attempts: Some(5),
            backoff: 60 * SECOND,
        }),
        cause: Cause::Work,
        symptom: Symptom::Error,
        instances: 2,
        during: LASTING,
        failure_delay: Duration::ZERO,
        restart_delay: SECOND,
        flaky_percent: 0,
        length: 8 * SECOND,
    });
    let comparison = &comparisons[0];
    assert_eq!(comparison.violation(), Some(Violation::MuchWorse), "{comparison}");
    assert_eq!(comparison.totals().0, u64::from(tasks::HEALTHY), "the level of 0.1.2 slows workers down");
}

#[test]
fn the_rules_of_0_1_3_fail_with_a_poisoned_shard() {
    let comparisons = compare(Rules::V0_1_3, 0..1, |_| Situation {
        workload: Workload::Shards(shards::Load { share: 4, bad: 1 }),
        cause: Cause::Work,
        symptom: Symptom::Crash,
        instances: 3,
        during: LASTING,
        failure_delay: Duration::ZERO,
        restart_delay: SECOND,
        flaky_percent: 0,
        length: 60 * SECOND,
    });
    assert_eq!(comparisons[0].violation(), Some(Violation::MuchWorse), "{}", comparisons[0]);
}
