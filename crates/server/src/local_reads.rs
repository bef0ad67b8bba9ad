//! Lets code in the server's process read its state machine directly, without a leader or a quorum.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll};

use atomix_engine::Engine;
use atomix_protocol::{EntryNumber, Index};
use atomix_session::StateMachine;
use atomix_transport::Gated;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of reads that one event loop iteration takes from the channel.
const PER_ITERATION: usize = 256;
/// The server only looks for reads that their callers abandoned once at least this many reads are waiting.
const SWEEP_AT_LEAST: usize = 64;

/// A handle for reading the state machine of a [`Server`](crate::Server) in the same process.
///
/// Each read runs between two log entries, and doesn't need a leader or a quorum.
#[derive(Clone, Debug)]
pub struct MachineReader(mpsc::Sender<Request>);

impl MachineReader {
    /// Waits until the server has applied the log entry with the number `from`, and then calls `read` with
    /// the number of the last applied entry and the state machine.
    ///
    /// Returns the result of `read`. Returns `None` if the server has stopped, if the leader hasn't given the
    /// server a copy of the state, or if `read` panicked.
    ///
    /// `read` runs on the thread that drives consensus, so it must be quick. It should do no more than clone
    /// a shared pointer.
    pub async fn read<T: Send + 'static>(
        &self,
        from: Index,
        read: impl FnOnce(Index, &dyn StateMachine) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.0.send((EntryNumber::from_application(from), Box::new(Pending { read, answer }))).await.ok()?;
        answered.await.ok()
    }

    /// Returns whether the server has stopped.
    #[doc(hidden)]
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.0.is_closed()
    }
}

pub(crate) type Request = (EntryNumber, Box<dyn Read>);

pub(crate) trait Read: Send {
    fn is_abandoned(&self) -> bool;
    fn run(self: Box<Self>, number: EntryNumber, machine: &dyn StateMachine);
}

struct Pending<F, T> {
    read: F,
    answer: oneshot::Sender<T>,
}

impl<T: Send, F: FnOnce(Index, &dyn StateMachine) -> T + Send> Read for Pending<F, T> {
    fn is_abandoned(&self) -> bool {
        self.answer.is_closed()
    }

    fn run(self: Box<Self>, number: EntryNumber, machine: &dyn StateMachine) {
        let Pending { read, answer } = *self;
        // A read can't change the state, so the server can safely continue if it panics.
        if let Ok(result) = catch_unwind(AssertUnwindSafe(|| read(number.to_application(), machine))) {
            _ = answer.send(result);
        }
    }
}

/// The local reads that the event loop has yet to run.
pub(crate) struct LocalReads {
    requests: Gated<mpsc::Receiver<Request>>,
    /// The waiting reads, ordered by the number of the entry that they need and then by arrival.
    waiting: BTreeMap<(EntryNumber, u64), Box<dyn Read>>,
    arrived: u64,
    /// Abandoned reads are removed when `waiting` reaches this size. The threshold is at least twice the size
    /// after the previous sweep, which keeps the amortized cost constant.
    sweep_at: usize,
}

impl LocalReads {
    pub(crate) fn new() -> (Self, MachineReader) {
        let (sender, requests) = mpsc::channel(PER_ITERATION);
        let requests = Gated::new(requests);
        let reads = LocalReads { requests, waiting: BTreeMap::new(), arrived: 0, sweep_at: SWEEP_AT_LEAST };
        (reads, MachineReader(sender))
    }

    /// Accepts the next read, if one has arrived.
    pub(crate) fn poll_request(&mut self, context: &Context<'_>) -> Poll<()> {
        let Poll::Ready(Some(request)) = self.requests.poll(context, mpsc::Receiver::poll_recv) else {
            return Poll::Pending;
        };
        self.add(request);
        Poll::Ready(())
    }

    fn add(&mut self, (from, read): Request) {
        if self.waiting.len() >= self.sweep_at {
            self.waiting.retain(|_, read| !read.is_abandoned());
            self.sweep_at = SWEEP_AT_LEAST.max(2 * self.waiting.len());
        }
        self.arrived += 1;
        self.waiting.insert((from, self.arrived), read);
    }

    /// Runs every waiting read whose entry has been applied. If the server has no copy of the state,
    /// drops all waiting reads instead.
    pub(crate) fn serve(&mut self, engine: &Engine) {
        for _ in 0..PER_ITERATION {
            let Some(Ok(request)) = self.requests.if_woken().map(mpsc::Receiver::try_recv) else { break };
            self.add(request);
        }
        if self.waiting.is_empty() || engine.is_lent() {
            return;
        }
        if engine.lacks_copy() {
            return self.waiting.clear();
        }
        let applied = engine.table().applied_number();
        for (_, read) in self.waiting.extract_if(..=(applied, u64::MAX), |_, _| true) {
            read.run(applied, engine.machine());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_reads_do_not_pile_up() {
        let (mut reads, _) = LocalReads::new();
        let mut add = || {
            let (answer, answered) = oneshot::channel();
            reads.add((EntryNumber(9), Box::new(Pending { read: |_, _: &dyn StateMachine| (), answer })));
            answered
        };
        let _awaited = add();
        (0..1_000).for_each(|_| drop(add()));
        assert!(reads.waiting.len() <= SWEEP_AT_LEAST);
        assert_eq!(reads.waiting.values().filter(|read| !read.is_abandoned()).count(), 1);
    }
}
