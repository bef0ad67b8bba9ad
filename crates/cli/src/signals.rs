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
/// Signals that shut down a server.
pub(crate) const SHUTDOWN_SIGNALS: &[Signal] = &[Signal::INT, Signal::TERM];

/// Waits until the process receives SIGINT, SIGTERM or SIGHUP. Under `nohup`, SIGHUP remains ignored.
///
/// # Errors
/// Returns an error if the signal handlers can't be installed.
pub async fn interrupted() -> io::Result<()> {
    Signals::to(INTERRUPTS)?.next().await;
    Ok(())
}

/// Runs `future` unless one of the `INTERRUPTS` arrives first, in which case this function drops the future
/// and returns an error.
pub(crate) async fn unless_interrupted<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    Signals::to(INTERRUPTS)?.interrupt(future).await
}

/// Returns a field of `/proc/self/status`, or `None` if the file or the field doesn't exist.
pub(crate) fn own_status(field: &str) -> Option<String> {
    let status = std::fs::read("/proc/self/status").ok()?;
    let status = String::from_utf8_lossy(&status);
    status.lines().find_map(|line| Some(line.strip_prefix(field)?.strip_prefix(':')?.trim().into()))
}

/// Signals that this process listens for.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// Whether `next` has returned a signal.
    pub(crate) has_received: bool,
}

impl Signals {
    /// Starts listening for `signals`. From now on, their only effect is that [`Signals::next`] returns them.
    ///
    /// If the process started with SIGHUP ignored, as it does under `nohup`, SIGHUP remains ignored both here
    /// and in child processes.
    pub(crate) fn to(signals: &[Signal]) -> io::Result<Self> {
        let heard = signals.iter().filter(|signal| **signal != Signal::HUP || !ignores_hangup());
        let streams = heard.map(|heard| Ok((*heard, signal(SignalKind::from_raw(heard.as_raw()))?)));
        Ok(Signals { streams: streams.collect::<io::Result<_>>()?, has_received: false })
    }

    /// Listens for the signals that this process forwards to the command that it runs. If `exit_with_stdin`
    /// is set, the process also sends itself SIGTERM when its standard input closes.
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

    /// Like [`unless_interrupted`], but uses the signals that `self` listens for.
    pub(crate) async fn interrupt<T>(&mut self, future: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            result = future => result,
            _ = self.next() => bail!(Interrupted, "interrupted"),
        }
    }
}

/// Blocks or unblocks SIGHUP on the current thread.
///
/// SIGHUP is blocked during startup, until the process knows whether it is a server. A server treats the
/// signal as a request to reload, so it must not be terminated by one that arrives early.
pub(crate) fn hold_back_hangup(holds: bool) {
    let hangup = SigSet::from(nix::sys::signal::SIGHUP);
    // These calls can only fail if an argument is invalid.
    let _ = if holds { hangup.thread_block() } else { hangup.thread_unblock() };
}

/// Returns whether this process ignores SIGHUP.
fn ignores_hangup() -> bool {
    let Some(ignored) = own_status("SigIgn") else {
        // Without `/proc`, test whether a child survives SIGHUP. Children inherit ignored signals.
        return Command::new("/bin/sh")
            .args(["-c", "kill -HUP $$"])
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success());
    };
    let bits = u64::from_str_radix(&ignored, 16).unwrap_or_default();
    bits & (1 << (Signal::HUP.as_raw() - 1)) != 0
}

/// Returns a child's process ID, or an error if the child has already been reaped.
pub(crate) fn pid(child: &Child) -> io::Result<Pid> {
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    pid.ok_or_else(|| io::Error::other("the process has ended"))
}

/// Waits until standard input closes, and returns the error that the interrupted command should report. Never
/// completes if `watch` is false.
pub(crate) async fn parent_ended(watch: bool) -> Failure {
    if watch {
        stdin_closed().await
    } else {
        future::pending().await
    }
    failure!(Interrupted, "standard input was closed")
}

/// Waits until standard input closes. If a parent process holds the other end, this detects the parent's exit
/// even when it is killed.
///
/// The read runs on a dedicated thread, because a blocked read would delay the runtime's shutdown.
pub(crate) async fn stdin_closed() {
    let (sender, closed) = oneshot::channel();
    thread::spawn(|| sender.send(io::copy(&mut io::stdin(), &mut io::sink())));
    let _ = closed.await;
}
