//! Writes to standard error without crashing or blocking the command, even if the stream is closed, full or
//! never read.
//!
//! A dedicated thread does the writing. Other threads only add lines to its queue, and lines are dropped
//! while the queue is full.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, mem, panic, thread};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use rustix::io::Errno;

use super::terminal::escape_invisible;

/// The capacity of the queue, in bytes.
const QUEUE_BYTES: usize = 4 << 20;
/// How long [`flush`] waits at most.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: Mutex<Queue> = Mutex::new(Queue::new());
/// Wakes the writer thread when text is added to the queue.
static FILLED: Condvar = Condvar::new();
/// Notified when the writer thread has written everything in the queue.
static EMPTIED: Condvar = Condvar::new();

struct Queue {
    texts: VecDeque<Vec<u8>>,
    /// The total size of `texts`, plus the text that is currently being written.
    bytes: usize,
    /// The number of dropped lines that haven't been reported yet.
    lost: u64,
    has_thread: bool,
    /// Whether a flush timed out since the last write completed.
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

/// Queues a message as a single line, shortening it if necessary. Never blocks.
pub(crate) fn tell(words: impl fmt::Display) {
    line(format_args!("atomix: {}", crate::output::text::message(words)));
}

/// Returns the number of queued bytes that haven't been written yet.
pub(crate) fn backlog() -> usize {
    Queue::lock().bytes
}

/// Queues a line without escaping or shortening it.
pub(crate) fn line(words: impl fmt::Display) {
    queue(format!("{words}\n").as_bytes());
}

fn queue(text: &[u8]) {
    // Messages and log lines have their control characters escaped already, except for the log's own colors.
    let escaped = io::stderr().is_terminal().then(|| escape_invisible(&String::from_utf8_lossy(text)));
    let text = escaped.as_ref().map_or(text, String::as_bytes);
    let mut queue = Queue::lock();
    if !queue.has_thread {
        queue.has_thread = thread::Builder::new().name("atomix-stderr".into()).spawn(write_queued).is_ok();
    }
    if queue.has_thread {
        queue.push(text);
        FILLED.notify_one();
    } else if is_writable() {
        // We couldn't start the writer thread, probably because of a process limit. Write directly, since
        // this message may be the one that reports the problem.
        write(text);
    }
}

/// Waits up to a second for the queued lines to be written. Returns immediately if an earlier flush timed out
/// and no write has completed since.
pub(crate) fn flush() {
    let is_writing = |queue: &mut Queue| queue.bytes > 0 && !queue.is_stalled;
    let (mut queue, _) = EMPTIED
        .wait_timeout_while(Queue::lock(), FLUSH_TIMEOUT, is_writing)
        .unwrap_or_else(PoisonError::into_inner);
    queue.is_stalled = queue.bytes > 0;
}

/// Returns whether a short write to standard error would complete without blocking.
pub(crate) fn is_writable() -> bool {
    await_writable(PollTimeout::ZERO)
}

fn await_writable(limit: PollTimeout) -> bool {
    poll(&mut [PollFd::new(io::stderr().as_fd(), PollFlags::POLLOUT)], limit).is_ok_and(|ready| ready > 0)
}

/// Installs a panic hook that queues the panic message if printing it would block. This matters because a
/// server keeps running after a resource panics.
pub(crate) fn guard_panics() {
    let earlier = panic::take_hook();
    panic::set_hook(Box::new(move |panic| if is_writable() { earlier(panic) } else { tell(panic) }));
}

fn write_queued() {
    // Block the signals that a write can raise. SIGXFSZ would kill the process if the file reached its size
    // limit, and SIGTTOU would suspend it if it wrote to a terminal from the background.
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

/// Writes directly to the file descriptor. This avoids the standard library's lock on standard error, which a
/// blocked write would hold while other threads wait for it.
fn write(mut text: &[u8]) {
    while !text.is_empty() {
        match rustix::io::write(io::stderr(), text) {
            Ok(written @ 1..) => text = &text[written..],
            Err(Errno::INTR) => {}
            // Another process that shares the open file made it non-blocking.
            Err(Errno::AGAIN) => _ = await_writable(PollTimeout::NONE),
            // There is no other place to report the failure.
            _ => return,
        }
    }
}

/// A writer for `tracing` that queues each write as one log line.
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
    fn each_overflow_of_the_queue_reports_only_its_own_lost_lines() {
        let mut queue = Queue::new();
        for (row, lost) in [("first overflow", 3), ("second overflow", 2)] {
            (queue.texts, queue.bytes) = (VecDeque::new(), 0);
            queue.push(&vec![b'x'; QUEUE_BYTES]);
            (0..lost).for_each(|_| queue.push(b"lost\n"));
            assert_eq!(queue.texts.len(), 1, "{row}");
            (queue.texts, queue.bytes) = (VecDeque::new(), 0);
            queue.push(b"kept\n");
            queue.push(b"next\n");
            let first = String::from_utf8_lossy(&queue.texts[0]);
            assert!(first.starts_with(&format!("atomix: {lost} lines are missing")), "{row}: {first}");
            assert!(first.ends_with("\nkept\n"), "{row}: {first}");
            assert_eq!(queue.texts[1], b"next\n", "{row}");
        }
    }
}
