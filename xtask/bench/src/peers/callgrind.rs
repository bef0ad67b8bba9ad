//! A server that runs under Valgrind's tool callgrind, which counts its instructions.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::server::finish;
use harness::task::{Context as _, Result};

/// Returns Valgrind's version. If it is missing, the error says what to install.
pub(crate) fn version() -> Result<String> {
    let output = Command::new("valgrind").arg("--version").output();
    let output = output.ok().filter(|output| output.status.success());
    let output = output.ok_or("Valgrind is not installed: run `apt install valgrind`")?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().into())
}

/// Returns the command that runs a program under callgrind. Valgrind keeps its own files in `folder`.
pub(crate) fn command(program: &Path, folder: &Path) -> Command {
    let mut command = Command::new("valgrind");
    // Valgrind expands `%` in the name of its output.
    let output = folder.join("profile").display().to_string().replace('%', "%%");
    command.args(["--tool=callgrind", "--quiet", "--fair-sched=try"]);
    command.arg(format!("--callgrind-out-file={output}")).arg(pipes(folder)).arg(program);
    command
}

/// Returns the flag that names the pipes between a server and `vgdb`.
fn pipes(folder: &Path) -> OsString {
    let mut flag = OsString::from("--vgdb-prefix=");
    flag.push(folder.join("vgdb"));
    flag
}

/// The counter of one server that [`command`] has started.
pub(crate) struct Counter {
    folder: PathBuf,
    profiles: usize,
}

/// What a server has executed since its previous profile.
pub(crate) struct Profile {
    /// Instructions of all threads. Those of the kernel do not count.
    pub(crate) instructions: u64,
    /// The input for `callgrind_annotate`.
    pub(crate) text: String,
}

impl Profile {
    fn parse(text: &str) -> Result<Self> {
        // This is the last line, so a profile that was cut short lacks it.
        let total = text.lines().rev().find_map(|line| line.strip_prefix("totals:"));
        let instructions = total.ok_or("callgrind's profile has no total")?.trim().parse()?;
        // A call that began before this profile has the count 0. `callgrind_annotate` would show all its cost
        // as the caller's own.
        Ok(Profile { instructions, text: text.replace("\ncalls=0 ", "\ncalls=1 ") })
    }
}

impl Counter {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Counter { folder, profiles: 0 }
    }

    /// Lets the server write a profile, and count from zero again.
    pub(crate) async fn take(&mut self) -> Result<Profile> {
        let mut vgdb = tokio::process::Command::new("vgdb");
        // A server's timers wake it often enough, so `vgdb` needs no right to trace it.
        vgdb.arg(pipes(&self.folder)).args(["--max-invoke-ms=0", "--cmd-time-out=60", "dump"]);
        let (code, _, errors) = finish(&mut vgdb).await?;
        ensure!(code == Some(0), "vgdb has failed: {errors}");
        self.profiles += 1;
        let file = self.folder.join(format!("profile.{}", self.profiles));
        let text = fs::read(&file).context(file.display())?;
        Profile::parse(&String::from_utf8_lossy(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_profile_has_a_total() {
        let cut = "events: Ir\nsummary: 90\n\nfn=(1) main\n0 42\n";
        assert!(Profile::parse(cut).is_err());
        let whole = Profile::parse(&format!("{cut}\ntotals: 42\n")).expect("a whole profile");
        assert_eq!(whole.instructions, 42);
    }

    #[test]
    fn a_call_from_before_the_profile_counts_as_one() {
        let profile = Profile::parse("fn=(1) main\ncalls=0 0\n0 40\ncalls=10 0\n0 2\ntotals: 42\n");
        let text = profile.expect("a whole profile").text;
        assert_eq!(text, "fn=(1) main\ncalls=1 0\n0 40\ncalls=10 0\n0 2\ntotals: 42\n");
    }
}
