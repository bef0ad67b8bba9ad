//! Buffers a feed's recent events, already formatted as server-sent events.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use super::{Content, Event};
use crate::Limits;
use crate::problem::{Code, Problem, Result};

/// How long a ring keeps an event for readers that are slow or are reconnecting.
const RETENTION: Duration = Duration::from_secs(60);
/// The estimated memory that an event uses in addition to its text, in bytes.
const OVERHEAD: usize = 48;
/// A single ring buffer may use at most `1 / LARGEST_PART` of the memory budget for events.
const LARGEST_PART: usize = 4;

/// The limits on readers and memory that all event streams of a gateway share.
#[derive(Debug)]
pub(crate) struct Budget {
    readers: Arc<Semaphore>,
    max_readers: usize,
    max_bytes: usize,
    bytes: AtomicUsize,
    rings: AtomicUsize,
}

impl Budget {
    pub(crate) fn new(limits: &Limits) -> Self {
        Budget {
            readers: Arc::new(Semaphore::new(limits.streams.min(Semaphore::MAX_PERMITS))),
            max_readers: limits.streams,
            max_bytes: limits.event_bytes,
            bytes: AtomicUsize::new(0),
            rings: AtomicUsize::new(0),
        }
    }

    pub(super) fn admit_reader(&self) -> Result<OwnedSemaphorePermit> {
        let refusal = format!(
            "this server has reached its limit of {} open event streams: close one, or use another \
             server",
            self.max_readers
        );
        self.readers.clone().try_acquire_owned().map_err(|_| Problem::new(Code::Limit, refusal))
    }

    /// Rejects a new subscription if the ring buffers together use more than twice the memory budget. They
    /// can exceed the budget because each one keeps its newest event regardless of size, and a private
    /// one keeps its unread batch.
    pub(super) fn admit_feed(&self) -> Result<()> {
        if self.bytes.load(Ordering::Relaxed) / 2 <= self.max_bytes {
            return Ok(());
        }
        Err(Problem::new(
            Code::Limit,
            "this server's event streams have reached their memory limit: use another server",
        ))
    }

    /// Counts memory outside the ring buffers until the result is dropped. Fails like [`Budget::admit_feed`].
    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Result<Charge> {
        self.admit_feed()?;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(Charge { budget: self.clone(), bytes })
    }

    /// Returns how many bytes one ring buffer may currently keep. While the buffers together exceed the
    /// memory budget, none of them may keep more than an equal share.
    fn allowance(&self) -> usize {
        let is_used_up = self.bytes.load(Ordering::Relaxed) > self.max_bytes;
        let parts = if is_used_up { self.rings.load(Ordering::Relaxed) } else { 1 };
        self.max_bytes / parts.max(LARGEST_PART)
    }
}

/// Bytes that count toward a [`Budget`].
pub(super) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A feed's recent events.
///
/// Events have consecutive positions, starting at zero. An event's ID contains the position that follows the
/// event, which is where a reader resumes.
pub(super) struct Ring {
    budget: Arc<Budget>,
    /// A random number that is part of every event ID, so that IDs from other feeds are never accepted.
    feed: u64,
    content: Content,
    /// The position of the oldest buffered event.
    first: u64,
    events: VecDeque<(Instant, Box<str>)>,
    bytes: usize,
    is_suspended: bool,
    /// The data of the `end` event, which is set when the subscription ends.
    end: Option<String>,
    /// Whether the newest event is the stream's last one.
    is_complete: bool,
    changed: watch::Sender<()>,
    /// Whether the ring has only one reader, which drops the events itself.
    is_private: bool,
}

impl Ring {
    pub(super) fn new(budget: Arc<Budget>, feed: u64, content: Content) -> Self {
        budget.rings.fetch_add(1, Ordering::Relaxed);
        Ring {
            budget,
            feed,
            content,
            first: 0,
            events: VecDeque::new(),
            bytes: 0,
            is_suspended: false,
            end: None,
            is_complete: false,
            changed: watch::Sender::new(()),
            is_private: false,
        }
    }

    /// Makes the ring keep its events regardless of the memory budget, until its only reader drops them. The
    /// source must limit the unread events by waiting for the reader.
    pub(super) fn for_one_reader(mut self) -> Self {
        self.is_private = true;
        self
    }

    pub(super) fn drop_before(&mut self, position: u64) {
        (self.first..position).for_each(|_| self.drop_oldest());
    }

    pub(super) fn push(&mut self, event: &Event) {
        let text = self.text(event.name, &event.data, self.next() + 1);
        self.bytes += text.len() + OVERHEAD;
        self.budget.bytes.fetch_add(text.len() + OVERHEAD, Ordering::Relaxed);
        self.events.push_back((Instant::now(), text.into()));
        self.is_complete = event.is_last;
        self.trim();
        self.changed.send_replace(());
    }

    /// Drops the oldest events until the ring is within its share of the memory budget. The newest event is
    /// always kept, so that even a very large one can be delivered.
    fn trim(&mut self) {
        while !self.is_private && self.events.len() > 1 && self.bytes > self.budget.allowance() {
            self.drop_oldest();
        }
    }

    pub(super) fn drop_old(&mut self) {
        let fewest = usize::from(self.content == Content::States);
        while self.events.len() > fewest && self.events[0].0.elapsed() > RETENTION {
            self.drop_oldest();
        }
        self.trim();
        self.events.shrink_to(2 * self.events.len());
    }

    fn drop_oldest(&mut self) {
        let Some((_, text)) = self.events.pop_front() else { return };
        self.first += 1;
        self.bytes -= text.len() + OVERHEAD;
        self.budget.bytes.fetch_sub(text.len() + OVERHEAD, Ordering::Relaxed);
    }

    pub(super) fn set_suspended(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
        self.changed.send_replace(());
    }

    pub(super) fn end(&mut self, problem: &Problem) {
        self.end = Some(end_data(problem));
        self.changed.send_replace(());
    }

    pub(super) fn has_ended(&self) -> bool {
        self.end.is_some()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(super) fn end_data(&self) -> Option<&str> {
        self.end.as_deref()
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns the position that the next event will have.
    pub(super) fn next(&self) -> u64 {
        self.first + self.events.len() as u64
    }

    /// Returns the position at which a new reader starts. Readers also continue here after a gap.
    pub(super) fn beginning(&self) -> u64 {
        self.next() - u64::from(self.content == Content::States && !self.events.is_empty())
    }

    /// Returns the position at which to resume after the event `id`. Returns `None` if the ID isn't from this
    /// feed, or if later events were already dropped.
    pub(super) fn position_of(&self, id: &str) -> Option<u64> {
        let (feed, position) = id.trim().split_once('-')?;
        let position = position.parse().ok()?;
        let is_kept = (self.first..=self.next()).contains(&position);
        (u64::from_str_radix(feed, 16) == Ok(self.feed) && is_kept).then_some(position)
    }

    /// Returns the text of the event at `position`, or `None` if it was dropped or hasn't arrived yet.
    pub(super) fn get(&self, position: u64) -> Option<&str> {
        let place = usize::try_from(position.checked_sub(self.first)?).ok()?;
        self.events.get(place).map(|(_, text)| &**text)
    }

    /// Formats a server-sent event. A reader that reconnects with this event's ID resumes at `position`.
    pub(super) fn text(&self, name: &str, data: &str, position: u64) -> String {
        // Put the ID last, so that a simple parser doesn't record the ID of a truncated event.
        format!("event: {name}\ndata: {data}\nid: {:x}-{position}\n\n", self.feed)
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.budget.rings.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the data of the `end` event that closes a stream.
pub(super) fn end_data(problem: &Problem) -> String {
    super::in_one_line(serde_json::json!(problem.body()).to_string())
}
