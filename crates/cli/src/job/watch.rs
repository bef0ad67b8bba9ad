//! The parent's main loop, which monitors a command and its grant, extends the deadline and forwards signals.

use std::io;
use std::pin::pin;
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_current_process_group};
use tokio::time::{sleep, timeout};

use super::command::SupervisedCommand;
use super::deadline::{Deadline, now};
use super::link::{Order, Report};
use super::{Ending, Interrupt, Job, Status, terminal};
use crate::output::stderr;
use crate::signals::Signals;

/// The minimum time between checks of the grant.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// The maximum time between checks of the grant. Timers pause while the machine is suspended, but the clock
/// that sessions use keeps running.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait before listing the processes that outlived the command. Most of them exit right away.
const LIST_REMAINING_AFTER: Duration = Duration::from_millis(500);
/// How long `suspend` waits for SIGCONT before it concludes that this process was never stopped. The kernel
/// discards the stop signal if the process group is orphaned, because no shell could resume it.
const STOP: Duration = Duration::from_millis(100);

/// The state of a running command.
struct Watch<'a> {
    job: &'a Job<'a>,
    supervised: SupervisedCommand,
    /// Whether a termination signal was forwarded to the command.
    is_interrupted: bool,
    /// Whether the command itself exited while some of its descendants were still running.
    is_left: bool,
    /// When to print the list of remaining processes.
    list_remaining_at: Option<Instant>,
    /// Whether we stopped the command's processes. They are resumed only after we confirm that the grant is
    /// still held.
    is_suspended: bool,
}

/// Runs a command until it exits, or until an interrupt or the loss of the grant forces us to terminate it.
///
/// `valid_for` and `lost` correspond to the methods of [`Grant`](super::Grant). `interrupt` must be
/// cancel-safe.
pub(crate) async fn run(
    job: &Job<'_>,
    valid_for: impl Fn() -> Duration,
    lost: impl Future<Output = ()>,
    mut interrupt: impl AsyncFnMut() -> Interrupt,
) -> io::Result<Ending> {
    let asides: &[Signal] = if job.is_alone {
        &[Signal::TSTP, Signal::USR1, Signal::USR2]
    } else {
        &[Signal::USR1, Signal::USR2]
    };
    let mut asides = Signals::to(asides)?;
    // No other client can acquire the grant before this time. That holds even if the grant is revoked,
    // because the servers wait for this process to release it.
    let mut sure_until = now() + valid_for();
    let supervised = SupervisedCommand::start(job, Deadline::new(sure_until, job.grace))?;
    let mut watch = Watch {
        job,
        supervised,
        is_interrupted: false,
        is_left: false,
        list_remaining_at: None,
        is_suspended: false,
    };
    let mut status = Status::default();
    let mut lost = pin!(lost);
    let ended = loop {
        let left = valid_for();
        if !left.is_zero() {
            sure_until = now() + left;
        }
        if left <= job.grace {
            break Ending::Lost;
        }
        watch.supervised.link.send(Order::Until(Deadline::new(sure_until, job.grace)));
        watch.run_deferred();
        tokio::select! {
            biased;
            () = &mut lost => break Ending::Lost,
            report = watch.supervised.next() => match report? {
                Report::Ended(_) if watch.is_interrupted => return Ok(Ending::Interrupted),
                Report::Ended(code) => return Ok(Ending::Exited(Status { code, ..status })),
                Report::Started => status.is_started = true,
                Report::Signalled(signal) => status.group_signal = Signal::from_named_raw(signal),
                Report::Done => {}
                Report::Left => watch.left(),
                Report::Expired => break Ending::Lost,
                Report::Stopped(signal) => watch.stopped(signal).await,
            },
            interrupt = interrupt(), if status.is_started => match interrupt {
                Interrupt::PassOn(signal) => watch.interrupt(signal),
                Interrupt::End => break Ending::Interrupted,
            },
            signal = asides.next(), if status.is_started => match signal {
                Signal::TSTP => _ = watch.suspend().await,
                signal => watch.supervised.signal_group(signal),
            },
            // Wake up in time to send the supervisor a new deadline before the current one passes.
            () = sleep(((left - job.grace) / 2).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL)) => {}
        }
    };
    watch.supervised.end(Deadline::new(sure_until.min(now() + job.grace), job.grace).kill).await?;
    Ok(ended)
}

impl Watch<'_> {
    /// Resumes the command's processes if we suspended them, and prints the ones that outlived the command if
    /// it is time to do so. The caller must first check that the grant is still held.
    fn run_deferred(&mut self) {
        if std::mem::take(&mut self.is_suspended) {
            self.supervised.descendants.signal(Signal::CONT);
        }
        if self.list_remaining_at.take_if(|at| Instant::now() >= *at).is_some() {
            let names =
                self.supervised.descendants.names().unwrap_or_else(|| "/proc does not list them".into());
            if !names.is_empty() {
                let held = &self.job.at.path;
                let signal = if self.job.finishes_at_sigterm { "SIGTERM twice" } else { "SIGTERM" };
                stderr::tell(format_args!(
                    "the command exited, but some processes that it started are still running: {names}; \
                     {held} won't be released until they exit. To stop them, send {signal} to this \
                     process. To leave such processes running without waiting for them, use \
                     --command-only"
                ));
            }
        }
    }

    /// Forwards a termination signal to the command. If the command already exited, sends SIGTERM to its
    /// remaining descendants instead.
    fn interrupt(&mut self, signal: Signal) {
        self.is_interrupted = true;
        if self.is_left {
            self.supervised.link.send(Order::Terminate);
            self.list_remaining_at = Some(Instant::now() + LIST_REMAINING_AFTER);
        } else {
            self.supervised.signal_group(signal);
        }
    }

    /// Handles the command exiting while some of its descendants are still running.
    fn left(&mut self) {
        self.is_left = true;
        self.list_remaining_at = Some(Instant::now() + LIST_REMAINING_AFTER);
        if self.is_interrupted {
            // The processes in the command's process group already received the signal and may be cleaning
            // up, so only signal the ones that left the group. If the user sends another signal, all
            // remaining processes get SIGTERM.
            self.supervised.link.send(Order::TerminateLeavers);
        } else if self.job.args.command_only {
            self.supervised.link.send(Order::Release);
        }
    }

    /// Handles the command being stopped by a signal.
    async fn stopped(&mut self, signal: i32) {
        let Some(foreground) = terminal::foreground() else { return };
        let group = self.supervised.pid;
        match Signal::from_named_raw(signal) {
            // The command tried to use the terminal from the background.
            Some(Signal::TTIN | Signal::TTOU) => {
                if foreground == group || terminal::hand_over(group) {
                    self.supervised.signal_group(Signal::CONT);
                } else if !self.suspend().await {
                    // Send SIGHUP, as the kernel does to stopped processes that no shell can resume.
                    let reason = "the command tried to read from a terminal that belongs to other processes";
                    stderr::tell(format_args!("{reason}, so it is being sent SIGHUP"));
                    self.supervised.signal_group(Signal::HUP);
                }
            }
            // The user pressed Ctrl-Z, or the command is a shell that ran `suspend`.
            Some(Signal::TSTP | Signal::STOP) if foreground == group => _ = self.suspend().await,
            // Another process stopped the command and is responsible for resuming it.
            _ => {}
        }
    }

    /// Stops the command and its descendants, and then our own process group, so that the shell gets the
    /// terminal back.
    ///
    /// Returns `true` when the shell resumes this process, or `false` if there is no shell that could do so.
    async fn suspend(&mut self) -> bool {
        self.supervised.descendants.stop();
        self.is_suspended = true;
        let Ok(mut continued) = Signals::to(&[Signal::CONT]) else { return false };
        // Stop ourselves with SIGTTIN. SIGTSTP wouldn't work because we catch it, and SIGSTOP would stop us
        // even if there is no shell to resume us.
        let _ = kill_current_process_group(Signal::TTIN);
        timeout(STOP, continued.next()).await.is_ok()
    }
}
