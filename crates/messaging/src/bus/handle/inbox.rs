//! Queues incoming requests for this client's consumers, and tracks each request until its consumer finishes
//! it. This module performs no I/O.
//!
//! A queued request is *wanted* unless its caller abandoned it. One-way requests count as wanted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::task::{Poll, Waker};

use atomix_resource::Bytes;
use tokio::sync::watch;

use super::core::{Asker, Notice};
use super::frame::End;
use super::limits::{ABANDONED_BYTES, QUEUE_BYTES, QUEUE_BYTES_PER_CALLER, charge};

/// An action that the inbox asks `Consumers::with` to perform.
#[derive(Debug)]
pub(super) enum Effect {
    /// Wake a consumer.
    Wake(Waker),
    /// Reject a request that no consumer has seen.
    Refuse(Asker, End),
    /// Tell a caller that none of its requests for this name are still queued.
    Ready(u64, Arc<str>),
}

/// A request that no consumer has taken yet.
#[derive(Debug)]
struct QueuedRequest {
    asker: Asker,
    message: Bytes,
}

/// The requests for one name. All of the name's consumers share this queue, so a stuck consumer only holds up
/// the requests that it already took.
#[derive(Debug, Default)]
struct Queue {
    consumers: usize,
    /// The consumers that are waiting for a request, in the order in which they will be woken.
    idle: VecDeque<(u64, Waker)>,
    /// The requests that haven't been abandoned, keyed by caller and arrival number. Callers are served
    /// round-robin.
    wanted: BTreeMap<(u64, u64), QueuedRequest>,
    /// The lowest caller ID to consider for the next request, before wrapping around.
    next_caller: u64,
    /// The abandoned requests, keyed by arrival number.
    abandoned: BTreeMap<u64, QueuedRequest>,
    /// The total size of the requests in `wanted`, as measured by `charge`.
    bytes: usize,
    /// The total size of the requests in `abandoned`, as measured by `charge`.
    abandoned_bytes: usize,
    /// The callers that asked to be told when none of their requests are queued anymore.
    probing: BTreeSet<u64>,
}

impl Queue {
    fn first_of(&self, caller: u64) -> Option<(u64, u64)> {
        self.wanted.range((caller, 0)..=(caller, u64::MAX)).next().map(|(key, _)| *key)
    }

    /// Returns the key of the oldest request from the first caller whose ID is at least `from`. Skips callers
    /// that are behind in reading their responses.
    fn first_from(&self, mut from: u64, behind: &BTreeSet<u64>) -> Option<(u64, u64)> {
        loop {
            let (&(caller, arrival), _) = self.wanted.range((from, 0)..).next()?;
            if !behind.contains(&caller) {
                return Some((caller, arrival));
            }
            from = caller + 1;
        }
    }

    fn remove_wanted(&mut self, caller: u64, arrival: u64) -> Option<QueuedRequest> {
        self.wanted.remove(&(caller, arrival)).inspect(|queued| self.bytes -= charge(&queued.message))
    }

    fn pop_abandoned(&mut self) -> Option<QueuedRequest> {
        let (_, oldest) = self.abandoned.pop_first()?;
        self.abandoned_bytes -= charge(&oldest.message);
        Some(oldest)
    }

    /// Drops the oldest abandoned request. No reply is sent, because its caller is no longer waiting.
    fn drop_abandoned(&mut self, known: &mut BTreeMap<Asker, RequestRecord>) {
        if let Some(oldest) = self.pop_abandoned() {
            known.remove(&oldest.asker);
        }
    }

    fn is_empty(&self) -> bool {
        self.wanted.is_empty() && self.abandoned.is_empty()
    }

    fn wake_all(&mut self, effects: &mut Vec<Effect>) {
        effects.extend(self.idle.drain(..).map(|(_, waker)| Effect::Wake(waker)));
    }

    fn report_ready(&mut self, name: &Arc<str>, effects: &mut Vec<Effect>) {
        for caller in mem::take(&mut self.probing) {
            if self.first_of(caller).is_some() {
                self.probing.insert(caller);
            } else {
                effects.push(Effect::Ready(caller, name.clone()));
            }
        }
    }
}

/// The status of a request that is queued or being handled.
#[derive(Debug)]
struct RequestRecord {
    /// The request's queue name and arrival number, or `None` once a consumer has taken it.
    queued: Option<(Arc<str>, u64)>,
    is_one_way: bool,
    is_abandoned: bool,
    /// Notifies the handler when the request is abandoned. Created on the first call to `Inbox::watch`.
    watchers: Option<watch::Sender<bool>>,
}

/// The incoming requests for all of this client's consumers.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    queues: BTreeMap<Arc<str>, Queue>,
    known: BTreeMap<Asker, RequestRecord>,
    /// The number of other clients that are connected as callers.
    callers: usize,
    /// The callers that are behind in reading their responses. Consumers don't receive their requests.
    behind: BTreeSet<u64>,
    /// The names for which we woke one consumer while others remained idle.
    woken: BTreeSet<Arc<str>>,
    last_arrival: u64,
    last_consumer: u64,
    is_over: bool,
    effects: Vec<Effect>,
}

impl Inbox {
    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        mem::take(&mut self.effects)
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        self.queues.keys().map(|name| name.to_string()).collect()
    }

    /// Adds a consumer for `name`, and returns the consumer's ID.
    pub(super) fn add(&mut self, name: &Arc<str>) -> u64 {
        if !self.is_over {
            self.queues.entry(name.clone()).or_default().consumers += 1;
        }
        self.last_consumer += 1;
        self.last_consumer
    }

    /// Removes a consumer. If it was the last one for `name`, rejects the queued requests. Returns `true` if
    /// the client must update its registration, because the bus is still open and `name` has no consumers
    /// left.
    pub(super) fn remove(&mut self, name: &str, consumer: u64) -> bool {
        self.stop_waiting(name, consumer);
        let Some(queue) = self.queues.get_mut(name) else { return false };
        queue.consumers -= 1;
        if queue.consumers > 0 {
            return false;
        }
        let Some((name, queue)) = self.queues.remove_entry(name) else { return false };
        for QueuedRequest { asker, .. } in queue.wanted.into_values().chain(queue.abandoned.into_values()) {
            self.known.remove(&asker);
            self.effects.push(Effect::Refuse(asker, End::NoConsumer));
        }
        self.effects.extend(queue.probing.into_iter().map(|caller| Effect::Ready(caller, name.clone())));
        !self.is_over
    }

    /// Queues a request and wakes one consumer. Rejects the request if `name` has no consumer, if its queue
    /// is full, or if the request is a duplicate.
    pub(super) fn deliver(&mut self, name: Arc<str>, asker: Asker, message: Bytes) {
        let Some(queue) = self.queues.get_mut(&name).filter(|_| !self.is_over) else {
            return self.effects.push(Effect::Refuse(asker, End::NoConsumer));
        };
        let max = (QUEUE_BYTES + QUEUE_BYTES_PER_CALLER * self.callers).saturating_sub(charge(&message));
        if queue.bytes > max || self.known.contains_key(&asker) {
            return self.effects.push(Effect::Refuse(asker, End::Busy));
        }
        self.last_arrival += 1;
        queue.bytes += charge(&message);
        queue.wanted.insert((asker.caller(), self.last_arrival), QueuedRequest { asker, message });
        if let Some((_, waker)) = queue.idle.pop_front() {
            self.effects.push(Effect::Wake(waker));
        }
        if !queue.idle.is_empty() {
            self.woken.insert(name.clone());
        }
        let queued = Some((name, self.last_arrival));
        self.known
            .insert(asker, RequestRecord { queued, is_one_way: false, is_abandoned: false, watchers: None });
    }

    /// Takes the next request for a consumer. Returns `Ready(None)` if no more requests will arrive.
    ///
    /// Wanted requests take priority over abandoned ones. Any abandoned requests that a wanted request
    /// overtakes are dropped, so that they aren't handled out of order.
    pub(super) fn take(
        &mut self,
        name: &Arc<str>,
        consumer: u64,
        waker: &Waker,
    ) -> Poll<Option<(Asker, Bytes)>> {
        let Some(queue) = self.queues.get_mut(name) else { return Poll::Ready(None) };
        queue.idle.retain(|(idle, _)| *idle != consumer);
        queue.report_ready(name, &mut self.effects);
        let next =
            queue.first_from(queue.next_caller, &self.behind).or_else(|| queue.first_from(0, &self.behind));
        let next = match next {
            Some((caller, arrival)) => {
                queue.next_caller = caller + 1;
                while queue.abandoned.first_key_value().is_some_and(|(oldest, _)| *oldest < arrival) {
                    queue.drop_abandoned(&mut self.known);
                }
                queue.remove_wanted(caller, arrival)
            }
            None if queue.wanted.is_empty() => queue.pop_abandoned(),
            None => None,
        };
        let Some(QueuedRequest { asker, message }) = next else {
            if self.is_over {
                return Poll::Ready(None);
            }
            queue.idle.push_back((consumer, waker.clone()));
            return Poll::Pending;
        };
        if let Some(known) = self.known.get_mut(&asker) {
            known.queued = None;
        }
        Poll::Ready(Some((asker, message)))
    }

    /// Records that a consumer stopped waiting. If requests are queued, wakes another consumer, because this
    /// one may have been woken to handle them.
    pub(super) fn stop_waiting(&mut self, name: &str, consumer: u64) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        queue.idle.retain(|(idle, _)| *idle != consumer);
        if !queue.is_empty()
            && let Some((_, waker)) = queue.idle.pop_front()
        {
            self.effects.push(Effect::Wake(waker));
        }
    }

    /// Returns whether we woke only one of several idle consumers, in which case the driver must call
    /// [`Inbox::wake_others`] soon.
    pub(super) fn has_woken_one(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Wakes the remaining idle consumers for requests that are still queued. The consumer that we woke first
    /// may be a stream that the application never polls again.
    pub(super) fn wake_others(&mut self) {
        for name in mem::take(&mut self.woken) {
            if let Some(queue) = self.queues.get_mut(&name).filter(|queue| !queue.is_empty()) {
                queue.wake_all(&mut self.effects);
            }
        }
    }

    /// Forgets a request after its consumer responded to it or dropped it.
    pub(super) fn finish(&mut self, asker: Asker) {
        self.known.remove(&asker);
    }

    pub(super) fn is_abandoned(&self, asker: Asker) -> bool {
        self.known.get(&asker).is_none_or(|known| known.is_abandoned)
    }

    /// Returns a receiver that tracks [`Inbox::is_abandoned`]. The channel closes when the request is
    /// finished.
    pub(super) fn watch(&mut self, asker: Asker) -> Option<watch::Receiver<bool>> {
        let known = self.known.get_mut(&asker)?;
        Some(known.watchers.get_or_insert_with(|| watch::Sender::new(known.is_abandoned)).subscribe())
    }

    pub(super) fn notice(&mut self, notice: Notice) {
        match notice {
            Notice::Connected => self.callers += 1,
            Notice::OneWay(asker) => {
                if let Some(known) = self.known.get_mut(&asker) {
                    known.is_one_way = true;
                }
            }
            Notice::Abandoned(asker) => self.abandon(asker),
            Notice::Probe { caller, name, recall } => self.probe(caller, name, recall),
            Notice::Behind { caller, is_behind: true } => {
                self.behind.insert(caller);
            }
            Notice::Behind { caller, is_behind: false } => self.catch_up(caller),
            Notice::Gone { caller, marks_one_way } => {
                self.callers -= 1;
                self.catch_up(caller);
                for queue in self.queues.values_mut() {
                    queue.probing.remove(&caller);
                }
                let requests = self.known.range(Asker::Link(caller, 0)..=Asker::Link(caller, u64::MAX));
                let unwanted = requests.filter(|(_, known)| marks_one_way && !known.is_one_way);
                for asker in unwanted.map(|(asker, _)| *asker).collect::<Vec<_>>() {
                    self.abandon(asker);
                }
            }
        }
    }

    /// Stops accepting requests. Consumers can still take the requests that are already queued.
    pub(super) fn end(&mut self) {
        self.is_over = true;
        self.behind.clear();
        for queue in self.queues.values_mut() {
            queue.wake_all(&mut self.effects);
        }
    }

    fn abandon(&mut self, asker: Asker) {
        let Some(known) = self.known.get_mut(&asker) else { return };
        known.is_abandoned = true;
        if let Some(watchers) = &known.watchers {
            watchers.send_replace(true);
        }
        if let Some((name, arrival)) = &known.queued
            && let Some(queue) = self.queues.get_mut(name)
            && let Some(queued) = queue.remove_wanted(asker.caller(), *arrival)
        {
            queue.abandoned_bytes += charge(&queued.message);
            queue.abandoned.insert(*arrival, queued);
            while queue.abandoned_bytes > ABANDONED_BYTES && queue.abandoned.len() > 1 {
                queue.drop_abandoned(&mut self.known);
            }
        }
    }

    fn probe(&mut self, caller: u64, name: Arc<str>, recall: usize) {
        let Some(queue) = self.queues.get_mut(&name) else {
            return self.effects.push(Effect::Ready(caller, name));
        };
        // Never hand back a one-way request. The caller may have forgotten about it, and then couldn't
        // redirect it to another consumer.
        let is_awaited = |_: &_, queued: &mut QueuedRequest| {
            self.known.get(&queued.asker).is_none_or(|known| !known.is_one_way)
        };
        let oldest = queue.wanted.extract_if((caller, 0)..=(caller, u64::MAX), is_awaited);
        for (_, QueuedRequest { asker, message }) in Vec::from_iter(oldest.take(recall)) {
            queue.bytes -= charge(&message);
            self.known.remove(&asker);
            self.effects.push(Effect::Refuse(asker, End::Busy));
        }
        queue.probing.insert(caller);
        if !queue.idle.is_empty() {
            queue.report_ready(&name, &mut self.effects);
        }
    }

    fn catch_up(&mut self, caller: u64) {
        if self.behind.remove(&caller) {
            let queues = self.queues.values_mut().filter(|queue| !queue.is_empty());
            for queue in queues {
                queue.wake_all(&mut self.effects);
            }
        }
    }
}
