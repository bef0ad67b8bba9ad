//! `cargo xtask bench`: builds the package in `xtask/bench`, and runs one of its benchmarks.

#[path = "../bench/src/benchmark.rs"]
mod benchmark;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum as _;
use harness::history::{check_out, copy_profiles, git};

use crate::command::{cargo, pass, words};
use crate::metadata::target_directory;
use crate::task::{Context as _, End, Result, root, usage};
pub(crate) use benchmark::Benchmark;

pub(crate) fn run(
    profile: &str,
    baseline: Option<&str>,
    benchmark: Benchmark,
    arguments: &[OsString],
) -> Result<End> {
    let has_options = matches!(
        benchmark,
        Benchmark::Peers
            | Benchmark::Embedded
            | Benchmark::Http
            | Benchmark::HttpReaders
            | Benchmark::Tasks
            | Benchmark::RateLimiter
            | Benchmark::Journal
            | Benchmark::Width
            | Benchmark::Quota
    );
    if !has_options && !arguments.is_empty() {
        return Err(usage(
            "only peers, embedded, http, http-readers, tasks, rate-limiter, journal, width and quota take \
             arguments",
        ));
    }
    if baseline.is_some() && benchmark != Benchmark::Peers {
        return Err(usage("only peers can be compared with a baseline"));
    }
    let target = target_directory()?;
    let name = benchmark.to_possible_value().ok_or("the benchmark has no name")?;
    let mut program = Command::new(target.join(profile).join("bench"));
    program.arg(name.get_name());
    if let Some(commit) = baseline {
        program.arg("--atomix").arg(build_baseline(commit, profile, &target)?);
        program.arg("--atomix").arg(target.join(profile).join("atomix"));
    }
    pass(&mut build(profile, benchmark))?;
    // `exec` returns only if it fails.
    Err(program.args(arguments).exec().into())
}

/// Returns the Cargo command that builds a benchmark and the server.
fn build(profile: &str, benchmark: Benchmark) -> Command {
    // The benchmarks find the server's binary beside their own.
    let mut build = cargo(&words("build --locked --package bench --package atomix-cli"));
    build.args(["--profile", profile]);
    match benchmark {
        Benchmark::Peers | Benchmark::Width => _ = build.arg("--features=bench/others,atomix-cli/etcd"),
        Benchmark::Operations => _ = build.arg("--features=bench/etcd"),
        Benchmark::Expensive => _ = build.arg("--features=atomix-cli/etcd"),
        _ => {}
    }
    build
}

/// Builds the server of another commit with this checkout's profiles, and returns the path of its binary.
fn build_baseline(commit: &str, profile: &str, target: &Path) -> Result<PathBuf> {
    let hash = git(root(), &["rev-parse", "--verify", &format!("{commit}^{{commit}}")])
        .context(format!("this clone has no commit `{commit}`"))?;
    // In a shared directory, Cargo would confuse the crates of the two trees if they had the same version.
    let target = target.join("baseline");
    let source = target.join("source");
    check_out(root(), hash.trim(), &source)?;
    copy_profiles(root(), &source)?;
    println!("bench: building the baseline, {commit}");
    // Select the same packages as for the current server, so that the dependencies get the same features.
    let mut build = build(profile, Benchmark::Peers);
    build.args(["--bin", "atomix"]).envs([("CARGO_BUILD_BUILD_DIR", &target), ("CARGO_TARGET_DIR", &target)]);
    pass(build.current_dir(source))?;
    Ok(target.join(profile).join("atomix"))
}
