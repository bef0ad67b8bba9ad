//! A bounded exhaustive search for schedules that break consensus.
//!
//! Each test starts from a prepared situation and runs every execution that deviates from the normal schedule
//! in only a few places. In the normal schedule, messages arrive in a fixed order, then pending writes
//! complete, and time passes only when nothing else is left to do. After every step, the checker of this
//! crate's other tests examines elections, logs, commits, reads and membership.
//!
//! To add a situation, define it in `situations` and add a test below.
//!
//! The search has these gaps:
//!
//! - It runs only this crate, on in-memory storage that never fills up or fails.
//! - Election timeouts come from one fixed seed, and the other servers always notice a crash.
//! - Messages on a connection stay in order, except that a duplicate may overtake others.
//! - Nothing deviates while the cluster recovers, and progress is checked only then. The search therefore
//!   misses the planted bugs that stall a cluster only during a fault: `hung_disk_keeps_leading`,
//!   `slow_leader_gives_up`, `late_votes_ignored` and `no_pre_vote_or_check_quorum`.
//! - It doesn't compare cluster time with real time, check the sizes of messages, or compare runs. It
//!   therefore misses `clock_of_deposed_leader`, `append_fills_whole_window` and `followers_in_hash_order`.

mod deviation;
mod execution;
mod explorer;
mod liveness;
mod situations;

use std::env;
use std::time::Instant;

use deviation::Extra;
use explorer::explore;
use situations::*;

/// Searches a situation as deeply as the test size allows, and prints what that covered. `SEARCH_DEVIATIONS=2`
/// overrides the depth.
fn search(situation: &Situation) {
    let limit = match env::var("SEARCH_DEVIATIONS") {
        Ok(text) => text.parse().expect("SEARCH_DEVIATIONS must be a number"),
        Err(_) => test_sizes::pick(1, situation.full_depth()),
    };
    let start = Instant::now();
    let report = explore(situation, limit);
    println!("{}: {report:?} in {:.1?}", situation.name, start.elapsed());
    assert!(report.executions.iter().all(|count| *count > 0), "no deviation is possible");
    // Without a healthy majority, an execution skips the check of its recovery.
    let allowed =
        if situation.extra == Extra::Damage { report.executions.iter().sum::<u64>() / 2 } else { 0 };
    assert!(report.too_damaged <= allowed, "too many executions end without a healthy majority");
    assert_reaches_its_subject(situation);
}

fn assert_reaches_its_subject(situation: &Situation) {
    let trace = explorer::replay(situation, &[]);
    let mut lines = trace.iter().take_while(|line| !line.ends_with(execution::FAULTS_END));
    for expected in situation.shows {
        let is_shown = lines.any(|line| line.contains(expected));
        assert!(is_shown, "the script no longer leads to {expected:?}:\n{}", trace.join("\n"));
    }
}

/// Replays one execution and checks its trace. Copy this test to examine a failure that the search reports.
#[test]
fn a_learner_leads_briefly_if_it_blocks_every_voter() {
    use deviation::Deviation::*;
    let trace = explorer::replay(&ABANDONED_PROMOTION, &[(6, Lose(2, 3)), (8, Crash(2))]);
    assert!(trace.iter().any(|line| line.contains("4 is leader")), "{}", trace.join("\n"));
}

// Rule: D4 R7
#[test]
fn repair_during_removal() {
    search(&REPAIR_DURING_REMOVAL);
}

// Rule: D4 R7
#[test]
fn repair_during_replacement() {
    search(&REPAIR_DURING_REPLACEMENT);
}

// Rule: R7
#[test]
fn reserve_with_stale_log() {
    search(&RESERVE_WITH_STALE_LOG);
}

// Rule: R7
#[test]
fn reserve_returns() {
    search(&RESERVE_RETURNS);
}

// Rule: R6 R7
#[test]
fn configuration_in_snapshot() {
    search(&CONFIGURATION_IN_SNAPSHOT);
}

// Rule: R7
#[test]
fn joining_server() {
    search(&JOINING_SERVER);
}

// Rule: R7
#[test]
fn abandoned_promotion() {
    search(&ABANDONED_PROMOTION);
}

// Rule: R3
#[test]
fn lease_during_transfer() {
    search(&LEASE_DURING_TRANSFER);
}

// Rule: R3
#[test]
fn lease_after_failed_transfer() {
    search(&LEASE_AFTER_FAILED_TRANSFER);
}

// Rule: R3
#[test]
fn lease_during_restart() {
    search(&LEASE_DURING_RESTART);
}

// Rule: R3 R4
#[test]
fn lease_with_closed_connection() {
    search(&LEASE_WITH_CLOSED_CONNECTION);
}

// Rule: R9
#[test]
fn seal_with_rival_logs() {
    search(&SEAL_WITH_RIVAL_LOGS);
}

// Rule: R9
#[test]
fn seal_after_forgotten_term() {
    search(&SEAL_AFTER_FORGOTTEN_TERM);
}

// Rule: R2 R6
#[test]
fn snapshot_before_follower_sync() {
    search(&SNAPSHOT_BEFORE_FOLLOWER_SYNC);
}

// Rule: R2 R6
#[test]
fn snapshot_before_leader_sync() {
    search(&SNAPSHOT_BEFORE_LEADER_SYNC);
}

// Rule: R1 R2
#[test]
fn competing_candidates() {
    search(&COMPETING_CANDIDATES);
}

// Rule: R1 R7
#[test]
fn requests_to_a_new_leader() {
    search(&REQUESTS_TO_A_NEW_LEADER);
}

// Rule: R1
#[test]
fn deposed_leader_returns() {
    search(&DEPOSED_LEADER_RETURNS);
}

// Rule: R2
#[test]
fn leader_is_reelected() {
    search(&LEADER_IS_REELECTED);
}

// Rule: R2
#[test]
fn bare_majority() {
    search(&BARE_MAJORITY);
}
