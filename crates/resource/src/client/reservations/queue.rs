//! The local queues in which one client's updates of a key wait for each other.

use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

use atomix_protocol::LocalTime;

use super::batch::Offer;
use super::exchange::Terms;
use super::hold;
use crate::wire::reservations::KeyHash;

/// Identifies an update in a queue. A later update has a higher number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    pub(super) key: KeyHash,
    pub(super) number: u64,
}

#[derive(Debug, Default)]
pub(super) struct Queues {
    keys: BTreeMap<KeyHash, Queue>,
    pub(super) last_number: u64,
}

/// The queued updates of one key. The first one is running, and the others are waiting.
#[derive(Debug)]
struct Queue {
    updates: BTreeMap<u64, Waiter>,
    /// When the first update started running.
    since: LocalTime,
}

#[derive(Debug)]
struct Waiter {
    /// The terms of the batches that the update can join, or `None` if it must run alone.
    terms: Option<Terms>,
    offer: Option<Offer>,
    waker: Option<Waker>,
}

impl Waiter {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Queue {
    fn is_first(&self, number: u64) -> bool {
        self.updates.keys().next() == Some(&number)
    }
}

impl Queues {
    /// Adds an update to the end of the key's queue.
    pub(super) fn add(&mut self, key: KeyHash, terms: Option<Terms>, now: LocalTime) -> Ticket {
        self.last_number += 1;
        let queue = self.keys.entry(key).or_insert(Queue { updates: BTreeMap::new(), since: now });
        queue.updates.insert(self.last_number, Waiter { terms, offer: None, waker: None });
        Ticket { key, number: self.last_number }
    }

    /// Removes an update from its queue. If it was the first one, wakes the next update.
    pub(super) fn remove(&mut self, Ticket { key, number }: Ticket, now: LocalTime) {
        let Some(queue) = self.keys.get_mut(&key) else { return };
        let was_first = queue.is_first(number);
        queue.updates.remove(&number);
        match queue.updates.values_mut().next() {
            None => _ = self.keys.remove(&key),
            Some(first) if was_first => {
                queue.since = now;
                first.wake();
            }
            Some(_) => {}
        }
    }

    /// Lets the second update start if the first one has run for too long. The application may have stopped
    /// polling the first update's future.
    pub(super) fn overtake(&mut self, key: KeyHash, now: LocalTime) {
        let overdue = self.keys.get(&key).filter(|queue| queue.since + hold() <= now);
        if let Some(number) = overdue.and_then(|queue| queue.updates.keys().next().copied()) {
            self.remove(Ticket { key, number }, now);
        }
    }

    /// Polls for an offer to join a batch. Returns `None` once the update may run, because it is the first in
    /// its queue or was overtaken.
    pub(super) fn poll_offer(&mut self, ticket: Ticket, cx: &Context<'_>) -> Poll<Option<Offer>> {
        let behind_others = self.keys.get_mut(&ticket.key).filter(|queue| !queue.is_first(ticket.number));
        let Some(waiter) = behind_others.and_then(|queue| queue.updates.get_mut(&ticket.number)) else {
            return Poll::Ready(None);
        };
        if waiter.offer.is_some() {
            return Poll::Ready(waiter.offer.take());
        }
        waiter.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Keeps an update out of all future batches.
    pub(super) fn isolate(&mut self, ticket: Ticket) {
        if let Some(waiter) = self.waiter(ticket) {
            waiter.terms = None;
        }
    }

    /// Returns the update that directly follows `previous`, if it can join the batch of `leader`.
    ///
    /// Only the first update in a queue leads a batch. A batch never skips an update with other terms, so
    /// that updates take effect in the order in which they arrived.
    pub(super) fn next_member(&self, leader: Ticket, previous: Ticket) -> Option<Ticket> {
        let queue = self.keys.get(&leader.key).filter(|queue| queue.is_first(leader.number))?;
        let terms = queue.updates.get(&leader.number)?.terms.as_ref()?;
        let (&number, next) = queue.updates.range(previous.number + 1..).next()?;
        (next.terms.as_ref() == Some(terms)).then_some(Ticket { number, ..leader })
    }

    /// Hands an offer to a waiting update, or drops the offer if that update is gone.
    pub(super) fn offer(&mut self, ticket: Ticket, offer: Offer) {
        if let Some(waiter) = self.waiter(ticket) {
            waiter.offer = Some(offer);
            waiter.wake();
        }
    }

    fn waiter(&mut self, ticket: Ticket) -> Option<&mut Waiter> {
        self.keys.get_mut(&ticket.key)?.updates.get_mut(&ticket.number)
    }
}
