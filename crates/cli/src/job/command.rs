//! The parent's handle to a supervisor and the command that it runs.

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

/// A path to the running executable that works even if an upgrade replaced the file.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// A series of timeouts for the supervisor to finish after the command's deadline. Each time one expires,
/// this process sends SIGKILL directly to the command's processes.
const FINISH: [Duration; 4] =
    [Duration::from_millis(8), Duration::from_millis(32), Duration::from_millis(250), Duration::from_secs(2)];

/// A running command. Dropping this value closes the socket, which makes the supervisor kill the command and
/// its descendants.
#[derive(Debug)]
pub(super) struct SupervisedCommand {
    supervisor: Child,
    /// The PID of the supervisor, which leads the command's process group.
    pub(super) pid: Pid,
    pub(super) link: Link,
    /// All processes that the command started.
    pub(super) descendants: Descendants,
    /// Whether the supervisor reported that there is nothing left to kill.
    is_done: bool,
    /// Cleans up if the supervisor exits without sending `Report::Done`.
    killer: Option<Killer>,
    _sibling: Sibling,
}

impl SupervisedCommand {
    /// Starts a command that is allowed to run until `deadline`.
    pub(super) fn start(job: &Job<'_>, deadline: Deadline) -> io::Result<Self> {
        let (mut link, stdin) = Link::new(job.is_alone && !job.at.cluster.exit_with_stdin)?;
        link.send(Order::Until(deadline));
        let mut supervisor = match env::args_os().next() {
            Some(name) if !Path::new(OWN_PROGRAM).exists() => Command::new(name),
            _ => Command::new(OWN_PROGRAM),
        };
        // Keep the name `atomix` out of `argv[0]`, so that killing processes by name doesn't kill the
        // supervisor too.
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
        // Finding the children that don't belong to any command requires reading all of `/proc`, so cache the
        // result if we run many commands. Don't cache it with `--command-only`, which lets a command leave
        // more such children behind.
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

    /// Waits for the supervisor's next report, or returns `Report::Ended` once it has exited. Cancel-safe.
    pub(super) async fn next(&mut self) -> io::Result<Report> {
        if let Some(report) = self.link.receive().await {
            self.is_done |= report == Report::Done;
            return Ok(report);
        }
        let status = self.supervisor.wait().await?;
        if !self.is_done {
            // The supervisor was killed or crashed, so the command's processes may still be running.
            self.descendants.adopt();
            let killer = self.killer.get_or_insert_with(|| Killer::begin(&self.descendants, None));
            while let Some(pause) = killer.round() {
                // Yield instead of sleeping for a zero pause, because a timer would add a millisecond to
                // every round of the PID scan.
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

    /// Terminates the command and its descendants. Sends SIGTERM immediately, and SIGKILL when the clock
    /// reaches `kill`.
    ///
    /// The supervisor sends both signals, so they arrive even if this process is stopped in the meantime.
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
        // The supervisor is stuck, perhaps in a debugger. Kill it and finish the cleanup in this process.
        self.signal_supervisor(Signal::KILL);
        self.ended().await
    }

    fn signal_supervisor(&self, signal: Signal) {
        // Once the supervisor has been reaped, its PID may belong to another process.
        if self.supervisor.id().is_some() {
            let _ = kill_process(self.pid, signal);
        }
    }
}

/// Computes an exit code as shells do. If a signal killed the process, the code is 128 plus the signal
/// number.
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
