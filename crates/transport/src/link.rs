//! One connection of `Links`, and the tasks that read from it and finish its writes.

use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::inbox::{Inbox, Report};
use crate::{FrameReceiver, FrameSender, TransportError};

/// Most frames in one event of a link that is not preferred.
const EVENT_FRAMES: usize = 256;
/// Most frames for which a link keeps room after a write.
const SPARE_FRAMES: usize = 128;
/// Longest write under a limit of waiting bytes.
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
    /// Length of the write that a task is finishing.
    pub(crate) writing: usize,
    /// Share of this link in `Links::waiting`.
    pub(crate) waiting: usize,
    /// Invariant: true if `Links::unflushed` contains this link.
    pub(crate) unflushed: bool,
    /// Connects, then receives. Ends with the link.
    pub(crate) task: Task,
}

pub(crate) enum Outgoing {
    Dialing,
    Idle(Box<dyn FrameSender>),
    /// A task finishes a write that the connection could not take at once, and then returns the sender.
    Sending(oneshot::Receiver<Sent>, Task),
}

pub(crate) type Sent = Result<(Box<dyn FrameSender>, Vec<Bytes>), TransportError>;

/// A task that is aborted when this value is dropped.
pub(crate) struct Task(JoinHandle<()>);

impl Task {
    pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) -> Self {
        Task(tokio::spawn(future))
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
        }
    }

    /// Writes the queued frames, or leaves the write to a task. With `timed`, that task reports a stall.
    pub(crate) fn write(&mut self, sender: Box<dyn FrameSender>, timed: bool) -> Result<(), TransportError> {
        let bytes = mem::take(&mut self.queued);
        let mut sending = Box::pin(send(sender, mem::take(&mut self.queue)));
        if let Poll::Ready(sent) = sending.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            let (sender, spare) = sent?;
            self.outgoing = Outgoing::Idle(sender);
            if spare.capacity() <= SPARE_FRAMES {
                self.queue = spare;
            }
            return Ok(());
        }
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
        self.writing = bytes;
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
    let mut sender = match mem::replace(&mut link.outgoing, Outgoing::Dialing) {
        Outgoing::Dialing => return,
        Outgoing::Idle(sender) => sender,
        Outgoing::Sending(result, _task) => match result.await {
            Ok(Ok((sender, _))) => sender,
            _ => return,
        },
    };
    if !link.queue.is_empty() && sender.send(&mut link.queue).await.is_err() {
        return;
    }
    drop(sender);
    let _ = (&mut link.task.0).await;
}
