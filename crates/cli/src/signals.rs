//! Helpers for handling signals and for detecting that the parent process has exited.

use std::process::{Command, Stdio};
use std::task::Poll;
use std::{future, io, thread};

use nix::sys::signal::SigSet;
use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::process::Child;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::sync::oneshot;

use crate::exit::{Failure, Result, bail, failure};

/// Signals that interrupt a command.
pub(crate) const INTERRUPTS: &[Signal] = &[Signal::INT, Signal::TERM, Signal::HUP];
/// Signals that end a server.
pub(crate) const SHUTDOWN_SIGNALS: &[Signal] = &[Signal::INT, Signal::TERM];

/// Waits until the process receives SIGINT, SIGTERM or SIGHUP. Under `nohup`, SIGHUP remains ignored.
///
/// # Errors
/// Returns an error if the signal handlers can't be installed.
pub async fn interrupted() -> io::Result<()> {
    Signals::to(INTERRUPTS)?.next().await;
    Ok(())
}

/// Runs a future until a signal arrives. The signal drops the future, and becomes a failure.
pub(crate) async fn unless_interrupted<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    Signals::to(INTERRUPTS)?.interrupt(future).await
}

/// Returns a field of `/proc/self/status`. `None` on a system without it.
pub(crate) fn own_status(field: &str) -> Option<String> {
    let status = std::fs::read("/proc/self/status").ok()?;
    let status = String::from_utf8_lossy(&status);
    status.lines().find_map(|line| Some(line.strip_prefix(field)?.strip_prefix(':')?.trim().into()))
}

/// Signals that this process listens for.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// Whether a signal has arrived.
    pub(crate) has_received: bool,
}

impl Signals {
    /// From now on these signals have no effect except in [`Signals::next`]. If SIGHUP was ignored at the
    /// start of this process, as under `nohup`, it stays ignored, also in its child processes.
    pub(crate) fn to(signals: &[Signal]) -> io::Result<Self> {
        let heard = signals.iter().filter(|signal| **signal != Signal::HUP || !ignores_hangup());
        let streams = heard.map(|heard| Ok((*heard, signal(SignalKind::from_raw(heard.as_raw()))?)));
        Ok(Signals { streams: streams.collect::<io::Result<_>>()?, has_received: false })
    }

    /// Listens for the signals that this process passes on to its command. With `exit_with_stdin`, the end of
    /// the parent counts as SIGTERM.
    pub(crate) fn to_pass_on(exit_with_stdin: bool) -> io::Result<Self> {
        let signals = Signals::to(&[Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT])?;
        tokio::spawn(async move {
            parent_ended(exit_with_stdin).await;
            kill_process(getpid(), Signal::TERM)
        });
        Ok(signals)
    }

    /// Waits for the next signal. Cancel-safe.
    pub(crate) fn next(&mut self) -> impl Future<Output = Signal> {
        future::poll_fn(|context| {
            let ready = self.streams.iter_mut().position(|(_, stream)| stream.poll_recv(context).is_ready());
            self.has_received |= ready.is_some();
            ready.map_or(Poll::Pending, |ready| Poll::Ready(self.streams[ready].0))
        })
    }

    /// As [`unless_interrupted`], with these signals.
    pub(crate) async fn interrupt<T>(&mut self, future: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            result = future => result,
            _ = self.next() => bail!(Interrupted, "interrupted"),
        }
    }
}

/// Lets SIGHUP wait, or passes it on again. It waits until a process knows whether it is a server.
pub(crate) fn hold_back_hangup(holds: bool) {
    let hangup = SigSet::from(nix::sys::signal::SIGHUP);
    // Only a wrong argument lets these calls fail.
    let _ = if holds { hangup.thread_block() } else { hangup.thread_unblock() };
}

/// Returns whether this process ignores SIGHUP.
fn ignores_hangup() -> bool {
    let Some(ignored) = own_status("SigIgn") else {
        // Without `/proc`, a child shows it: an ignored signal is inherited.
        return Command::new("/bin/sh")
            .args(["-c", "kill -HUP $$"])
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success());
    };
    let bits = u64::from_str_radix(&ignored, 16).unwrap_or_default();
    bits & (1 << (Signal::HUP.as_raw() - 1)) != 0
}

/// Returns the id of a child process.
pub(crate) fn pid(child: &Child) -> io::Result<Pid> {
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    pid.ok_or_else(|| io::Error::other("the process has ended"))
}

/// Resolves when standard input closes, if `watch` is set. Otherwise never resolves. Returns the failure of a
/// command that this interrupts.
pub(crate) async fn parent_ended(watch: bool) -> Failure {
    if watch {
        stdin_closed().await
    } else {
        future::pending().await
    }
    failure!(Interrupted, "standard input was closed")
}

/// Resolves when standard input closes. So a child notices the end of its parent in all cases.
///
/// Another thread reads, since a blocked read would delay the end of the runtime.
pub(crate) async fn stdin_closed() {
    let (sender, closed) = oneshot::channel();
    thread::spawn(|| sender.send(io::copy(&mut io::stdin(), &mut io::sink())));
    let _ = closed.await;
}
