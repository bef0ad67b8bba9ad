//! `cargo xtask campaign`: runs the checks that take too long for CI.

use std::path::PathBuf;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use clap::ValueEnum;

use crate::product::{FULL_SIZE, PACKAGE};
use crate::steps::{Lane, Step, report};
use crate::task::{End, Result, usage};

/// Number of new seeds of the simulator for clusters.
const SEEDS: u64 = 5_000;
/// The same in the short campaign.
const SHORT_SEEDS: u64 = 500;
/// Seeds of the simulator for clusters, for each seed of that for programs. The latter runs many programs.
const PROGRAMS_SHARE: u64 = 50;
/// Number of new cases of each property test.
const PROPERTY_CASES: u32 = 2_000;

const TEST: &str = "test --locked --profile campaign --no-fail-fast";

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Part {
    /// All tests, optimised and at their full size, and 600 fixed seeds of the simulator for clusters
    Tests,
    /// The tests that are ignored because they take long or need a tool
    LongTests,
    /// Both simulators, on seeds that follow from the time of day
    Seeds,
    /// The property tests, on such seeds
    Properties,
    /// The data of all releases, the rolling upgrade, and the rejection of releases that are too old
    Upgrades,
    /// Flipped bits in data directories, and the demo with redb as storage
    Storage,
    /// The instruction counts
    Benchmarks,
    /// All planted bugs
    Mutants,
    /// The scripts of `--etcd-client`
    EtcdClients,
}

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Parts to run; by default all
    parts: Vec<Part>,
    /// Run only fewer new seeds, the contract suite and the stored plans: about half an hour on two cores
    #[arg(long, conflicts_with_all = ["parts", "etcd_clients"])]
    short: bool,
    /// Number of new seeds for each profile of the simulator; by default 5000, or 500 with --short
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    seeds: Option<u64>,
    /// Script of a real etcd client, as `cargo xtask etcd clients` takes it; repeat the flag for more
    #[arg(long = "etcd-client", value_name = "SCRIPT")]
    etcd_clients: Vec<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    let parts: &[Part] = match &arguments.parts[..] {
        [] if arguments.short => &[Part::Seeds],
        [] => Part::value_variants(),
        named => named,
    };
    if arguments.parts.contains(&Part::EtcdClients) && arguments.etcd_clients.is_empty() {
        return Err(usage("`etcd-clients` needs scripts: name each with --etcd-client"));
    }
    let lacks_scripts = parts.contains(&Part::EtcdClients) && arguments.etcd_clients.is_empty();
    // No run takes a seed in less than a microsecond, so no earlier campaign has had the seeds from here on.
    let first_seed = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros())?;
    let mut steps = Vec::new();
    for part in parts {
        steps.extend(steps_of(*part, arguments, first_seed)?);
    }

    // A failure stops no other part, because a campaign runs unattended.
    let begin = Instant::now();
    let outcomes = Vec::from_iter(steps.iter().map(|step| step.run(Lane::Foreground)));
    let has_passed = report("campaign", &outcomes, begin, &|_| true);
    if has_passed && lacks_scripts {
        return Ok(End::Skipped("etcd's clients need scripts: name each with --etcd-client".into()));
    }
    Ok(has_passed.into())
}

fn steps_of(part: Part, arguments: &Arguments, first_seed: u64) -> Result<Vec<Step>> {
    Ok(match part {
        Part::Tests => vec![
            at_full_size(Step::new("tests", &format!("{TEST} --workspace"))),
            Step::new("fixed seeds", "xtask sim --seeds 0..600"),
        ],
        Part::LongTests => vec![Step::new("long tests", "xtask ignored --long")],
        Part::Seeds => {
            let count = arguments.seeds.unwrap_or(if arguments.short { SHORT_SEEDS } else { SEEDS });
            let mut steps = simulations(first_seed, count);
            if arguments.short {
                // The whole campaign has these in its part `tests`.
                let tests = "--package atomix-programs --package atomix-testkit --test programs --test sim";
                let line = format!("{TEST} --package {PACKAGE} {tests} -- contract:: no_stored_plan");
                steps.push(at_full_size(Step::new("fixed cases", &line)));
            }
            steps
        }
        Part::Properties => {
            let line = format!("{TEST} --workspace --lib --test rules --test resources");
            let step = at_full_size(Step::new("properties", &line));
            vec![step.env("PROPTEST_RNG_SEED", first_seed).env("PROPTEST_CASES", PROPERTY_CASES)]
        }
        Part::Upgrades => vec![
            Step::new("old data", "xtask released data"),
            Step::new("upgrades", "xtask released upgrade"),
            Step::new("refusal", "xtask released refusal"),
        ],
        Part::Storage => vec![
            Step::new("flips", "xtask flips --offsets 400"),
            Step::new("redb", "run --locked --package example-own-storage --bin atomix-redb -- demo"),
        ],
        Part::Benchmarks => vec![Step::new("counts", "xtask instructions --check")],
        Part::Mutants => vec![Step::new("mutants", "xtask mutants --all")],
        Part::EtcdClients if arguments.etcd_clients.is_empty() => Vec::new(),
        Part::EtcdClients => {
            let absolute = |script| Ok(std::path::absolute(script)?.display().to_string());
            let scripts = arguments.etcd_clients.iter().map(absolute).collect::<Result<Vec<_>>>()?;
            vec![Step::new("etcd clients", "xtask etcd clients").with(scripts)]
        }
    })
}

/// Returns the steps that run both simulators on new seeds.
fn simulations(first: u64, count: u64) -> Vec<Step> {
    let programs = |name, tests: &str| {
        let step = Step::new(name, &format!("{TEST} --package {PACKAGE} {tests}"));
        let step = step.env("ATOMIX_SEEDS", format!("{first}..{}", first + count.div_ceil(PROGRAMS_SHARE)));
        // The full size demands every rare situation, which fewer new seeds would miss by chance.
        if count >= SEEDS { at_full_size(step) } else { step }
    };
    vec![
        Step::new("clusters", &format!("xtask sim --seeds {first}..{}", first + count)),
        programs("programs", "--package atomix-programs --test programs -- coordination:: data:: drivers::"),
        programs("measures", "--package atomix-programs --test programs -- measures::"),
        programs("gateways", "--package atomix-programs --test gateways"),
        programs("instances", "--package atomix-sim --test sim -- instances:: neighbours:: platforms::"),
        programs("crowd", "--package atomix-sim --test sim -- crowd::"),
    ]
}

fn at_full_size(step: Step) -> Step {
    FULL_SIZE.into_iter().fold(step, |step, (variable, value)| step.env(variable, value))
}
