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
        tokio::spawn(advance(phase, async move || signals.next().await, limit, is_graceful));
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

/// Moves through the phases as signals arrive. `limit` is the stop timeout, which starts at the first signal.
async fn advance(
    phase: watch::Sender<Phase>,
    mut next_signal: impl AsyncFnMut() -> Signal,
    limit: Option<Duration>,
    is_graceful: fn(Signal) -> bool,
) {
    let mut signal = next_signal().await;
    let pass_on_signals = async {
        if is_graceful(signal) {
            phase.send_replace(Phase::Finishing);
            return second_signal(&mut next_signal).await;
        }
        loop {
            phase.send_replace(Phase::Interrupting(Interrupt::PassOn(signal)));
            signal = next_signal().await;
        }
    };
    let _ = timeout(limit.unwrap_or(Duration::MAX), pass_on_signals).await;
    phase.send_replace(Phase::Interrupting(Interrupt::End));
}

async fn second_signal(next_signal: &mut impl AsyncFnMut() -> Signal) {
    let mut echo = std::pin::pin!(sleep(DEBOUNCE));
    loop {
        tokio::select! {
            biased;
            _ = next_signal() => {}
            () = &mut echo => break,
        }
    }
    stderr::tell("stopping once the running commands finish; send a second signal to stop them now");
    next_signal().await;
}

#[cfg(test)]
mod deadlines {
    use tokio::time::{Instant, sleep_until};

    use super::*;

    /// Returns when the commands are terminated and when the worker stops waiting for the cluster, or `None`
    /// if it lets the commands run. All times are in milliseconds.
    async fn stop_times(
        is_graceful: fn(Signal) -> bool,
        limit: Option<u64>,
        signals: &[u64],
    ) -> Option<[u128; 2]> {
        let start = Instant::now();
        let mut due = Vec::from_iter(signals.iter().rev().map(|at| start + Duration::from_millis(*at)));
        let next_signal = async || {
            let Some(&at) = due.last() else { return pending().await };
            sleep_until(at).await;
            due.pop();
            Signal::INT
        };
        let (phase, receiver) = watch::channel(Phase::Working);
        let mut shutdown = Shutdown(receiver);
        let observe = async {
            while !matches!(shutdown.interrupt().await, Interrupt::End) {}
            let terminated = start.elapsed().as_millis();
            shutdown.overdue().await;
            [terminated, start.elapsed().as_millis()]
        };
        let advance = advance(phase, next_signal, limit.map(Duration::from_millis), is_graceful);
        timeout(Duration::from_secs(3_600), async { tokio::join!(advance, observe).1 }).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn the_stop_timeout_runs_from_the_first_signal() {
        let graceful: fn(Signal) -> bool = |_| true;
        let forwarded: fn(Signal) -> bool = |_| false;
        for (row, kind, limit, signals, terminated) in [
            ("no signal", graceful, Some(5_000), &[][..], None),
            ("no stop timeout", graceful, None, &[100], None),
            ("one signal", graceful, Some(5_000), &[100], Some(5_100)),
            ("a signal is delivered twice", graceful, Some(5_000), &[100, 149], Some(5_100)),
            ("a second signal", graceful, Some(5_000), &[100, 151], Some(151)),
            ("a second signal without a stop timeout", graceful, None, &[100, 9_000], Some(9_000)),
            ("a duplicate doesn't extend the 50 ms", graceful, None, &[100, 140, 180], Some(180)),
            ("forwarded signals", forwarded, Some(5_000), &[100, 3_000, 4_000], Some(5_100)),
            ("forwarded signals without a stop timeout", forwarded, None, &[100, 3_000], None),
        ] {
            let expected = terminated.map(|at| [at, at + 1_000]);
            assert_eq!(stop_times(kind, limit, signals).await, expected, "{row}");
        }
    }
}
