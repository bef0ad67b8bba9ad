//! Limits the memory that large responses use.
//!
//! A large response must get a *permit* for its size, and holds it until the response has been sent. If a
//! client stops reading, its response is dropped when another response needs the memory.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{Result, refusals};

/// Responses of up to this size need no permit. The limit on concurrent calls already bounds their memory.
pub(super) const SMALL: usize = 8 << 10;
/// A large response is passed to its connection in chunks of at most this size.
const PART: usize = 32 << 10;
/// If a response makes no progress for this long while another one is waiting for memory, it is dropped and
/// loses its permit.
const STALL: Duration = Duration::from_secs(5);
/// The approximate memory that each entry in a response needs in addition to its key and value.
const ENTRY_OVERHEAD: usize = 160;

/// Estimates the memory for a response with `entries` entries whose keys and values total `bytes` bytes.
pub(super) fn size_of(entries: usize, bytes: usize) -> usize {
    entries * ENTRY_OVERHEAD + bytes + bytes / 3
}

pub(super) struct ReplyBudget {
    /// The unused memory, with one semaphore permit per KiB.
    free: Arc<Semaphore>,
    pub(super) bytes: usize,
    /// The responses for which memory was reserved. The list is used to find stalled responses, and finished
    /// ones are removed lazily.
    replies: Mutex<Vec<Weak<Mutex<PendingReply>>>>,
}

/// A large response that is being built or sent.
struct PendingReply {
    /// The encoded bytes that haven't been passed to the connection yet.
    rest: Bytes,
    /// The response's share of the budget, or `None` if the response was dropped because it stalled.
    permit: Option<OwnedSemaphorePermit>,
    /// When the response last made progress.
    moved: Instant,
}

impl ReplyBudget {
    pub(super) fn new(bytes: usize) -> Self {
        let bytes = bytes.min(u32::MAX as usize);
        ReplyBudget {
            free: Arc::new(Semaphore::new(bytes.div_ceil(1_024))),
            bytes,
            replies: Mutex::default(),
        }
    }

    fn evict_stalled(&self) {
        for pending in self.replies.lock().iter().filter_map(Weak::upgrade) {
            let mut pending = pending.lock();
            if !pending.rest.is_empty() && pending.moved.elapsed() >= STALL {
                pending.rest = Bytes::new();
                pending.permit = None;
                metrics::counter!(super::upkeep::STALLED).increment(1);
            }
        }
    }
}

/// Passes one call's large responses to its connection, one response at a time.
pub(super) struct ReplyWriter {
    budget: Arc<ReplyBudget>,
    pending: Mutex<Option<Arc<Mutex<PendingReply>>>>,
}

impl ReplyWriter {
    pub(super) fn new(budget: Arc<ReplyBudget>) -> Self {
        ReplyWriter { budget, pending: Mutex::default() }
    }

    /// Waits until `bytes` bytes of the memory budget can be reserved for the next response. Does nothing if
    /// the response is small or already has a reservation, and fails if it exceeds the whole budget.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<()> {
        if bytes <= SMALL || self.pending.lock().is_some() {
            return Ok(());
        }
        if bytes > self.budget.bytes {
            let (needed, max) = (bytes.div_ceil(1 << 20), self.budget.bytes >> 20);
            let text = format!(
                "the response would need {needed} MiB, but the maximum is {max} MiB: set a limit on the \
                 request and read the keys one page at a time"
            );
            return Err(refusals::own(Code::ResourceExhausted, text));
        }
        let evicting = async {
            loop {
                sleep(STALL / 5).await;
                self.budget.evict_stalled();
            }
        };
        let permit = tokio::select! {
            biased;
            permit = self.budget.free.clone().acquire_many_owned(bytes.div_ceil(1_024) as u32) => permit,
            never = evicting => never,
        };
        let pending = Arc::new(Mutex::new(PendingReply {
            rest: Bytes::new(),
            permit: permit.ok(),
            moved: Instant::now(),
        }));
        let mut replies = self.budget.replies.lock();
        if replies.len() == replies.capacity() {
            replies.retain(|pending| pending.strong_count() > 0);
        }
        replies.push(Arc::downgrade(&pending));
        *self.pending.lock() = Some(pending);
        Ok(())
    }

    /// Passes an encoded response to the writer. If memory was reserved for the response, the writer keeps it
    /// and [`ReplyWriter::next`] returns it in chunks. Otherwise, returns the response so that it can be sent
    /// directly.
    pub(super) fn load(&self, reply: Bytes) -> Option<Bytes> {
        let Some(pending) = &*self.pending.lock() else { return Some(reply) };
        let mut pending = pending.lock();
        pending.rest = reply;
        pending.moved = Instant::now();
        None
    }

    /// Returns the next chunk of the current large response, if any, or an error if that response lost its
    /// permit.
    pub(super) fn next(&self) -> Option<Result<Bytes>> {
        let mut slot = self.pending.lock();
        let mut pending = slot.as_ref()?.lock();
        if pending.permit.is_none() {
            return Some(Err(refusals::own(
                Code::Unavailable,
                "the response was dropped because the client didn't read it in time",
            )));
        }
        // Copy the chunk, because a slice in a stalled connection's buffers would keep the whole response in
        // memory.
        let part = Bytes::copy_from_slice(&pending.rest[..pending.rest.len().min(PART)]);
        pending.rest.advance(part.len());
        pending.moved = Instant::now();
        let is_last = pending.rest.is_empty();
        drop(pending);
        slot.take_if(|_| is_last);
        Some(Ok(part)).filter(|part| part.as_ref().is_ok_and(|part| !part.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reply_that_is_not_read_gives_way() {
        let budget = Arc::new(ReplyBudget::new(4 * PART));
        let [stalled, reading] = [(); 2].map(|()| ReplyWriter::new(budget.clone()));
        let reply = Bytes::from(vec![7; 3 * PART]);
        stalled.reserve(reply.len()).await.unwrap();
        assert_eq!(stalled.load(reply.clone()), None);
        assert_eq!(stalled.next().unwrap().unwrap().len(), PART);

        reading.reserve(reply.len()).await.unwrap();
        assert_eq!(stalled.next().unwrap().unwrap_err().code(), Code::Unavailable);
        reading.load(reply.clone());
        assert_eq!(std::iter::from_fn(|| reading.next()).flat_map(Result::unwrap).collect::<Bytes>(), reply);
        assert_eq!(reading.reserve(5 * PART).await.unwrap_err().code(), Code::ResourceExhausted);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_is_timed_from_the_last_progress() {
        // Each row has the time that the response takes to build, the client's pause before each chunk that
        // it reads, and the time when a waiting response gets the memory. All times are in seconds.
        for row in [(0, &[][..], 5), (0, &[4], 9), (0, &[4, 4], 13), (20, &[], 25)] {
            let (building, pauses, expected) = row;
            let budget = Arc::new(ReplyBudget::new(4 * PART));
            let [slow, waiting] = [(); 2].map(|()| ReplyWriter::new(budget.clone()));
            slow.reserve(3 * PART).await.unwrap();
            let start = Instant::now();
            let read = async {
                sleep(Duration::from_secs(building)).await;
                slow.load(vec![7; 3 * PART].into());
                for pause in pauses {
                    sleep(Duration::from_secs(*pause)).await;
                    assert!(slow.next().is_some_and(|chunk| chunk.is_ok()), "{row:?}");
                }
            };
            let wait = tokio::time::timeout(Duration::from_secs(60), waiting.reserve(3 * PART));
            assert!(matches!(tokio::join!(read, wait).1, Ok(Ok(()))), "{row:?}");
            assert_eq!(start.elapsed(), Duration::from_secs(expected), "{row:?}");
        }
    }
}
