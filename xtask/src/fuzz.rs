//! `cargo xtask fuzz`: runs the targets in `xtask/fuzz` under libFuzzer, one at a time.
//!
//! The build needs a C++ compiler. It doesn't need a nightly toolchain, because it uses coverage counters but
//! no sanitizer. Each target's corpus is kept in Cargo's target directory, so the next run continues from it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{cargo, output, pass, words};
use crate::metadata::target_directory;
use crate::task::{End, Result};

/// Coverage counters and traces of comparisons. An overflow is a finding too.
const RUSTFLAGS: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares -Cdebug-assertions -Coverflow-checks -Copt-level=2";
/// An input is a finding if it takes more seconds, or if the process needs more megabytes.
const LIMITS: &str = "-timeout=10 -rss_limit_mb=1024 -max_len=16384";

/// A target of `xtask/fuzz`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Target {
    Frames,
    Values,
    Keys,
    Snapshots,
    Backups,
}

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Targets to run; by default all
    targets: Vec<Target>,
    /// Seconds of processor time for each target
    #[arg(long, default_value_t = 600)]
    seconds: u32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    let folder = target_directory()?.join("fuzz");
    let fuzzer = build(&folder)?;
    let all = <Target as clap::ValueEnum>::value_variants();
    for target in if arguments.targets.is_empty() { all } else { &arguments.targets } {
        let name = format!("{target:?}").to_lowercase();
        let corpus = folder.join("corpus").join(&name);
        let findings = folder.join("findings").join(&name);
        fs::create_dir_all(&corpus)?;
        fs::create_dir_all(&findings)?;
        let mut command = Command::new(&fuzzer);
        command.arg(corpus).args(words(LIMITS)).arg("-print_final_stats=1");
        command.arg(format!("-artifact_prefix={}/", findings.display()));
        command.env("FUZZ_TARGET", &name).env("FUZZ_SECONDS", arguments.seconds.to_string());
        let has_ended = command.env("FUZZ_FINDINGS", &findings).status()?.success();
        let found = fs::read_dir(&findings)?.count();
        ensure!(
            found == 0,
            "{name}: {found} findings in {}. Move them to xtask/fuzz/findings/{name}, where `cargo test -p fuzz-targets` runs them",
            findings.display()
        );
        ensure!(has_ended, "{name}: the fuzzer has failed");
        println!("fuzz: {name}: nothing found in {} s of processor time", arguments.seconds);
    }
    Ok(End::Passed)
}

/// Builds the fuzzer, and returns its path.
fn build(folder: &Path) -> Result<PathBuf> {
    // With an explicit platform, the flags do not apply to build scripts and macros.
    let platform = output(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let mut build = cargo(&words("build --release --locked --package fuzz-targets --features libfuzzer"));
    build.args(["--target", platform.trim(), "--target-dir"]).arg(folder).env("RUSTFLAGS", RUSTFLAGS);
    pass(build.env_remove("CARGO_ENCODED_RUSTFLAGS"))?;
    Ok(folder.join(platform.trim()).join("release/fuzzer"))
}
