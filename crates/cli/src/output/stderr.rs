//! Standard error, which may be closed, full, or never read. No command ends or stands still because of that.
//!
//! One thread writes. All others only queue lines for it, and a full queue loses lines.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, mem, panic, thread};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use rustix::io::Errno;

/// Maximum bytes that wait for the reader.
const QUEUE_BYTES: usize = 4 << 20;
/// Maximum wait of [`flush`].
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: Mutex<Queue> = Mutex::new(Queue::new());
/// Signals a new text to the thread.
static FILLED: Condvar = Condvar::new();
/// Signals that all texts are written.
static EMPTIED: Condvar = Condvar::new();

struct Queue {
    texts: VecDeque<Vec<u8>>,
    /// Bytes of the texts, and of the one that is being written.
    bytes: usize,
    /// Lines that found no room since the last report of that.
    lost: u64,
    has_thread: bool,
    /// Whether a flush has waited in vain since the last write ended.
    is_stalled: bool,
}

impl Queue {
    const fn new() -> Self {
        Queue { texts: VecDeque::new(), bytes: 0, lost: 0, has_thread: false, is_stalled: false }
    }

    fn lock() -> MutexGuard<'static, Self> {
        QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&mut self, text: &[u8]) {
        if self.bytes > 0 && self.bytes + text.len() > QUEUE_BYTES {
            self.lost += 1;
            return;
        }
        let text = match mem::take(&mut self.lost) {
            0 => text.into(),
            lost => [
                format!("atomix: {lost} lines are missing here because nothing was reading standard error\n")
                    .as_bytes(),
                text,
            ]
            .concat(),
        };
        self.bytes += text.len();
        self.texts.push_back(text);
    }
}

/// Queues a message as one line of bounded length, and never waits.
pub(crate) fn tell(words: impl fmt::Display) {
    line(format_args!("atomix: {}", crate::output::text::message(words)));
}

/// Returns the bytes that wait for the reader.
pub(crate) fn backlog() -> usize {
    Queue::lock().bytes
}

/// Queues a line as it is.
pub(crate) fn line(words: impl fmt::Display) {
    queue(format!("{words}\n").as_bytes());
}

fn queue(text: &[u8]) {
    let mut queue = Queue::lock();
    if !queue.has_thread {
        queue.has_thread = thread::Builder::new().name("atomix-stderr".into()).spawn(write_queued).is_ok();
    }
    if queue.has_thread {
        queue.push(text);
        FILLED.notify_one();
    } else if is_writable() {
        // A limit of processes is reached, which the message probably reports.
        write(text);
    }
}

/// Waits at most a second until the queued lines are written. Does not wait again for a reader that stands
/// still.
pub(crate) fn flush() {
    let is_writing = |queue: &mut Queue| queue.bytes > 0 && !queue.is_stalled;
    let (mut queue, _) = EMPTIED
        .wait_timeout_while(Queue::lock(), FLUSH_TIMEOUT, is_writing)
        .unwrap_or_else(PoisonError::into_inner);
    queue.is_stalled = queue.bytes > 0;
}

/// Returns whether a short write would not wait.
pub(crate) fn is_writable() -> bool {
    await_writable(PollTimeout::ZERO)
}

fn await_writable(limit: PollTimeout) -> bool {
    poll(&mut [PollFd::new(io::stderr().as_fd(), PollFlags::POLLOUT)], limit).is_ok_and(|ready| ready > 0)
}

/// Keeps the message of a panic from blocking its thread. A server survives the panic of a resource.
pub(crate) fn guard_panics() {
    let earlier = panic::take_hook();
    panic::set_hook(Box::new(move |panic| if is_writable() { earlier(panic) } else { tell(panic) }));
}

fn write_queued() {
    // A file at its size limit would end the process, and a terminal of other processes would stop it.
    let _ = SigSet::from_iter([Signal::SIGXFSZ, Signal::SIGTTOU]).thread_block();
    let mut queue = Queue::lock();
    loop {
        let Some(text) = queue.texts.pop_front() else {
            EMPTIED.notify_all();
            queue = FILLED.wait(queue).unwrap_or_else(PoisonError::into_inner);
            continue;
        };
        drop(queue);
        write(&text);
        queue = Queue::lock();
        queue.bytes -= text.len();
        queue.is_stalled = false;
    }
}

/// Writes without the lock of the standard library, which a blocked write would keep from other threads.
fn write(mut text: &[u8]) {
    while !text.is_empty() {
        match rustix::io::write(io::stderr(), text) {
            Ok(written @ 1..) => text = &text[written..],
            Err(Errno::INTR) => {}
            // Another process that shares the file has made it non-blocking.
            Err(Errno::AGAIN) => _ = await_writable(PollTimeout::NONE),
            // There is no other place to report the failure.
            _ => return,
        }
    }
}

/// The writer of a log. Each write is one line.
#[derive(Debug)]
pub(crate) struct Writer;

impl Write for Writer {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        queue(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_loses_lines_and_reports_their_number() {
        let mut queue = Queue::new();
        queue.push(&vec![b'x'; QUEUE_BYTES]);
        queue.push(b"lost\n");
        queue.push(b"lost\n");
        assert_eq!(queue.texts.len(), 1);
        (queue.texts, queue.bytes) = (VecDeque::new(), 0);
        queue.push(b"kept\n");
        assert!(
            queue.texts[0].starts_with(b"atomix: 2 lines are missing")
                && queue.texts[0].ends_with(b"\nkept\n")
        );
    }
}
