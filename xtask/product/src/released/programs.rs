//! Checks that programs written against the latest release's public API still compile and pass.

use std::path::Path;

use tokio::process::Command;

use super::binaries::Binaries;
use super::client::unconfigured;
use super::release::{Release, WAIT};
use crate::server::finish;
use crate::task::{Context as _, Result};

/// The file beside a program's manifest with its arguments, one on each line. `$RELEASE` in them stands for
/// the folder of the release. Without the file, the program gets no arguments.
const ARGUMENTS: &str = "arguments";

pub(super) async fn check(release: &Release, binaries: &Binaries) -> Result<String> {
    let programs = &binaries.programs;
    ensure!(!programs.is_empty(), "it has no programs");
    let scratch = tempfile::tempdir()?;
    for program in programs {
        binaries.check_features(program).context(&program.name)?;
        let mut command = call(&binaries.folder().join(&program.name));
        let arguments = format!("{}/{ARGUMENTS}", program.folder);
        if release.has(&arguments) {
            let folder = release.folder.display().to_string();
            command.args(release.text(&arguments)?.lines().map(|line| line.replace("$RELEASE", &folder)));
        }
        run(command.current_dir(&scratch)).await.context(&program.name)?;
    }
    if programs.iter().any(|program| program.has_tests) {
        binaries.test(programs)?;
    }
    Ok(format!("its {} programs pass", programs.len()))
}

/// Returns a call of a program.
pub(super) fn call(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    unconfigured(&mut command);
    command
}

/// Runs a program. It succeeds if all its assertions hold.
pub(super) async fn run(command: &mut Command) -> Result<()> {
    let (code, out, err) = tokio::time::timeout(2 * WAIT, finish(command)).await??;
    ensure!(code == Some(0), "it ended with {code:?}: {out}{err}");
    Ok(())
}
