//! `cargo xtask bench`: builds the package in `xtask/bench`, and runs one of its benchmarks.

#[path = "../bench/src/benchmark.rs"]
mod benchmark;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use clap::ValueEnum as _;

use crate::command::{cargo, pass, words};
use crate::metadata::Metadata;
use crate::task::{End, Result, usage};
pub(crate) use benchmark::Benchmark;

pub(crate) fn run(profile: &str, benchmark: Benchmark, arguments: &[OsString]) -> Result<End> {
    let has_options = matches!(
        benchmark,
        Benchmark::Peers | Benchmark::Http | Benchmark::HttpReaders | Benchmark::Tasks | Benchmark::Quota
    );
    if !has_options && !arguments.is_empty() {
        return Err(usage("only peers, http, http-readers, tasks and quota take arguments"));
    }
    // The benchmarks find the server's binary beside their own.
    let mut build = cargo(&words("build --locked --package bench --package atomix-cli"));
    build.args(["--profile", profile]);
    match benchmark {
        Benchmark::Peers => _ = build.arg("--features=bench/others,atomix-cli/etcd"),
        Benchmark::Operations => _ = build.arg("--features=bench/etcd"),
        Benchmark::Expensive => _ = build.arg("--features=atomix-cli/etcd"),
        _ => {}
    }
    pass(&mut build)?;
    let name = benchmark.to_possible_value().ok_or("the benchmark has no name")?;
    let mut program = Command::new(Metadata::load()?.target_directory.join(profile).join("bench"));
    // `exec` returns only if it fails.
    Err(program.arg(name.get_name()).args(arguments).exec().into())
}
