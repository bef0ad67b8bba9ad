//! A single connection in `Links`, and the tasks that read from it and finish its blocked writes.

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

/// The maximum number of frames in one event, unless the link is preferred.
const EVENT_FRAMES: usize = 256;
/// After a write, the link reuses the emptied frame vector only if its capacity is at most this large.
const SPARE_FRAMES: usize = 128;
/// How long a blocked write may take before it is reported as stalled. Applies only after a call to
/// `Links::limit_waiting`.
const STALL: Duration = Duration::from_secs(60);

pub(crate) struct Link {
    pub(crate) peer: Option<String>,
    /// A copy of the inbox's `preferred` flag, which can be read without locking the inbox.
    pub(crate) preferred: bool,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) outgoing: Outgoing,
    /// The frames that are waiting for the next write.
    pub(crate) queue: Vec<Bytes>,
    /// The total size in bytes of the frames in `queue`.
    pub(crate) queued: usize,
    /// The size in bytes of the write in progress, or zero if there is none.
    pub(crate) writing: usize,
    /// The number of bytes that `Links::waiting` currently counts for this link.
    pub(crate) waiting: usize,
    /// Set when the link is added to `Links::unflushed`, so that `Links::send` doesn't add it again. Flushing
    /// the link clears the flag.
    pub(crate) unflushed: bool,
    /// The task that connects while the link is dialing, and afterward the task that receives frames.
    /// Dropping the link aborts the task.
    pub(crate) task: Task,
    pub(crate) reader: Reader,
}

/// The state of a link's sending half.
pub(crate) enum Outgoing {
    /// The link is still connecting. If the transport reported a delay with `report_busy`, the channel holds
    /// the time when the latest delay ends.
    Dialing(watch::Receiver<Option<Instant>>),
    /// A placeholder that is used while the sender is moved between states.
    Taken,
    Idle(Box<dyn FrameSender>),
    /// A write blocked, and a task is finishing it. The task returns the sender through the channel.
    Sending(oneshot::Receiver<Sent>, Task),
    /// A write was handed to another thread, which returns the outcome through the channel.
    Delegated(oneshot::Receiver<Attempt>),
}

/// A write that hasn't started yet.
pub(crate) struct Write {
    sender: Box<dyn FrameSender>,
    frames: Vec<Bytes>,
}

/// The outcome of polling a write once.
pub(crate) enum Attempt {
    Ended(Sent),
    Blocked(Pin<Box<dyn Future<Output = Sent> + Send>>),
}

impl Write {
    /// Writes as much as the connection accepts without waiting.
    pub(crate) fn attempt(self) -> Attempt {
        // Opt out of tokio's cooperative budget. Otherwise, every write after the first 128 in a flush would
        // appear to block and would need a task.
        let mut sending = Box::pin(unconstrained(send(self.sender, self.frames)));
        match sending.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(sent) => Attempt::Ended(sent),
            Poll::Pending => Attempt::Blocked(sending),
        }
    }
}

/// The result of a finished write. On success, the sender and the emptied frame vector are returned for
/// reuse.
pub(crate) type Sent = Result<(Box<dyn FrameSender>, Vec<Bytes>), TransportError>;

/// A task that is aborted when this value is dropped.
pub(crate) struct Task(JoinHandle<()>);

impl Task {
    pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) -> Self {
        Task(tokio::spawn(future))
    }

    /// Spawns the task on `runtime`, or on the current runtime if that is `None`.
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

    /// Moves all queued frames into a new write.
    pub(crate) fn begin(&mut self, sender: Box<dyn FrameSender>) -> Write {
        self.writing = mem::take(&mut self.queued);
        Write { sender, frames: mem::take(&mut self.queue) }
    }

    /// Handles the outcome of a delegated write, if there is one and the other thread already attempted it.
    pub(crate) fn collect_delegated(&mut self, timed: bool) -> Result<(), TransportError> {
        let Outgoing::Delegated(attempt) = &mut self.outgoing else { return Ok(()) };
        match attempt.try_recv() {
            Ok(attempt) => self.follow_up(attempt, timed),
            Err(TryRecvError::Empty) => Ok(()),
            Err(TryRecvError::Closed) => Err(TransportError::Lost("a write was dropped".into())),
        }
    }

    /// Takes the sender back if the write finished, and otherwise spawns a task to finish it.
    ///
    /// If `timed` is set, the task reports a write that takes longer than `STALL`.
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
                // Let the event loop decide whether to close the link, because the link may have become
                // preferred in the meantime.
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

/// Posts received frames to the inbox until the connection closes or fails.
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

/// Closes a link gracefully: sends the remaining frames, and waits for the reading task to see the other end
/// close too.
///
/// Closing a socket that still has unread data makes the operating system reset the connection, which could
/// discard the last frames that we sent.
///
/// Returns `false` if the frames couldn't be sent.
pub(crate) async fn finish(mut link: Link) -> bool {
    let outgoing = mem::replace(&mut link.outgoing, Outgoing::Taken);
    let Some(mut sender) = free_sender(outgoing).await else { return false };
    if !link.queue.is_empty() && sender.send(&mut link.queue).await.is_err() {
        return false;
    }
    drop(sender);
    let _ = (&mut link.task.0).await;
    true
}

/// Waits for any write in progress and returns the sender. Returns `None` if the connection was lost or never
/// established.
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
