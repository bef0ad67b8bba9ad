//! The process that supervises a command: `atomix supervise`, a hidden command.
//!
//! It starts the command, adopts the processes that outlive the command, and exits with the code of the
//! command when all have ended. If its parent ends, it kills all of them. If its parent is stopped, it ends
//! them before the deadline.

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

/// Maximum number of ended children between two looks at the link and the deadline. A command may leave orphans faster
/// than this process waits.
const MAX_REAPED: usize = 64;
/// Maximum time between two checks of the deadline. Timers stop while the machine is suspended, but the clock
/// of the deadline does not.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the runtime to notice a signal that has arrived.
const NOTICE: Duration = Duration::from_millis(1);

/// A command with the processes that outlive it.
struct Supervisor {
    link: Link,
    children: unix::Signal,
    descendants: Descendants,
    command: Pid,
    /// The process group of the parent. `None` if it began in another namespace.
    parent_group: Option<Pid>,
    deadline: Deadline,
    /// `None` if the system has refused a timer.
    alarm: Option<Alarm>,
    /// Exit code of the command, when it has ended.
    code: Option<u8>,
}

/// Why the supervision has ended.
enum End {
    /// All processes have ended or were released.
    Done,
    Expired,
    ParentEnded,
}

/// Runs a command. Returns its exit code.
pub(crate) async fn run(command: &[OsString]) -> Result<u8> {
    let misused = || failure!(Usage, "`supervise` is an internal command: use a command such as `lock run`");
    if group_of(getpid()) != Some(getpid()) {
        return Err(misused());
    }
    let (mut link, stdin) = Link::adopt().map_err(|_| misused())?;
    // Name of the process in `ps`. With the name "atomix", `killall -9 atomix` would kill both processes, and
    // the command would continue.
    let _ = fs::write("/proc/self/comm", "supervise");
    // Signals to the process group are for the command. By default they would end or stop this process.
    let mut endings = Signals::to(&[Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT])?;
    // The kernel does not repeat an alarm whose signal is ignored.
    let stopping = [Signal::TSTP, Signal::TTIN, Signal::TTOU, Signal::CONT];
    let _caught = (Signals::to(&[Signal::USR1, Signal::USR2])?, Signals::to(&stopping)?);
    let _ = set_parent_process_death_signal(Some(Signal::CONT));
    // Both come before the start of the command, to notice its end and to adopt all orphans.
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
                // No child is left.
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
            // A later deadline may have arrived while this process was stopped.
            if self.deadline.next().is_zero() && !self.link.has_news() && self.is_expired() {
                self.link.send(Report::Expired);
                return Ok(End::Expired);
            }
        }
    }

    /// Waits for children that have ended or were stopped. Returns whether there may be more.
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

    /// Handles that the command has ended, or was stopped.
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

    /// Returns whether the deadline has passed. Sends SIGTERM when that is due.
    fn is_expired(&mut self) -> bool {
        let is_before_kill = self.deadline.kill > now();
        if is_before_kill && self.deadline.term.is_some_and(|term| term <= now()) {
            // SIGTERM is sent once for each deadline.
            self.deadline.term = None;
            self.terminate();
        }
        self.deadline.kill <= now()
    }

    fn terminate(&self) {
        self.descendants.signal(Signal::TERM);
        // A stopped process handles SIGTERM only when it continues.
        self.descendants.signal(Signal::CONT);
    }

    /// Kills all remaining processes, and waits for their end.
    fn kill(&self) {
        let mut killer = Killer::begin(&self.descendants, self.parent_group);
        self.restore_terminal();
        while let Some(pause) = killer.round() {
            thread::sleep(pause);
        }
    }
}
