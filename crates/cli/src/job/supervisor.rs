//! The supervisor process, which runs as the hidden `atomix supervise` subcommand.
//!
//! The supervisor starts the command and adopts its orphaned descendants. Once they have all exited, it exits
//! with the command's exit code. If the parent dies, the supervisor kills them all. If the parent is stopped
//! and no longer extends the deadline, the supervisor terminates them before the grant can expire.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;
use std::{fs, io, thread};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, getppid, set_parent_process_death_signal, wait,
};
use tokio::signal::unix;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::children::group_of;
use super::command::exit_code;
use super::deadline::{Alarm, Deadline, now};
use super::descendants::Descendants;
use super::killer::Killer;
use super::link::{Link, Order, Report};
use super::terminal;
use crate::exit::{Result, bail, failure};
use crate::signals::Signals;

/// The maximum number of children to reap before checking the socket and the deadline again. A command can
/// create orphans faster than this process reaps them.
const MAX_REAPED: usize = 64;
/// The maximum time between deadline checks. Timers pause while the machine is suspended, but the deadline's
/// clock keeps running.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to give the runtime to notice a signal that was already delivered.
const NOTICE: Duration = Duration::from_millis(1);

/// Tracks a command and its descendants.
struct Supervisor {
    link: Link,
    children: unix::Signal,
    descendants: Descendants,
    command: Pid,
    /// The parent's process group, or `None` if that group was created in another PID namespace.
    parent_group: Option<Pid>,
    deadline: Deadline,
    /// `None` if the timer couldn't be created.
    alarm: Option<Alarm>,
    /// The command's exit code, once it has exited.
    code: Option<u8>,
}

/// The reason why supervision finished.
enum End {
    /// All of the command's processes have exited, or the parent allowed them to keep running.
    Done,
    Expired,
    ParentEnded,
}

/// Runs and supervises a command, and returns its exit code.
pub(crate) async fn run(command: &[OsString]) -> Result<u8> {
    let misused = || failure!(Usage, "`supervise` is an internal command: use a command such as `lock run`");
    if group_of(getpid()) != Some(getpid()) {
        return Err(misused());
    }
    let (mut link, stdin) = Link::adopt().map_err(|_| misused())?;
    // Change the name that `ps` shows. If it were still "atomix", `killall -9 atomix` would kill both the
    // parent and the supervisor, and leave the command running.
    let _ = fs::write("/proc/self/comm", "supervise");
    // Signals sent to the process group are meant for the command. Catch them, because by default they would
    // terminate or stop the supervisor.
    let mut endings = Signals::to(&[Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT])?;
    // Catch SIGCONT too. The deadline timer sends it repeatedly, but the kernel doesn't rearm a timer whose
    // signal is ignored.
    let stopping = [Signal::TSTP, Signal::TTIN, Signal::TTOU, Signal::CONT];
    let _caught = (Signals::to(&[Signal::USR1, Signal::USR2])?, Signals::to(&stopping)?);
    let _ = set_parent_process_death_signal(Some(Signal::CONT));
    // Listen for SIGCHLD and become a subreaper before starting the command, so that we can't miss its exit
    // or any of its orphans.
    let children = unix::signal(unix::SignalKind::child())?;
    let descendants = Descendants::by(getpid(), Vec::new());
    let parent_group = getppid().and_then(group_of);
    let Some(Order::Until(deadline)) = link.receive().await else { return Err(misused()) };
    if deadline.kill <= now() {
        link.send(Report::Expired);
        link.send(Report::Done);
        return Ok(u8::MAX);
    }
    let mut alarm = Alarm::new().ok();
    if let Some(alarm) = &mut alarm {
        alarm.set(deadline);
    }
    let (program, arguments) = command.split_first().expect("required by the command line");
    let child = Command::new(program).args(arguments).stdin(stdin).spawn().map_err(|error| {
        link.send(Report::Done);
        failure!(Usage, "can't run `{}`: {error}", program.display())
    })?;
    let command = Pid::from_child(&child);
    link.send(Report::Started);
    let mut supervisor =
        Supervisor { link, children, descendants, command, parent_group, deadline, alarm, code: None };
    let end = supervisor.supervise().await;
    if !matches!(end, Ok(End::Done)) {
        supervisor.kill();
    } else if supervisor.code != Some(0)
        && let Ok(signal) = timeout(NOTICE, endings.next()).await
    {
        supervisor.link.send(Report::Signalled(signal.as_raw()));
    }
    supervisor.link.send(Report::Done);
    match end? {
        End::Done | End::Expired => {
            Ok(supervisor.code.unwrap_or(exit_code(None, Some(Signal::KILL.as_raw()))))
        }
        End::ParentEnded => bail!(Interrupted, "the `atomix` process that started this command has exited"),
    }
}

impl Supervisor {
    async fn supervise(&mut self) -> io::Result<End> {
        let mut is_reported = false;
        loop {
            let is_busy = match self.reap() {
                Ok(is_busy) => is_busy,
                // There are no children left.
                Err(Errno::CHILD) => return Ok(End::Done),
                Err(error) => return Err(error.into()),
            };
            if self.code.is_some() && !is_reported {
                is_reported = true;
                self.link.send(Report::Left);
            }
            tokio::select! {
                biased;
                order = self.link.receive() => match order {
                    Some(Order::Until(deadline)) => self.set(deadline),
                    Some(Order::Release) => return Ok(End::Done),
                    Some(Order::Terminate) => self.terminate(),
                    Some(Order::TerminateLeavers) => self.descendants.signal_leavers(Signal::TERM),
                    None => return Ok(End::ParentEnded),
                },
                _ = self.children.recv() => {}
                () = yield_now(), if is_busy => {}
                () = sleep(self.deadline.next().min(MAX_CHECK_INTERVAL)) => {}
            }
            // Check the socket first, since a new deadline may have arrived while this process was stopped.
            if self.deadline.next().is_zero() && !self.link.has_news() && self.is_expired() {
                self.link.send(Report::Expired);
                return Ok(End::Expired);
            }
        }
    }

    /// Reaps children that exited, and checks for ones that were stopped. Returns `true` if there may be
    /// more.
    fn reap(&mut self) -> rustix::io::Result<bool> {
        for _ in 0..MAX_REAPED {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) if pid == self.command && self.code.is_none() => self.changed(status),
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Handles the command exiting or being stopped by a signal.
    fn changed(&mut self, status: WaitStatus) {
        if let Some(signal) = status.stopping_signal() {
            return self.link.send(Report::Stopped(signal));
        }
        self.code = Some(exit_code(status.exit_status(), status.terminating_signal()));
        self.restore_terminal();
    }

    fn restore_terminal(&self) {
        if let Some(group) = self.parent_group {
            terminal::hand_over(group);
        }
    }

    fn set(&mut self, deadline: Deadline) {
        self.deadline = deadline;
        if let Some(alarm) = &mut self.alarm {
            alarm.set(deadline);
        }
    }

    /// Sends SIGTERM if it is due, and returns `true` if the time for SIGKILL has passed.
    fn is_expired(&mut self) -> bool {
        let is_before_kill = self.deadline.kill > now();
        if is_before_kill && self.deadline.term.is_some_and(|term| term <= now()) {
            // Send SIGTERM only once per deadline.
            self.deadline.term = None;
            self.terminate();
        }
        self.deadline.kill <= now()
    }

    fn terminate(&self) {
        self.descendants.signal(Signal::TERM);
        // A stopped process can't handle SIGTERM until it is resumed.
        self.descendants.signal(Signal::CONT);
    }

    /// Kills all remaining processes and waits for them to exit.
    fn kill(&self) {
        let mut killer = Killer::begin(&self.descendants, self.parent_group);
        self.restore_terminal();
        while let Some(pause) = killer.round() {
            thread::sleep(pause);
        }
    }
}
