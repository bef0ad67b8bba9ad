//! Runs processes under Valgrind's callgrind tool, which counts the instructions that they execute.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::task::{Context as _, Result};

/// Returns the command that counts a program only while it is in a function.
pub(crate) fn only(function: &str, program: &Path, folder: &Path) -> Command {
    let mut command = toggled_by(&[function], folder);
    command.arg(program);
    command
}

/// Returns the command that counts a program except while it is in one of these functions.
pub(crate) fn without(functions: &[&str], program: &Path, folder: &Path) -> Command {
    let mut command = toggled_by(functions, folder);
    command.arg("--collect-atstart=yes").arg(program);
    command
}

/// Valgrind keeps its own files in `folder`.
fn toggled_by(functions: &[&str], folder: &Path) -> Command {
    let mut command = Command::new("valgrind");
    // Valgrind expands `%` in the name of its output.
    let output = folder.join("profile").display().to_string().replace('%', "%%");
    command.args(["--tool=callgrind", "--quiet", "--fair-sched=try"]);
    command.arg(format!("--callgrind-out-file={output}")).arg(pipes(folder));
    command.args(functions.iter().map(|function| format!("--toggle-collect={function}")));
    command
}

/// Returns the flag that names the pipes between a server and `vgdb`.
fn pipes(folder: &Path) -> OsString {
    let mut flag = OsString::from("--vgdb-prefix=");
    flag.push(folder.join("vgdb"));
    flag
}

/// The counter of one server.
pub(crate) struct Counter {
    folder: PathBuf,
    profiles: usize,
}

/// What a process has executed since its previous profile.
pub(crate) struct Profile {
    /// Instructions of all threads. Those of the kernel do not count.
    pub(crate) instructions: u64,
    /// The input for `callgrind_annotate`.
    pub(crate) text: String,
}

impl Profile {
    /// Returns the profile of a process that has ended.
    pub(crate) fn of_ended(folder: &Path) -> Result<Self> {
        Profile::read(&folder.join("profile"))
    }

    fn read(file: &Path) -> Result<Self> {
        let profile = Profile::parse(&String::from_utf8_lossy(&fs::read(file).context(file.display())?))?;
        ensure!(profile.instructions > 0, "callgrind has counted nothing: a function has another name now");
        Ok(profile)
    }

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
    pub(crate) fn take(&mut self) -> Result<Profile> {
        let mut vgdb = Command::new("vgdb");
        // A server's timers wake it often enough, so `vgdb` needs no right to trace it.
        vgdb.arg(pipes(&self.folder)).args(["--max-invoke-ms=0", "--cmd-time-out=60", "dump"]);
        let output = vgdb.output().context("vgdb")?;
        ensure!(output.status.success(), "vgdb has failed: {}", String::from_utf8_lossy(&output.stderr));
        self.profiles += 1;
        Profile::read(&self.folder.join(format!("profile.{}", self.profiles)))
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
