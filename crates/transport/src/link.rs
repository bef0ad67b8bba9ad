//! One connection of `Links`, and the tasks that read from it and finish its writes.

use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout};

use crate::inbox::{Inbox, Report};
use crate::reader::Reader;
use crate::{FrameReceiver, FrameSender, TransportError};

/// Maximum number of frames in one event of a link that is not preferred.
const EVENT_FRAMES: usize = 256;
/// Maximum number of frames for which a link keeps capacity after a write.
const SPARE_FRAMES: usize = 128;
/// Maximum size of a write under a limit of waiting bytes.
const STALL: Duration = Duration::from_secs(60);

pub(crate) struct Link {
    pub(crate) peer: Option<String>,
    /// Copy of the inbox's flag, to save its lock.
    pub(crate) preferred: bool,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) outgoing: Outgoing,
    pub(crate) queue: Vec<Bytes>,
    /// Invariant: total length of the frames in `queue`.
    pub(crate) queued: usize,
    /// Length of the write that has begun and not ended.
    pub(crate) writing: usize,
    /// Share of this link in `Links::waiting`.
    pub(crate) waiting: usize,
    /// Invariant: true if `Links::unflushed` contains this link.
    pub(crate) unflushed: bool,
    /// Connects, then receives. Ends with the link.
    pub(crate) task: Task,
    pub(crate) reader: Reader,
}

pub(crate) enum Outgoing {
    /// Holds the end of the latest wait that the transport has reported.
    Dialing(watch::Receiver<Option<Instant>>),
    /// Stands in while the sender is being moved.
    Taken,
    Idle(Box<dyn FrameSender>),
    /// A task finishes a write that the connection could not take at once, and then returns the sender.
    Sending(oneshot::Receiver<Sent>, Task),
    /// Another thread begins a write.
    Delegated(oneshot::Receiver<Attempt>),
}

/// Frames and the sender that is about to write them.
pub(crate) struct Write {
    sender: Box<dyn FrameSender>,
    frames: Vec<Bytes>,
}

/// How far a write has come without waiting.
pub(crate) enum Attempt {
    Ended(Sent),
    Blocked(Pin<Box<dyn Future<Output = Sent> + Send>>),
}

impl Write {
    /// Writes as much as the connection takes at once.
    pub(crate) fn attempt(self) -> Attempt {
        // Under tokio's budget, all but the first 128 writes of a flush would seem blocked, and need a task.
        let mut sending = Box::pin(unconstrained(send(self.sender, self.frames)));
        match sending.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(sent) => Attempt::Ended(sent),
            Poll::Pending => Attempt::Blocked(sending),
        }
    }
}

pub(crate) type Sent = Result<(Box<dyn FrameSender>, Vec<Bytes>), TransportError>;

/// A task that is aborted when this value is dropped.
pub(crate) struct Task(JoinHandle<()>);

impl Task {
    pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) -> Self {
        Task(tokio::spawn(future))
    }

    /// With `None`, the task runs on the current runtime.
    pub(crate) fn spawn_on(
        runtime: Option<&Handle>,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        match runtime {
            Some(runtime) => Task(runtime.spawn(future)),
            None => Task::spawn(future),
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Link {
    pub(crate) fn new(peer: Option<String>, inbox: Arc<Inbox>, outgoing: Outgoing, task: Task) -> Self {
        Link {
            peer,
            preferred: false,
            inbox,
            outgoing,
            queue: Vec::new(),
            queued: 0,
            writing: 0,
            waiting: 0,
            unflushed: false,
            task,
            reader: Reader::default(),
        }
    }

    /// Takes the queued frames for a write.
    pub(crate) fn begin(&mut self, sender: Box<dyn FrameSender>) -> Write {
        self.writing = mem::take(&mut self.queued);
        Write { sender, frames: mem::take(&mut self.queue) }
    }

    /// Follows up a delegated write, if its thread has attempted it.
    pub(crate) fn collect_delegated(&mut self, timed: bool) -> Result<(), TransportError> {
        let Outgoing::Delegated(attempt) = &mut self.outgoing else { return Ok(()) };
        match attempt.try_recv() {
            Ok(attempt) => self.follow_up(attempt, timed),
            Err(TryRecvError::Empty) => Ok(()),
            Err(TryRecvError::Closed) => Err(TransportError::Lost("a write was dropped".into())),
        }
    }

    /// Takes the sender back, or leaves the rest of the write to a task. With `timed`, that task reports a
    /// stall.
    pub(crate) fn follow_up(&mut self, attempt: Attempt, timed: bool) -> Result<(), TransportError> {
        let mut sending = match attempt {
            Attempt::Blocked(sending) => sending,
            Attempt::Ended(sent) => {
                let (sender, spare) = sent?;
                self.outgoing = Outgoing::Idle(sender);
                self.writing = 0;
                if self.queue.is_empty() && spare.capacity() <= SPARE_FRAMES {
                    self.queue = spare;
                }
                return Ok(());
            }
        };
        let (done, result) = oneshot::channel();
        let inbox = self.inbox.clone();
        let task = Task::spawn(async move {
            let sent = if !timed {
                sending.await
            } else if let Ok(sent) = timeout(STALL, &mut sending).await {
                sent
            } else {
                // The event loop decides, because it may have preferred the link meanwhile.
                inbox.post(Report::Stalled).await;
                sending.await
            };
            let _ = done.send(sent);
            inbox.post(Report::Sent).await;
        });
        self.outgoing = Outgoing::Sending(result, task);
        Ok(())
    }
}

pub(crate) async fn read(mut receiver: Box<dyn FrameReceiver>, inbox: Arc<Inbox>) {
    let error = loop {
        let mut frames = Vec::new();
        match receiver.receive(&mut frames).await {
            Ok(true) if frames.len() <= EVENT_FRAMES || inbox.is_preferred() => {
                inbox.post(Report::Frames(frames)).await;
            }
            Ok(true) => {
                let mut rest = frames.into_iter();
                while rest.len() > 0 {
                    inbox.post(Report::Frames(rest.by_ref().take(EVENT_FRAMES).collect())).await;
                }
            }
            Ok(false) => break TransportError::Lost("closed by the other end".into()),
            Err(error) => break error,
        }
    };
    inbox.post(Report::Ended(error)).await;
}

async fn send(mut sender: Box<dyn FrameSender>, mut frames: Vec<Bytes>) -> Sent {
    sender.send(&mut frames).await?;
    frames.clear();
    Ok((sender, frames))
}

/// Sends the remaining frames, then keeps reading until the other end has closed too. If a socket is closed
/// while it holds unread bytes, the system resets the connection, and the last frames may be lost.
pub(crate) async fn finish(mut link: Link) {
    let outgoing = mem::replace(&mut link.outgoing, Outgoing::Taken);
    let Some(mut sender) = free_sender(outgoing).await else { return };
    if !link.queue.is_empty() && sender.send(&mut link.queue).await.is_err() {
        return;
    }
    drop(sender);
    let _ = (&mut link.task.0).await;
}

/// Waits for the end of the write that is in progress. Returns the sender, unless the connection is lost.
async fn free_sender(outgoing: Outgoing) -> Option<Box<dyn FrameSender>> {
    let sent = match outgoing {
        Outgoing::Dialing(_) | Outgoing::Taken => return None,
        Outgoing::Idle(sender) => return Some(sender),
        Outgoing::Sending(result, _task) => result.await.ok()?,
        Outgoing::Delegated(attempt) => match attempt.await.ok()? {
            Attempt::Ended(sent) => sent,
            Attempt::Blocked(sending) => sending.await,
        },
    };
    sent.ok().map(|(sender, _)| sender)
}
