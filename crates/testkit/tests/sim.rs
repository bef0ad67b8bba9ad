//! Quick tests of the cluster simulator.
//!
//! They run a few seeds of each profile, check that seeds and plans replay exactly, and replay the saved
//! plans that once revealed a bug. To run large batches of seeds, use `cargo xtask sim`.

use std::fs;
use std::path::Path;

use atomix_testkit::sim::{self, Options, Plan, Profile, Verbosity};

/// Returns the options of a run that has a fifth of the usual events at the small size.
fn sized_options(profile: Profile) -> Options {
    let usual = Options::new(profile);
    Options { events: test_sizes::per_seed(usual.events / 5, usual.events), ..usual }
}

#[track_caller]
fn check(profile: Profile, seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let report = sim::run(seed, &Options::new(profile));
        if let Some(violation) = report.violation {
            panic!("{violation}");
        }
        assert!(
            report.events >= Options::new(profile).events,
            "seed {seed} ended after {} events",
            report.events
        );
        assert!(report.coverage.committed > 0, "seed {seed} committed nothing");
    }
}

#[test]
fn whole_servers() {
    check(Profile::Full, test_sizes::seeds(0..4));
}

#[test]
fn bare_consensus() {
    check(Profile::Core, test_sizes::seeds(0..20));
}

/// Every fourth seed has whole servers.
#[test]
fn d6_ordinary_seeds_have_slow_and_hung_disks() {
    use sim::Class::{AllDisksSlow, LastingHungDisks, LastingSlowDisks};
    let mut coverage = sim::Coverage::default();
    let mut violations = Vec::new();
    for seed in test_sizes::seeds(20..36) {
        let profile = if seed % 4 == 0 { Profile::Full } else { Profile::Core };
        let report = sim::run(seed, &Options::new(profile));
        violations.extend(report.violation.map(|violation| violation.to_string()));
        coverage.add(&report.coverage);
    }
    let counts = [AllDisksSlow, LastingSlowDisks, LastingHungDisks].map(|class| coverage.faults(class));
    println!("{counts:?}");
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    if test_sizes::is_full() {
        assert!(counts.iter().all(|count| *count > 0), "never met: {counts:?}");
    }
}

#[test]
fn a_seed_is_replayed_exactly() {
    // Seed 1 is slow even with few events.
    let full_seed = test_sizes::pick(0, 1);
    for (profile, seed) in [(Profile::Full, full_seed), (Profile::Core, 2), (Profile::Core, 3)] {
        let options = Options { trace: Verbosity::All, ..sized_options(profile) };
        let (first, second) = (sim::run(seed, &options), sim::run(seed, &options));
        let apart = first.trace.iter().zip(&second.trace).find(|(a, b)| a != b);
        assert_eq!(apart, None, "seed {seed}");
        assert_eq!(first.hash, sim::run(seed, &sized_options(profile)).hash, "a trace changes seed {seed}");
        assert_eq!((first.hash, first.events), (second.hash, second.events), "seed {seed}");
    }
}

#[test]
fn the_plan_of_a_run_repeats_the_run() {
    for (profile, seeds) in
        [(Profile::Full, test_sizes::seeds(0..6)), (Profile::Core, test_sizes::seeds(0..30))]
    {
        for seed in seeds {
            let drawn = sim::run(seed, &sized_options(profile));
            let plan: Plan = drawn.plan.to_string().parse().unwrap();
            let given = sim::run_plan(&plan, Verbosity::Silent);
            assert_eq!((given.hash, given.events), (drawn.hash, drawn.events), "seed {seed} of {profile:?}");
            assert_eq!(given.plan, drawn.plan, "seed {seed} of {profile:?}");
        }
    }
}

/// What happened in the first seed with enough of faults.
fn eventful() -> Plan {
    let mut plans = (0..50).map(|seed| sim::run(seed, &Options::new(Profile::Core)).plan);
    let Some(plan) = plans.find(|plan| plan.classes().len() > 4 && plan.faults() > 10) else {
        panic!("no seed has faults enough")
    };
    plan
}

#[test]
fn a_plan_without_some_faults_keeps_all_others_as_they_were() {
    let plan = eventful();
    let classes = plan.classes();
    let smaller = plan.without(&classes[..1]);
    assert_eq!(smaller.classes(), classes[1..]);
    let again = sim::run_plan(&smaller, Verbosity::Silent);
    assert_eq!(again.plan, smaller, "what happened is what was planned");
}

/// Makes plans smaller by a checker that fires whenever a class of faults is there at all.
#[test]
fn the_smallest_plan_is_found() {
    let plan = eventful();
    let class = plan.classes()[0];
    let mut runs = 0;
    let smallest = sim::shrink(&plan, |plan| {
        runs += 1;
        Some(plan.classes().contains(&class))
    });
    assert_eq!(smallest.classes(), [class]);
    assert!(smallest.faults() <= 1 && runs < 200, "{runs} runs left {smallest}");
}

/// Each file is the smallest plan that showed a bug, planted or not, and says which.
#[test]
fn no_stored_plan_fails_any_more() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let mut paths = Vec::from_iter(fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()));
    assert!(paths.len() >= 3, "only {} plans are there", paths.len());
    paths.sort();
    let chosen = test_sizes::cases(&paths);
    for path in &paths {
        let plan: Plan = match fs::read_to_string(path).unwrap().parse() {
            Ok(plan) => plan,
            Err(problem) => panic!("{}: {problem}", path.display()),
        };
        if chosen.contains(&path)
            && let Some(violation) = sim::run_plan(&plan, Verbosity::Silent).violation
        {
            panic!("{}: {violation}", path.display());
        }
    }
}

/// A counter whose replies depend on how many servers have applied the command before.
mod unsound {
    use std::sync::atomic::{AtomicU64, Ordering};

    use atomix_resource::prelude::*;
    use serde::{Deserialize, Serialize};

    static CALLS: AtomicU64 = AtomicU64::new(0);

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(super) struct Counter;

    #[resource(kind = "test/unsound", handle = pub(super) DistributedCounter)]
    impl Counter {
        #[command(1)]
        fn count(&mut self) -> u64 {
            CALLS.fetch_add(1, Ordering::Relaxed)
        }
    }
}

#[test]
fn a_resource_that_is_not_deterministic_is_found_and_its_violation_explained() {
    let check = || {
        sim::check_resource(0..20, async |counter: &unsound::DistributedCounter, _| {
            drop(counter.count().await)
        });
    };
    let panic = std::panic::catch_unwind(check).unwrap_err();
    let text = panic.downcast_ref::<String>().unwrap();
    println!("{text}");
    for part in [
        "violated in seed",
        "must hold: ",
        "seen: ",
        "faults in effect:",
        "server 1: ",
        "last events",
        "replay: ",
    ] {
        assert!(text.contains(part), "`{part}` is missing");
    }
}

#[test]
fn m6_right_copies_survive_and_wrong_ones_are_reported() {
    // In seed 62, each server makes its own error.
    let found = sim::check_divergence(test_sizes::seeds(test_sizes::pick(62..63, 0..40)));
    let found = found.unwrap_or_else(|violation| panic!("{violation}"));
    println!("{found:?}");
    if test_sizes::is_full() {
        assert!(found.reported > 0 && found.stopped > 0, "never met: {found:?}");
    }
}

#[test]
fn m14_right_copies_survive_in_a_built_in_kind_and_nothing_stops() {
    // In seed 62, each server makes its own error.
    let found = sim::check_built_in_divergence(test_sizes::seeds(test_sizes::pick(62..63, 60..90)));
    let found = found.unwrap_or_else(|violation| panic!("{violation}"));
    println!("{found:?}");
    assert_eq!(found.stopped, 0, "{found:?}");
    if test_sizes::is_full() {
        assert!(found.reported > 0, "never met: {found:?}");
    }
}

#[test]
fn a_reply_that_a_restore_has_undone_binds_no_later_read() {
    check(Profile::Full, 171_000_080..171_000_081);
}

/// Runs the workloads that `settings` enables while three leaders are killed, and counts a situation.
fn count_while_leaders_are_killed(settings: &str, situation: sim::Situation) -> u64 {
    let kill = |at| {
        let crash = "Crash(victim: Leader(0), loss: Power, silent: false, armed: false, down: 300000)";
        format!("(at: {at}, class: PowerCut, seed: 1, fault: {crash}),")
    };
    let faults = [1_500_000, 2_500_000, 3_500_000].map(kill).concat();
    let common = r#""servers": 3, "clients": 6, "server_sessions": 64, "handles": true, "current": false,
        "versions": {"earlier": {"lock": 3, "map": 35}, "servers": 0}, "think": 50000"#;
    let mut count = 0;
    for seed in test_sizes::seeds(0..6) {
        let head = format!("profile: Full, seed: {seed}, events: 1000, until: 5000000, rates: {{}}");
        let plan: Plan = format!("({head}, settings: {{{common}, {settings}}}, faults: [{faults}])")
            .parse()
            .expect("the plan is valid");
        let report = sim::run_plan(&plan, Verbosity::Silent);
        if let Some(violation) = report.violation {
            panic!("{violation}\n{plan}");
        }
        assert_eq!(report.coverage.faults(sim::Class::PowerCut), 3, "seed {seed}");
        count += report.coverage.occurrences(situation);
    }
    count
}

/// Ordinary seeds run the journal's workloads with all other faults. This plan makes sure that instances of a
/// named reader overlap.
// Rule: L40 L41
#[test]
fn overlapping_readers_count_each_event_once_while_leaders_are_killed() {
    let audits = count_while_leaders_are_killed(r#""journals": true"#, sim::Situation::ReadersOverlapped);
    println!("{audits} audits");
    if test_sizes::is_full() {
        assert!(audits > 0, "the totals were never audited after an overlap");
    }
}

/// Ordinary seeds run the rate limiter's workload with all other faults. This plan makes sure that its checker
/// sees several clients at the limit while leaders are killed.
#[test]
fn a_rate_limiter_keeps_its_bound_while_leaders_are_killed() {
    let close_calls =
        count_while_leaders_are_killed(r#""rate_limit": [10, 3]"#, sim::Situation::RateLimitReached);
    if test_sizes::is_full() {
        assert!(close_calls > 0, "three clients never reached the limit");
    }
}
