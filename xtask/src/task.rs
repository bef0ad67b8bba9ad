//! Helpers that all tasks share.

use std::path::Path;
use std::process::ExitCode;

pub use harness::task::{Context, End, Result, usage};

/// Returns the workspace's folder.
#[must_use]
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."))
}

/// Prints why the task of this process was skipped or has failed, and returns its exit code.
#[must_use]
pub fn exit_code(ended: Result<End>) -> ExitCode {
    let name = std::env::args_os().nth(1).unwrap_or_default();
    let name = name.display();
    match ended {
        Ok(End::Passed) => ExitCode::SUCCESS,
        Ok(End::Failed) => ExitCode::FAILURE,
        Ok(End::Skipped(why)) => {
            println!("{name}: skipped: {why}");
            ExitCode::SUCCESS
        }
        Ok(End::Code(code)) => code,
        Err(problem) => {
            eprintln!("{name}: FAILED: {problem}");
            if problem.is::<clap::Error>() { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}
