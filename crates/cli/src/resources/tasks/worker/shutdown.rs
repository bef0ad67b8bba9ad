//! Shuts a worker down in two phases. It first lets the running commands finish, and then terminates them
//! after a second signal or the stop timeout.

use std::future::pending;
use std::time::Duration;

use rustix::process::Signal;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::job::Interrupt;
use crate::output::stderr;
use crate::signals::Signals;

/// Signals that arrive within this time count as one. `timeout` and `sudo` deliver each signal twice, once to
/// the process and once to its group.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// How much longer to wait for the cluster to acknowledge a result once the commands are being terminated.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Phase {
    Working,
    /// The worker takes no new tasks, but lets its running commands finish.
    Finishing,
    Interrupting(Interrupt),
}

/// Tracks the phase of a worker's shutdown. Each clone receives [`Interrupt`] requests independently.
#[derive(Clone, Debug)]
pub(super) struct Shutdown(watch::Receiver<Phase>);

impl Shutdown {
    /// Handles signals for `tasks run`. SIGTERM lets the command finish, while other signals are forwarded to
    /// it.
    pub(super) fn of_run(signals: Signals, limit: Option<Duration>) -> Self {
        Shutdown::follow(signals, limit, |signal| signal == Signal::TERM)
    }

    /// Handles signals for `tasks work`. The first signal always lets the running commands finish.
    pub(super) fn of_work(signals: Signals, limit: Option<Duration>) -> Self {
        Shutdown::follow(signals, limit, |_| true)
    }

    fn follow(mut signals: Signals, limit: Option<Duration>, is_graceful: fn(Signal) -> bool) -> Self {
        let (phase, receiver) = watch::channel(Phase::Working);
        tokio::spawn(async move {
            let mut signal = signals.next().await;
            let pass_on_signals = async {
                if is_graceful(signal) {
                    phase.send_replace(Phase::Finishing);
                    return second_signal(&mut signals).await;
                }
                loop {
                    phase.send_replace(Phase::Interrupting(Interrupt::PassOn(signal)));
                    signal = signals.next().await;
                }
            };
            let _ = timeout(limit.unwrap_or(Duration::MAX), pass_on_signals).await;
            phase.send_replace(Phase::Interrupting(Interrupt::End));
        });
        Shutdown(receiver)
    }

    pub(super) fn has_begun(&self) -> bool {
        !matches!(*self.0.borrow(), Phase::Working)
    }

    /// Resolves once the first signal arrives.
    pub(super) async fn begun(&self) {
        let _ = self.0.clone().wait_for(|phase| !matches!(phase, Phase::Working)).await;
    }

    /// Resolves when the worker should stop waiting to report results, which is `REPORT_TIMEOUT` after the
    /// stop timeout or a second signal.
    pub(super) async fn overdue(&self) {
        let _ = self.0.clone().wait_for(|phase| matches!(phase, Phase::Interrupting(Interrupt::End))).await;
        sleep(REPORT_TIMEOUT).await;
    }

    /// Runs a future, but cancels it and returns `None` if shutdown starts first.
    pub(super) async fn unless_begun<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.begun() => None,
            output = future => Some(output),
        }
    }

    /// Waits for the next request to terminate a command. Cancel-safe.
    pub(super) async fn interrupt(&mut self) -> Interrupt {
        while self.0.changed().await.is_ok() {
            if let Phase::Interrupting(interrupt) = *self.0.borrow_and_update() {
                return interrupt;
            }
        }
        pending().await
    }
}

async fn second_signal(signals: &mut Signals) {
    let mut echo = std::pin::pin!(sleep(DEBOUNCE));
    loop {
        tokio::select! {
            biased;
            _ = signals.next() => {}
            () = &mut echo => break,
        }
    }
    stderr::tell("stopping once the running commands finish; send a second signal to stop them now");
    signals.next().await;
}
