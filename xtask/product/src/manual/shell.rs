//! Runs a page's script in an empty directory, in its own process group and, if possible, in its own network
//! namespace.

use std::fs::{self, File};
use std::net::TcpListener;
use std::ops::RangeInclusive;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use super::script::Script;
use crate::task::{Context as _, Result, root};

/// Ports on which pages listen.
const PORTS: [RangeInclusive<u16>; 2] = [8700..=8709, 9701..=9709];
/// The URL that `atomix dev` names while its default port is free.
const DEV_URL: &str = "http://127.0.0.1:8700";
/// Longest time for a page. It ends loops that wait for something that never happens.
const TIME_LIMIT: Duration = Duration::from_secs(120);
/// The same for a page that calls cargo, which may find the target folder empty.
const BUILD_TIME_LIMIT: Duration = Duration::from_secs(900);
/// Longest wait for the killed servers of the previous page to release their ports.
const PORTS_TIMEOUT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(20);
/// Lines of output, and of each log, that a failure shows.
const SHOWN_LINES: usize = 15;

/// A new network has its loopback interface switched off. An ordinary user's `PATH` may lack `ip`.
const LOOPBACK_UP: &str = "PATH=$PATH:/usr/sbin:/sbin ip link set lo up";
/// Runs a script beside a guard. The guard kills the process group when standard input closes, so the servers
/// end even if this task is interrupted or killed.
const GUARDED: &str = r#"{ cat >/dev/null; kill -KILL 0; } <&0 & exec bash "$@" </dev/null"#;

/// The network in which scripts run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Network {
    /// A namespace for each script, which `unshare` creates with these options.
    Isolated(&'static [&'static str]),
    /// That of this machine.
    Shared,
}

impl Network {
    /// Returns an isolated network if this user can create one.
    pub(super) fn best() -> Network {
        // An ordinary user is not mapped to root, or nginx would switch to a user that the namespace lacks.
        let as_user = &["--net", "--map-current-user", "--keep-caps"];
        let candidates = [Network::Isolated(&["--net"]), Network::Isolated(as_user)];
        let works = |network: &Network| network.bash("true").output().is_ok_and(|end| end.status.success());
        candidates.into_iter().find(works).unwrap_or(Network::Shared)
    }

    /// Returns a call of bash that runs commands in this network.
    fn bash(self, commands: &str) -> Command {
        match self {
            Network::Isolated(options) => {
                let mut command = Command::new("unshare");
                command.args(options).args(["bash", "-c", &format!("{LOOPBACK_UP} || exit; {commands}")]);
                command
            }
            Network::Shared => {
                let mut command = Command::new("bash");
                command.args(["-c", commands]);
                command
            }
        }
    }
}

/// What all scripts share.
pub(super) struct Shell {
    /// Folder with `atomix` and `cargo`, which comes first on the `PATH`.
    programs: TempDir,
    network: Network,
}

impl Shell {
    /// Provides a binary as `atomix`, and the text of a script as `cargo`.
    pub(super) fn new(atomix: &Path, cargo: &str, network: Network) -> Result<Shell> {
        let programs = tempfile::tempdir()?;
        // `cargo new` would add its project to the workspace.
        ensure!(!programs.path().starts_with(root()), "set TMPDIR to a folder outside the workspace");
        symlink(atomix, programs.path().join("atomix"))?;
        fs::write(programs.path().join("cargo"), cargo)?;
        fs::set_permissions(programs.path().join("cargo"), fs::Permissions::from_mode(0o755))?;
        Ok(Shell { programs, network })
    }

    /// Whether scripts can run side by side.
    pub(super) fn is_isolated(&self) -> bool {
        self.network != Network::Shared
    }

    /// Runs a script. A failure names the page, the line and the command, and shows the last output.
    pub(super) fn run(&self, script: &Script) -> Result<()> {
        if !self.is_isolated() {
            wait_for_ports().context(&script.page.path)?;
        }
        self.run_within(script, if script.builds() { BUILD_TIME_LIMIT } else { TIME_LIMIT })
    }

    fn run_within(&self, script: &Script, limit: Duration) -> Result<()> {
        let scratch = tempfile::tempdir()?;
        let [source, lines, output, directory] =
            ["script", "lines", "output", "directory"].map(|name| scratch.path().join(name));
        fs::write(&source, script.text())?;
        fs::create_dir(&directory)?;
        if script.builds() {
            // Pages make their projects beside a folder `atomix`, which is this repository.
            symlink(root(), directory.join("atomix"))?;
        }

        let mut command = self.command(File::options().create(true).append(true).open(&output)?)?;
        let mut child = command.arg(&source).arg(&lines).current_dir(&directory).spawn().context("bash")?;
        let cause = match finish(&mut child, limit)? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => format!("this command has failed ({status})"),
            None => format!("this command still runs after {limit:?} for the whole page"),
        };

        let line = last_lines(&lines, 1).trim().parse().unwrap_or(1);
        let mut report = format!("{}:{line}: {cause}:\n{}\n", script.page.path, script.command(line));
        report += &format!("-- the output ends with\n{}", last_lines(&output, SHOWN_LINES));
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            if let Some(name) = path.file_name().filter(|name| name.as_encoded_bytes().ends_with(b".log")) {
                report += &format!("-- {} ends with\n{}", name.display(), last_lines(&path, SHOWN_LINES));
            }
        }
        Err(report.into())
    }

    /// Returns a call of bash that lacks only the script and its arguments.
    fn command(&self, output: File) -> Result<Command> {
        let mut command = self.network.bash(GUARDED);
        command.arg("bash").process_group(0);
        command.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output);
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let folders =
            std::iter::once(self.programs.path().to_owned()).chain(std::env::split_paths(&inherited));
        command.env("PATH", std::env::join_paths(folders)?).env("no_proxy", "*");
        // The user's settings could lead a page to a real cluster, or to other binaries.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"ATOMIX_") || name == "OLD" || name == "NEW" {
                command.env_remove(name);
            }
        }
        command.env("ATOMIX_URL", DEV_URL);
        Ok(command)
    }
}

/// Waits for a script, and kills its process group. Returns `None` if the time was up.
fn finish(child: &mut Child, limit: Duration) -> Result<Option<ExitStatus>> {
    let begin = Instant::now();
    let mut status = None;
    while status.is_none() && begin.elapsed() < limit {
        std::thread::sleep(POLL);
        status = child.try_wait()?;
    }
    // While the guard lives, no other group can have this id. An error means that the group is gone.
    let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
    child.wait()?;
    Ok(status)
}

/// Checks that the ports of the pages are free. Otherwise a page would send its commands to a foreign server.
fn wait_for_ports() -> Result<()> {
    let begin = Instant::now();
    for port in PORTS.into_iter().flatten() {
        while TcpListener::bind(("127.0.0.1", port)).is_err() {
            let remedy = "stop the program that listens there, or install `unshare` and `ip` and allow user namespaces";
            ensure!(begin.elapsed() < PORTS_TIMEOUT, "port {port} is taken: {remedy}");
            std::thread::sleep(POLL);
        }
    }
    Ok(())
}

/// Returns the last lines of a file, each indented.
fn last_lines(path: &Path, count: usize) -> String {
    let bytes = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let skipped = text.lines().count().saturating_sub(count);
    text.lines().skip(skipped).map(|line| format!("   {line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::page::Page;

    /// Runs a page that needs no port, and returns its failure.
    fn failure(text: &str, limit: Duration) -> Option<String> {
        let page = Page::parse("a.md", text).expect("a page");
        let shell = Shell::new(Path::new("/bin/echo"), "", Network::Shared).expect("a shell");
        let script = Script::of(&page).expect("the page has commands");
        shell.run_within(&script, limit).err().map(|failure| failure.to_string())
    }

    #[test]
    fn the_blocks_of_a_page_share_one_shell() {
        let page = "```sh\nx=$(atomix 1)\n```\n<!-- manual: write: f -->\n```text\n$1\n```\n\
                    <!-- manual: append: f -->\n```text\n2\n```\n<!-- manual: not run: fails -->\n```sh\nfalse\n```\n\
                    <!-- manual: run: test \"$x $(xargs < f)\" = '1 $1 2' -->\n";
        assert_eq!(failure(page, TIME_LIMIT), None);
    }

    #[test]
    fn a_wrong_command_is_reported_with_line_and_output() {
        for wrong in ["wrong", "wrong | cat", "wrong && true", "(wrong)", "for n in 1 2; do wrong; done"] {
            let page =
                format!("# A\n```sh\nwrong() {{ echo sorry >&2; false; }}\n```\n```sh\n{wrong}\ntrue\n```\n");
            let cause = "this command has failed (exit status: 1)";
            let expected = format!("a.md:6: {cause}:\n{wrong}\n-- the output ends with\n   sorry\n");
            assert_eq!(failure(&page, TIME_LIMIT), Some(expected));
        }
    }

    #[test]
    fn a_page_that_leaves_a_process_running_fails() {
        let failure = failure("```sh\nsleep 1000 &\n```\n", Duration::from_millis(100));
        assert!(failure.is_some_and(|failure| failure.contains("still runs")));
    }
}
