//! The process that supervises a command: `atomix supervise`, a hidden command.
//!
//! It starts the command, adopts the processes that outlive the command, and exits with the code of the command when all have ended. If its
//! parent ends, it kills all of them. If its parent is stopped, it ends them before the deadline.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpgid, getpgrp, getpid, getppid, wait};
use tokio::signal::unix;
use tokio::time::{sleep, timeout};

use super::deadline::{Deadline, now};
use super::link::{Link, Order, Report};
use super::processes::{Started, pauses};
use super::supervised::exit_code;
use super::terminal;
use crate::exit::{Exit, Failure, Result, failure};
use crate::signals::Listening;

/// Longest time between two checks of the deadline. Timers stop while the machine is suspended, but the clock of the deadline does not.
const LOOK: Duration = Duration::from_secs(1);

/// A command with the processes that outlive it.
struct Supervisor {
    link: Link,
    children: unix::Signal,
    started: Started,
    command: Pid,
    deadline: Option<Deadline>,
    /// Exit code of the command, when it has ended.
    code: Option<u8>,
}

/// Runs a command. Returns its exit code.
pub(crate) async fn run(command: &[OsString]) -> Result<u8> {
    let misused = || failure!(Usage, "`supervise` is an internal command: use a command such as `lock run`");
    if getpgrp() != getpid() {
        return Err(misused());
    }
    let (mut link, stdin) = Link::adopt().map_err(|_| misused())?;
    // Name of the process in `ps`. With the name "atomix", `killall -9 atomix` would kill both processes, and the command would continue.
    let _ = fs::write("/proc/self/comm", "supervise");
    // Signals to the process group are for the command. By default they would end or stop this process.
    let ending = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
    let stopping = [Signal::TSTP, Signal::TTIN, Signal::TTOU];
    let _caught = (Listening::to(&ending)?, Listening::to(&stopping)?);
    // Both come before the start of the command, to notice its end and to adopt all orphans.
    let children = unix::signal(unix::SignalKind::child())?;
    let started = Started::here();
    let parent_group = getpgid(getppid()).map_err(io::Error::from)?;
    let (program, arguments) = command.split_first().expect("required by the command line");
    let child = Command::new(program).args(arguments).stdin(stdin).spawn();
    let child = child.map_err(|error| failure!(Usage, "can't run `{}`: {error}", program.display()))?;
    let command = Pid::from_child(&child);
    link.send(Report::Started);
    Supervisor { link, children, started, command, deadline: None, code: None }.supervise(parent_group).await
}

impl Supervisor {
    async fn supervise(mut self, parent_group: Pid) -> Result<u8> {
        let mut is_reported = false;
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) if pid == self.command => self.changed(status, parent_group),
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => {
                    if self.code.is_some() && !is_reported {
                        is_reported = true;
                        self.link.send(Report::Left);
                    }
                    tokio::select! {
                        // A later deadline may have arrived while this process was stopped.
                        biased;
                        _ = self.children.recv() => {}
                        order = self.link.receive() => match (order, self.code) {
                            (Some(Order::Until(deadline)), _) => self.deadline = Some(deadline),
                            (Some(Order::Release), Some(code)) => return Ok(code),
                            _ => return Err(self.kill("the parent of `supervise` has ended").await),
                        },
                        () = sleep(self.deadline.map_or(LOOK, Deadline::next).min(LOOK)) => {
                            if self.is_expired() {
                                self.link.send(Report::Expired);
                                return Err(self.kill("the lock or other grant of the command was lost").await);
                            }
                        }
                    }
                }
                // No child is left.
                Err(Errno::CHILD) => return Ok(self.code.unwrap_or(u8::MAX)),
                Err(error) => return Err(io::Error::from(error).into()),
            }
        }
    }

    /// Handles that the command has ended, or was stopped.
    fn changed(&mut self, status: WaitStatus, parent_group: Pid) {
        if let Some(signal) = status.stopping_signal() {
            return self.link.send(Report::Stopped(signal));
        }
        self.code = Some(exit_code(status.exit_status(), status.terminating_signal()));
        terminal::hand_over(parent_group);
    }

    /// Returns whether the deadline has passed. Sends SIGTERM when that is due.
    fn is_expired(&mut self) -> bool {
        let Some(deadline) = &mut self.deadline else { return false };
        if deadline.term.take_if(|term| *term <= now()).is_some() {
            self.started.signal(Signal::TERM);
            // A stopped process handles SIGTERM only when it continues.
            self.started.signal(Signal::CONT);
        }
        deadline.kill <= now()
    }

    /// Kills all remaining processes, and waits for their end.
    async fn kill(mut self, why: &str) -> Failure {
        for pause in pauses() {
            self.started.signal(Signal::KILL);
            if timeout(pause, self.all_ended()).await.is_ok() {
                break;
            }
        }
        Failure::new(Exit::Interrupted, why)
    }

    /// Waits until no child is left.
    async fn all_ended(&mut self) {
        loop {
            match wait(WaitOptions::NOHANG) {
                Err(Errno::CHILD) => return,
                Ok(None) => _ = self.children.recv().await,
                _ => {}
            }
        }
    }
}
