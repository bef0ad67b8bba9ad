//! A command with its supervisor, from the view of the parent.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::deadline::Deadline;
use super::link::{Link, Order, Report};
use super::processes::{LONGEST_PAUSE, Started, pauses};
use crate::{args, signals};

/// Environment variables for the command. Variables without a value are removed.
pub(crate) type Environment = Vec<(&'static str, Option<String>)>;

/// A command with its settings.
pub(super) struct Job<'a> {
    /// The resource that the grant belongs to.
    pub(super) at: &'a args::At,
    pub(super) args: &'a args::Job,
    pub(super) grace: Duration,
    pub(super) environment: Environment,
}

/// A running command. When this is dropped, the supervisor kills the command and all processes that it started.
#[derive(Debug)]
pub(super) struct Supervised {
    supervisor: Child,
    /// The supervisor, which leads the command's process group.
    pub(super) pid: Pid,
    pub(super) link: Link,
    /// All processes that the command started.
    pub(super) started: Started,
}

impl Supervised {
    /// Starts a command that may run until the deadline.
    pub(super) fn start(job: &Job<'_>, deadline: Deadline) -> io::Result<Self> {
        let (mut link, stdin) = Link::new(!job.at.cluster.exit_with_stdin)?;
        link.send(Order::Until(deadline));
        // This is the running program, even if an upgrade has replaced its file.
        let mut supervisor = Command::new("/proc/self/exe");
        for (name, value) in &job.environment {
            match value {
                Some(value) => supervisor.env(name, value),
                None => supervisor.env_remove(name),
            };
        }
        supervisor.args(["supervise", "--"]).args(&job.args.command);
        let supervisor = supervisor.stdin(stdin).process_group(0).spawn()?;
        let pid = signals::pid(&supervisor)?;
        Ok(Supervised { supervisor, pid, link, started: Started::by(pid) })
    }

    /// Waits for the next report. Cancel-safe.
    pub(super) async fn next(&mut self) -> io::Result<Report> {
        if let Some(report) = self.link.receive().await {
            return Ok(report);
        }
        let status = self.supervisor.wait().await?;
        if status.code().is_none() {
            // The supervisor was killed. Its processes may still run.
            self.started.adopt();
            for pause in pauses() {
                self.started.signal(Signal::KILL);
                if self.started.names().is_empty() {
                    break;
                }
                sleep(pause).await;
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

    /// Ends the command and all processes that it started: by SIGTERM, and after this time by SIGKILL.
    pub(super) async fn end(&mut self, politely: Duration) -> io::Result<()> {
        if !politely.is_zero() {
            self.started.signal(Signal::TERM);
            // A stopped process handles SIGTERM only when it continues.
            self.started.signal(Signal::CONT);
            if let Ok(ended) = timeout(politely, self.ended()).await {
                return ended;
            }
        }
        let mut is_reported = false;
        for pause in pauses() {
            self.started.signal(Signal::KILL);
            // The supervisor may be stopped. It has to wait for its children.
            let _ = kill_process(self.pid, Signal::CONT);
            if let Ok(ended) = timeout(pause, self.ended()).await {
                return ended;
            }
            if pause == LONGEST_PAUSE && !is_reported {
                is_reported = true;
                let names = self.started.names().join(", ");
                let advice = "processes of another user have to be ended by hand";
                eprintln!("atomix: SIGKILL does not end {names}: {advice}");
            }
        }
        unreachable!("there is always another round")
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
