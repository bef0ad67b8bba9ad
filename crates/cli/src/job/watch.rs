//! Watches a command and its grant.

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

/// Minimum time between two checks of the grant.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum time between two such checks. Timers stop while the machine is suspended, but the clock of
/// sessions does not.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Processes that outlive the command are named after this time. Most of them end at once.
const LIST_REMAINING_AFTER: Duration = Duration::from_millis(500);
/// Maximum time until a signal stops this process. The kernel ignores that signal if no shell could continue
/// the process.
const STOP: Duration = Duration::from_millis(100);

/// A running command, and the signals that it got.
struct Watch<'a> {
    job: &'a Job<'a>,
    supervised: SupervisedCommand,
    /// The command got a signal that ends it.
    is_interrupted: bool,
    /// The command itself has ended, but other processes that it started run.
    is_left: bool,
    /// When to name the remaining processes.
    list_remaining_at: Option<Instant>,
    /// All processes are stopped. They continue with this process, if the grant is still held.
    is_suspended: bool,
}

/// Runs a command until it ends, or until it has to end because the grant is about to expire.
///
/// `valid_for` and `lost` are those of a [`Grant`](super::Grant). `interrupt` must be cancel-safe.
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
    // No other client can have the grant before. If it is revoked, the servers wait until this process has
    // released it.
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
            // The supervisor has to get a later deadline before the present one.
            () = sleep(((left - job.grace) / 2).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL)) => {}
        }
    };
    watch.supervised.end(Deadline::new(sure_until.min(now() + job.grace), job.grace).kill).await?;
    Ok(ended)
}

impl Watch<'_> {
    /// Does what had to wait until the grant was checked.
    fn run_deferred(&mut self) {
        if std::mem::take(&mut self.is_suspended) {
            self.supervised.descendants.signal(Signal::CONT);
        }
        if self.list_remaining_at.take_if(|at| Instant::now() >= *at).is_some() {
            let names =
                self.supervised.descendants.names().unwrap_or_else(|| "/proc does not list them".into());
            if !names.is_empty() {
                let held = &self.job.at.path;
                let signal = if self.job.finishes_at_sigterm { "A second SIGTERM" } else { "SIGTERM" };
                stderr::tell(format_args!(
                    "the command has exited, but it started processes that are still running: {names}; \
                     {held} stays held until they exit. {signal} to this process stops them. To leave such \
                     processes running without waiting for them, use --command-only"
                ));
            }
        }
    }

    /// Passes on a signal that ends the command.
    fn interrupt(&mut self, signal: Signal) {
        self.is_interrupted = true;
        if self.is_left {
            self.supervised.link.send(Order::Terminate);
            self.list_remaining_at = Some(Instant::now() + LIST_REMAINING_AFTER);
        } else {
            self.supervised.signal_group(signal);
        }
    }

    /// Handles that the command itself has ended.
    fn left(&mut self) {
        self.is_left = true;
        self.list_remaining_at = Some(Instant::now() + LIST_REMAINING_AFTER);
        if self.is_interrupted {
            // The processes of the group got the signal, and may be cleaning up. Another signal ends those
            // that continue.
            self.supervised.link.send(Order::TerminateLeavers);
        } else if self.job.args.command_only {
            self.supervised.link.send(Order::Release);
        }
    }

    /// Handles that a signal has stopped the command.
    async fn stopped(&mut self, signal: i32) {
        let Some(foreground) = terminal::foreground() else { return };
        let group = self.supervised.pid;
        match Signal::from_named_raw(signal) {
            // The command wants the terminal.
            Some(Signal::TTIN | Signal::TTOU) => {
                if foreground == group || terminal::hand_over(group) {
                    self.supervised.signal_group(Signal::CONT);
                } else if !self.suspend().await {
                    // The kernel does the same to processes that no shell can continue.
                    let reason = "the command tried to read from a terminal that belongs to other processes";
                    stderr::tell(format_args!("{reason}, so it is being sent SIGHUP"));
                    self.supervised.signal_group(Signal::HUP);
                }
            }
            // Ctrl-Z, or `suspend` in a shell.
            Some(Signal::TSTP | Signal::STOP) if foreground == group => _ = self.suspend().await,
            // Another process stopped the command, and has to continue it.
            _ => {}
        }
    }

    /// Stops the command with all processes that it started, and then the process group of this process. So
    /// the shell gets its terminal back. Returns when the shell continues this process. Returns false if no
    /// shell could.
    async fn suspend(&mut self) -> bool {
        self.supervised.descendants.stop();
        self.is_suspended = true;
        let Ok(mut continued) = Signals::to(&[Signal::CONT]) else { return false };
        // SIGSTOP would also stop a process that no shell can continue, and SIGTSTP has a handler.
        let _ = kill_current_process_group(Signal::TTIN);
        timeout(STOP, continued.next()).await.is_ok()
    }
}
