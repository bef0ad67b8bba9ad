//! The replicated state of a queue.

use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Granting, Refusal, Verdict, Wait};
use atomix_resource::parts::{Deadlines, WaitQueue, Watchers};
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Context, Deletion, Index, InstanceId, Operation,
    QueryContext, Resource, Sequence, SessionId, Slice, TimerId, limits,
};
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::op::{
    Clear, Contains, Dead, Discard, Done, Full, Given, Inspect, Inspection, Item, Leave, Outcome, Peek, Pop,
    Push, QueueEvent, QueueOperations, Remove, Returned, Revive, Submit, Take, Unwatch, Watch,
};
use super::settings::QueueSettings;

/// Bytes of items after which one log entry hands out no more.
const BYTES_PER_ENTRY: usize = 256 << 10;
/// Pause before the queue checks again whether a congested session can get items.
const CONGESTION_PAUSE: Duration = Duration::from_millis(50);
/// Most items of an ended session that return with one log entry.
const PER_SLICE: usize = 128;

/// The items of a queue, and the clients that wait for them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Queue {
    settings: QueueSettings,
    /// Items that can be handed out, by the command that added them.
    #[serde(with = "atomix_resource::ordered")]
    ready: OrdMap<Index, Item>,
    /// Items that are handed out, by the request that has them.
    #[serde(with = "atomix_resource::ordered")]
    in_hand: OrdMap<Caller, (Index, Item)>,
    #[serde(with = "atomix_resource::ordered")]
    dead: OrdMap<Index, Item>,
    /// Requests for an item. Invariant: none waits while an item is ready, unless `rest` is set.
    takers: WaitQueue<()>,
    /// Set if more items can be handed out than one entry does, or only to congested sessions. Fires to go on.
    rest: Option<TimerId>,
    /// Deadlines at which items return that clients have kept too long.
    late: Deadlines<Caller>,
    /// The requests that wait for the outcome of an item. Invariant: the item exists.
    #[serde(with = "atomix_resource::ordered")]
    submitters: OrdMap<Index, Caller>,
    /// The items of `submitters`. Invariant: one to one.
    #[serde(with = "atomix_resource::ordered")]
    submitted: OrdMap<Caller, Index>,
    watchers: Watchers<()>,
}

impl Resource for Queue {
    const KIND: &'static str = "std/queue";
    const IS_REMOVED_UNUSED: bool = true;
    const COMMANDS_OF_READERS: &'static [u16] =
        &[Watch::NUMBER, Unwatch::NUMBER, Leave::NUMBER, Done::NUMBER];
    type Operations = QueueOperations;
    type Configuration = Option<QueueSettings>;
    type Event = QueueEvent;

    fn create(settings: Option<QueueSettings>) -> Result<Self, BadConfiguration> {
        Ok(Queue { settings: settings.unwrap_or_default(), ..Queue::default() })
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        let in_hand = of_session(self.in_hand.range(first..).map(|(taker, _)| *taker), session);
        let submitted = of_session(self.submitted.range(first..).map(|(submitter, _)| *submitter), session);
        for taker in &in_hand {
            self.take_back(cx, *taker, Returned::SessionEnded);
        }
        for submitter in &submitted {
            self.forget(*submitter);
        }
        let waits = self.takers.end_session(cx, session);
        let watches = self.watchers.end_session(session);
        self.serve(cx);
        let is_done = in_hand.len().max(submitted.len()) < PER_SLICE;
        if is_done && (waits, watches) == (Slice::Done, Slice::Done) { Slice::Done } else { Slice::More }
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        if self.rest == Some(timer) {
            self.rest = None;
        } else if let Some(taker) = self.takers.timed_out(cx, timer) {
            decide(cx, taker, Verdict::Refused(Refusal::TimedOut));
        }
        while let Some(taker) = self.late.next_due(cx, timer) {
            self.take_back(cx, taker, Returned::TooSlow);
        }
        self.serve(cx);
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        if !force && !self.in_hand.is_empty() {
            return Deletion::InUse;
        }
        let waiting: Vec<Caller> = self.takers.commands().chain(self.submitted.keys().copied()).collect();
        for request in waiting {
            decide(cx, request, Verdict::Refused(Refusal::Deleted));
        }
        cx.publish(self.watchers.all(), &QueueEvent::Deleted);
        Deletion::Now
    }

    fn is_idle(&self) -> bool {
        self.ready.is_empty() && self.in_hand.is_empty() && self.dead.is_empty() && self.takers.is_empty()
    }
}

/// Returns the first requests of a session, as many as one log entry handles.
fn of_session(requests: impl Iterator<Item = Caller>, session: SessionId) -> Vec<Caller> {
    requests.take_while(|request| request.session == session).take(PER_SLICE).collect()
}

fn decide(cx: &mut Context<'_>, request: Caller, verdict: Verdict<Given>) {
    let decided = GrantEvent::Decided { request: request.sequence, verdict };
    cx.publish([request], &QueueEvent::Grant(decided));
}

impl Queue {
    /// Adds an item at the end.
    fn add(&mut self, cx: &mut Context<'_>, value: Bytes) -> Result<(), Full> {
        let items = self.ready.len() + self.in_hand.len() + self.dead.len();
        if self.settings.capacity.is_some_and(|capacity| items as u64 >= capacity) {
            return Err(Full);
        }
        self.watchers.tell(cx, [()], &QueueEvent::Added(value.clone()));
        self.ready.insert(cx.index(), Item { value, attempts: 0, returned: None });
        Ok(())
    }

    /// Gives the first item to a client. No other client gets it meanwhile.
    fn hand_out(&mut self, cx: &mut Context<'_>, taker: Caller) -> Option<Item> {
        let (place, mut item) = self.ready.get_min().cloned()?;
        self.ready.remove(&place);
        item.attempts = item.attempts.saturating_add(1);
        self.in_hand.insert(taker, (place, item.clone()));
        if let Some(patience) = self.settings.patience_ms {
            self.late.set(cx, taker, Duration::from_millis(patience));
        }
        Some(item)
    }

    /// Returns the first request that can get an item now. Those of a congested session keep their places.
    fn next_taker(&mut self, cx: &mut Context<'_>) -> Option<Caller> {
        self.takers.first(cx)?;
        self.takers.commands().find(|taker| !cx.is_congested(taker.session) && !cx.has_ended(taker.session))
    }

    /// Hands out items to the requests that wait, in their order.
    fn serve(&mut self, cx: &mut Context<'_>) {
        let mut bytes = 0;
        while !self.ready.is_empty() {
            let Some(taker) = self.next_taker(cx) else {
                if !self.takers.is_empty() {
                    self.rest = self.rest.or_else(|| Some(cx.set_timer_after(CONGESTION_PAUSE)));
                }
                return;
            };
            if bytes >= BYTES_PER_ENTRY {
                self.rest = self.rest.or_else(|| Some(cx.set_timer(cx.time())));
                return;
            }
            self.takers.leave(cx, taker);
            if let Some(item) = self.hand_out(cx, taker) {
                bytes += item.value.len() + 64;
                decide(cx, taker, Verdict::Granted(Given::Item(item)));
            }
        }
    }

    /// Ends a client's right to an item.
    fn release(&mut self, cx: &mut Context<'_>, taker: Caller) -> Option<(Index, Item)> {
        self.late.clear(cx, &taker);
        self.in_hand.remove(&taker)
    }

    /// Returns an item to its place, or puts it aside as dead after its last attempt. Returns whether a
    /// client had it.
    fn take_back(&mut self, cx: &mut Context<'_>, taker: Caller, because: Returned) -> bool {
        let Some((place, mut item)) = self.release(cx, taker) else { return false };
        item.returned = Some(because);
        item.attempts -= u32::from(because == Returned::Cancelled);
        if self.settings.attempts.is_some_and(|attempts| item.attempts >= attempts) {
            self.dead.insert(place, item);
            self.settle(cx, place, Outcome::Dead);
        } else {
            self.ready.insert(place, item);
        }
        true
    }

    /// Publishes the outcome of an item to the client that waits for it.
    fn settle(&mut self, cx: &mut Context<'_>, place: Index, outcome: Outcome) {
        if let Some(submitter) = self.submitters.remove(&place) {
            self.submitted.remove(&submitter);
            decide(cx, submitter, Verdict::Granted(Given::Outcome(outcome)));
        }
    }

    /// Removes the request that waits for the outcome of an item. Returns whether there was one.
    fn forget(&mut self, submitter: Caller) -> bool {
        let place = self.submitted.remove(&submitter);
        place.and_then(|place| self.submitters.remove(&place)).is_some()
    }

    /// Publishes that an item was removed.
    fn remove(&mut self, cx: &mut Context<'_>, place: Index, item: Item, outcome: Outcome) {
        self.settle(cx, place, outcome);
        self.watchers.tell(cx, [()], &QueueEvent::Removed(item.value));
    }
}

impl Apply<Push> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Push { value }: Push) -> Result<(), Full> {
        self.add(cx, value)?;
        self.serve(cx);
        Ok(())
    }
}

impl Apply<Submit> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Submit { value }: Submit) -> Verdict<Given> {
        let (submitter, place) = (cx.caller(), cx.index());
        if self.add(cx, value).is_err() {
            return Verdict::Refused(Refusal::TooMany);
        }
        self.submitters.insert(place, submitter);
        self.submitted.insert(submitter, place);
        self.serve(cx);
        Verdict::Waiting
    }
}

impl Apply<Pop> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Pop) -> Option<Bytes> {
        let (place, item) = self.ready.get_min().cloned()?;
        self.ready.remove(&place);
        let value = item.value.clone();
        self.remove(cx, place, item, Outcome::Removed);
        Some(value)
    }
}

impl Apply<Take> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Take { wait }: Take) -> Verdict<Given> {
        let taker = cx.caller();
        // While an item is ready, others wait only if one entry could not serve them all, or if their sessions are congested.
        let is_first = self.takers.first(cx).is_none()
            || !self.ready.is_empty() && !cx.is_congested(taker.session) && self.next_taker(cx).is_none();
        if is_first && let Some(item) = self.hand_out(cx, taker) {
            return Verdict::Granted(Given::Item(item));
        }
        let limit = match wait {
            Wait::No | Wait::Milliseconds(0) => return Verdict::Refused(Refusal::Held),
            _ if self.takers.len() >= limits::LOCK_WAITERS => return Verdict::Refused(Refusal::QueueFull),
            Wait::Milliseconds(limit) => Some(Duration::from_millis(limit)),
            Wait::Forever => None,
        };
        self.takers.join(cx, taker, (), limit);
        Verdict::Waiting
    }
}

impl Apply<Done> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Done { request }: Done) -> bool {
        let taker = Caller { sequence: request, ..cx.caller() };
        let Some((place, item)) = self.release(cx, taker) else { return false };
        self.remove(cx, place, item, Outcome::Done);
        true
    }
}

impl Apply<Leave> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { request, because }: Leave) -> bool {
        let request = Caller { sequence: request, ..cx.caller() };
        if self.take_back(cx, request, because) {
            self.serve(cx);
            return true;
        }
        self.takers.leave(cx, request).is_some() || self.forget(request)
    }
}

impl Apply<Remove> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Remove { value }: Remove) -> bool {
        let found = self.ready.iter().find(|(_, item)| item.value == value).map(|(place, _)| *place);
        let Some((place, item)) = found.and_then(|place| Some((place, self.ready.remove(&place)?))) else {
            return false;
        };
        self.remove(cx, place, item, Outcome::Removed);
        true
    }
}

impl Apply<Clear> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Clear) {
        for (place, item) in std::mem::take(&mut self.ready) {
            self.remove(cx, place, item, Outcome::Removed);
        }
    }
}

impl Apply<Revive> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Revive { item: place }: Revive) -> bool {
        let Some(item) = self.dead.remove(&place) else { return false };
        self.ready.insert(place, Item { attempts: 0, ..item });
        self.serve(cx);
        true
    }
}

impl Apply<Discard> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Discard { item: place }: Discard) -> bool {
        let Some(item) = self.dead.remove(&place) else { return false };
        self.remove(cx, place, item, Outcome::Removed);
        true
    }
}

impl Apply<Watch> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Watch) {
        self.watchers.add(cx.caller(), ());
    }
}

impl Apply<Unwatch> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unwatch { watch }: Unwatch) {
        self.watchers.remove(Caller { sequence: watch, ..cx.caller() });
    }
}

impl Answer<Peek> for Queue {
    fn answer(&self, _: &QueryContext, _: Peek) -> Option<Bytes> {
        self.ready.get_min().map(|(_, item)| item.value.clone())
    }
}

impl Answer<Contains> for Queue {
    fn answer(&self, _: &QueryContext, Contains { value }: Contains) -> bool {
        self.ready.values().any(|item| item.value == value)
    }
}

impl Answer<Inspect> for Queue {
    fn answer(&self, _: &QueryContext, _: Inspect) -> Inspection {
        let [ready, in_hand, dead] =
            [self.ready.len(), self.in_hand.len(), self.dead.len()].map(|items| items as u64);
        Inspection { settings: self.settings, ready, in_hand, dead }
    }
}

impl Answer<Dead> for Queue {
    fn answer(&self, _: &QueryContext, Dead { after }: Dead) -> Vec<(Index, Item)> {
        let mut bytes = 0;
        let behind = self.dead.range(after.plus(1)..).take_while(|(_, item)| {
            let has_room = bytes < BYTES_PER_ENTRY;
            bytes += item.value.len() + 64;
            has_room
        });
        behind.map(|(place, item)| (*place, item.clone())).collect()
    }
}

impl Granting for Queue {
    type Grant = Given;
    type Leave = Leave;

    fn cancel(request: Sequence) -> Leave {
        Leave { request, because: Returned::Cancelled }
    }

    fn told(event: QueueEvent) -> Option<GrantEvent<Given>> {
        match event {
            QueueEvent::Grant(event) => Some(event),
            QueueEvent::Added(_) | QueueEvent::Removed(_) | QueueEvent::Deleted => None,
        }
    }
}
