//! `cargo xtask campaign`: the checks that take too long for CI.

use std::path::PathBuf;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::steps::{Lane, Step, report};
use crate::task::{End, Result, usage};

/// Seeds of the simulator for clusters, for each seed of that for programs. The latter runs many programs.
const PROGRAMS_SHARE: u64 = 50;
/// Cases of each property test that does not fix their number.
const PROPERTY_CASES: u32 = 2_000;

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Part {
    /// The tests that are ignored because they take long
    LongTests,
    /// Both simulators and the property tests, on seeds that follow from the time of day
    Seeds,
    /// All planted bugs
    Mutants,
    /// The scripts of `--etcd-client`
    EtcdClients,
}

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Parts to run; by default all
    parts: Vec<Part>,
    /// Number of new seeds for each profile of the simulator
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    seeds: u64,
    /// Script of a real etcd client, as `cargo xtask etcd clients` takes it; repeat the flag for more
    #[arg(long = "etcd-client", value_name = "SCRIPT")]
    etcd_clients: Vec<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    let is_chosen = |part| arguments.parts.is_empty() || arguments.parts.contains(&part);
    if arguments.parts.contains(&Part::EtcdClients) && arguments.etcd_clients.is_empty() {
        return Err(usage("`etcd-clients` needs scripts: name each with --etcd-client"));
    }
    let mut steps = Vec::new();
    if is_chosen(Part::LongTests) {
        steps.push(Step::new("long tests", "xtask ignored --long"));
    }
    if is_chosen(Part::Seeds) {
        // No run takes a seed in less than a microsecond, so no earlier campaign has had these.
        let first = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros())?;
        steps.push(Step::new("clusters", &format!("xtask sim --seeds {first}..{}", first + arguments.seeds)));
        let last = first + arguments.seeds.div_ceil(PROGRAMS_SHARE);
        let seeds = format!("--config=env.ATOMIX_SEEDS='{first}..{last}'");
        let tests = "--workspace --test programs -- coordination:: data:: drivers::";
        steps.push(Step::new("programs", &format!("test {seeds} {tests}")));
        let tests = "--workspace --test sim -- instances::";
        steps.push(Step::new("instances", &format!("test {seeds} {tests}")));
        let cases = format!(
            "--config=env.PROPTEST_RNG_SEED='{first}' --config=env.PROPTEST_CASES='{PROPERTY_CASES}'"
        );
        steps.push(Step::new(
            "properties",
            &format!("test {cases} --workspace --lib --test rules --test resources"),
        ));
    }
    if is_chosen(Part::Mutants) {
        steps.push(Step::new("mutants", "xtask mutants --all"));
    }
    let lacks_scripts = is_chosen(Part::EtcdClients) && arguments.etcd_clients.is_empty();
    if is_chosen(Part::EtcdClients) && !lacks_scripts {
        let absolute = |script| Ok(std::path::absolute(script)?.display().to_string());
        let scripts = arguments.etcd_clients.iter().map(absolute).collect::<Result<Vec<_>>>()?;
        steps.push(Step::new("etcd clients", "xtask etcd clients").with(scripts));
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
