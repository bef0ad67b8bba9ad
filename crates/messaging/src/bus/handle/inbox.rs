//! The requests that wait for the consumers of this client, and those that they have taken. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::task::{Poll, Waker};

use atomix_resource::Bytes;
use tokio::sync::watch;

use super::core::{Asker, Notice};
use super::frame::End;
use super::limits::{ABANDONED_BYTES, QUEUE_BYTES, QUEUE_BYTES_PER_CALLER, charge};

/// What the caller of the inbox has to do after it has released the lock.
#[derive(Debug)]
pub(super) enum Effect {
    /// Wake a consumer.
    Wake(Waker),
    /// Reply to a request that no consumer has seen.
    Refuse(Asker, End),
    /// Tell a caller that its requests to a name are taken.
    Ready(u64, Arc<str>),
}

/// A request that no consumer has taken.
#[derive(Debug)]
struct QueuedRequest {
    asker: Asker,
    message: Bytes,
}

/// The queue that the consumers of one name share. So a consumer that is stuck holds no request but its own.
#[derive(Debug, Default)]
struct Queue {
    consumers: usize,
    /// Consumers that wait for a request, the next one first.
    idle: VecDeque<(u64, Waker)>,
    /// Requests by their caller and arrival. Callers take turns.
    wanted: BTreeMap<(u64, u64), QueuedRequest>,
    /// The caller whose turn is next.
    next_caller: u64,
    /// Requests that no caller waits for, by their arrival.
    abandoned: BTreeMap<u64, QueuedRequest>,
    /// Invariant: the charge of `wanted`.
    bytes: usize,
    /// Invariant: the charge of `abandoned`.
    abandoned_bytes: usize,
    /// Callers that want to know when their requests are taken.
    probing: BTreeSet<u64>,
}

impl Queue {
    fn first_of(&self, caller: u64) -> Option<(u64, u64)> {
        self.wanted.range((caller, 0)..=(caller, u64::MAX)).next().map(|(key, _)| *key)
    }

    /// Returns the oldest request of the first caller in `from..` that reads its answers.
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

    /// Drops the oldest abandoned request. Its caller needs no reply.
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

/// A request that is queued or taken.
#[derive(Debug)]
struct RequestRecord {
    /// The name and the arrival, until a consumer takes it.
    queued: Option<(Arc<str>, u64)>,
    is_one_way: bool,
    is_abandoned: bool,
    /// Informs the handler, if it has asked for that.
    watchers: Option<watch::Sender<bool>>,
}

/// The requests of all callers to the consumers of this client.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    queues: BTreeMap<Arc<str>, Queue>,
    known: BTreeMap<Asker, RequestRecord>,
    /// Number of other clients that are connected.
    callers: usize,
    /// Callers that are behind in reading their answers.
    behind: BTreeSet<u64>,
    /// Names with several consumers, of which only one was woken for a request.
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

    /// Adds a consumer, and returns its number.
    pub(super) fn add(&mut self, name: &Arc<str>) -> u64 {
        if !self.is_over {
            self.queues.entry(name.clone()).or_default().consumers += 1;
        }
        self.last_consumer += 1;
        self.last_consumer
    }

    /// Removes a consumer. Returns whether it was the last one of its name.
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

    /// Queues a request, or refuses it.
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

    /// Takes the next request for a consumer. `None` if no more will come.
    ///
    /// A wanted request comes before abandoned ones. Those that it overtakes are dropped, so that no order is
    /// reversed.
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

    /// A consumer no longer waits. If it was woken for a request, another one is.
    pub(super) fn stop_waiting(&mut self, name: &str, consumer: u64) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        queue.idle.retain(|(idle, _)| *idle != consumer);
        if !queue.is_empty()
            && let Some((_, waker)) = queue.idle.pop_front()
        {
            self.effects.push(Effect::Wake(waker));
        }
    }

    /// Returns whether [`Inbox::wake_others`] is due soon.
    pub(super) fn has_woken_one(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Wakes all consumers for the requests that are still there. A stream that has been polled may never be
    /// polled again.
    pub(super) fn wake_others(&mut self) {
        for name in mem::take(&mut self.woken) {
            if let Some(queue) = self.queues.get_mut(&name).filter(|queue| !queue.is_empty()) {
                queue.wake_all(&mut self.effects);
            }
        }
    }

    /// Forgets a request that a consumer is done with.
    pub(super) fn finish(&mut self, asker: Asker) {
        self.known.remove(&asker);
    }

    pub(super) fn is_abandoned(&self, asker: Asker) -> bool {
        self.known.get(&asker).is_none_or(|known| known.is_abandoned)
    }

    /// Returns a receiver of [`Inbox::is_abandoned`]. Its sender is dropped when the request is finished.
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

    /// No more requests come. Consumers still get those that are queued.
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
        // The caller may have forgotten a one-way request, and could then give it to no other consumer.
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
