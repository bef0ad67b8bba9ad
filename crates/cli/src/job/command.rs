//! A command with its supervisor, from the view of the parent.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;
use std::{env, io};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, Command};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::Job;
use super::deadline::{Deadline, now};
use super::descendants::Descendants;
use super::killer::Killer;
use super::link::{Link, Order, Report};
use super::siblings::Sibling;
use crate::output::stderr;
use crate::signals;

/// The running program, even if an upgrade has replaced its file.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// Times that the supervisor gets to finish after the deadline. After each, this process helps.
const FINISH: [Duration; 4] =
    [Duration::from_millis(8), Duration::from_millis(32), Duration::from_millis(250), Duration::from_secs(2)];

/// A running command. When this is dropped, the supervisor kills the command and all processes that it
/// started.
#[derive(Debug)]
pub(super) struct SupervisedCommand {
    supervisor: Child,
    /// The supervisor, which leads the command's process group.
    pub(super) pid: Pid,
    pub(super) link: Link,
    /// All processes that the command started.
    pub(super) descendants: Descendants,
    /// Whether the supervisor has reported that nothing is left to kill.
    is_done: bool,
    /// Set when the supervisor has exited without that report.
    killer: Option<Killer>,
    _sibling: Sibling,
}

impl SupervisedCommand {
    /// Starts a command that may run until the deadline.
    pub(super) fn start(job: &Job<'_>, deadline: Deadline) -> io::Result<Self> {
        let (mut link, stdin) = Link::new(job.is_alone && !job.at.cluster.exit_with_stdin)?;
        link.send(Order::Until(deadline));
        let mut supervisor = match env::args_os().next() {
            Some(name) if !Path::new(OWN_PROGRAM).exists() => Command::new(name),
            _ => Command::new(OWN_PROGRAM),
        };
        // `killall` and `pkill` must not find the supervisor by the name of this program.
        supervisor.arg0(OWN_PROGRAM);
        for (name, value) in &job.environment {
            match value {
                Some(value) => supervisor.env(name, value),
                None => supervisor.env_remove(name),
            };
        }
        supervisor.args(["supervise", "--"]).args(&job.args.command);
        if let Some(stderr) = &job.stderr {
            supervisor.stderr(stderr.try_clone()?);
        }
        // A search reads all of `/proc`. Without `--command-only`, no command adds a stranger.
        static INHERITED_CHILDREN: OnceLock<Vec<Pid>> = OnceLock::new();
        let unrelated_children = if job.is_alone || job.args.command_only {
            Descendants::unrelated_children()
        } else {
            INHERITED_CHILDREN.get_or_init(Descendants::unrelated_children).clone()
        };
        let supervisor = supervisor.stdin(stdin).process_group(0).spawn()?;
        let pid = signals::pid(&supervisor)?;
        Ok(SupervisedCommand {
            supervisor,
            pid,
            link,
            descendants: Descendants::by(pid, unrelated_children),
            is_done: false,
            killer: None,
            _sibling: Sibling::register(pid),
        })
    }

    /// Waits for the next report. Cancel-safe.
    pub(super) async fn next(&mut self) -> io::Result<Report> {
        if let Some(report) = self.link.receive().await {
            self.is_done |= report == Report::Done;
            return Ok(report);
        }
        let status = self.supervisor.wait().await?;
        if !self.is_done {
            // The supervisor was killed, or has failed. Its processes may still run.
            self.descendants.adopt();
            let killer = self.killer.get_or_insert_with(|| Killer::begin(&self.descendants, None));
            while let Some(pause) = killer.round() {
                // A timer would take a millisecond for each slice of ids.
                if pause.is_zero() { yield_now().await } else { sleep(pause).await }
            }
        }
        Ok(Report::Ended(exit_code(status.code(), status.signal())))
    }

    async fn ended(&mut self) -> io::Result<()> {
        while !matches!(self.next().await?, Report::Ended(_)) {}
        Ok(())
    }

    /// Sends a signal to the command's process group, as a terminal does.
    pub(super) fn signal_group(&self, signal: Signal) {
        let _ = kill_process_group(self.pid, signal);
    }

    /// Ends the command and all processes that it started: by SIGTERM, and at the time `kill` by SIGKILL. The
    /// supervisor sends both, so they also come if this process is stopped meanwhile.
    pub(super) async fn end(&mut self, kill: Duration) -> io::Result<()> {
        self.link.send(Order::Until(Deadline { term: Some(Duration::ZERO), kill }));
        for limit in [kill.saturating_sub(now())].into_iter().chain(FINISH) {
            self.signal_supervisor(Signal::CONT);
            if let Ok(ended) = timeout(limit, self.ended()).await {
                return ended;
            }
            self.descendants.signal_listed(Signal::KILL);
        }
        if let Some(names) = self.descendants.names().filter(|names| !names.is_empty()) {
            stderr::tell(format_args!(
                "SIGKILL did not stop {names}: if these processes belong to another user, you must stop \
                 them yourself"
            ));
        }
        // A debugger may hold the supervisor. This process takes over its work.
        self.signal_supervisor(Signal::KILL);
        self.ended().await
    }

    fn signal_supervisor(&self, signal: Signal) {
        // After the wait for the supervisor, its id may belong to another process.
        if self.supervisor.id().is_some() {
            let _ = kill_process(self.pid, signal);
        }
    }
}

/// Returns the exit code as shells do: 128 and the signal, if a signal ended the process.
pub(super) fn exit_code(exited: Option<i32>, signal: Option<i32>) -> u8 {
    let code = exited.or_else(|| signal.map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_those_of_shells() {
        for (exited, signal, code) in
            [(Some(0), None, 0), (Some(255), None, 255), (None, Some(9), 137), (None, Some(15), 143)]
        {
            assert_eq!(exit_code(exited, signal), code);
        }
    }
}
