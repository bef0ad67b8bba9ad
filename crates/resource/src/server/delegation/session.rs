//! The replicated state of one delegated session, and its deadlines.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use atomix_protocol::{ClusterTime, InstanceId, SessionId, codec, limits};
use atomix_session::Context as EntryContext;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::state::delegation::Absence;
use crate::wire::delegation::{Call, Name, Origin, wake_address};
use crate::wire::idempotency::{Hash, hash};

/// The maximum time for which a request is kept when no gateway is polling for it, whether it is still queued
/// or was already granted. If a gateway crashes, other clients may be blocked for this long.
pub(super) const LINGER: Duration = Duration::from_secs(2);
/// The extra time that sessions and waiting requests get after a leader change. This is the default session
/// timeout, within which a gateway either reconnects or loses its own session.
pub(super) const LEADER_CHANGE_GRACE: Duration = limits::SESSION_TIMEOUT;
/// How many finished requests for tasks a session remembers, so that it can recognize retries. The limit
/// applies separately to requests that got a task and to those that didn't.
const REMEMBERED: usize = 1_024;
/// The maximum number of concurrent polls for one request. Beyond that, the oldest poll is dropped. A dropped
/// poll gets no wake-up event, so its gateway learns the result only when it resumes the poll.
pub(super) const MAX_POLLS: usize = 8;
/// The memory of one holding in its session and in the registry's tables of instances, without its path.
const HOLDING_MEMORY: usize = 768;
/// The unused part of the first tree node for a session's holdings, which has space for eleven.
const NODE_MEMORY: usize = 10 * size_of::<(InstanceId, Holding)>();

/// A delegated session. Snapshots store the fields of this module's types in order, so don't reorder them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delegate {
    pub(super) secret: Hash,
    pub(super) caller: Hash,
    pub(super) origin: Origin,
    pub(super) ttl_ms: u64,
    /// The maximum time for which the caller may rely on its grants after each request, in milliseconds. This
    /// is the session's TTL, capped at the session timeout that the leader approved.
    pub(super) promise_ms: u64,
    /// The time when the caller's last request was applied. Invariant: the caller was never told that it may
    /// rely on a grant for more than `promise_ms` after this time.
    pub(super) last_request: ClusterTime,
    /// The session stays open until at least this time, even without requests. The time is extended after a
    /// leader change or a stall, and when a poll is dropped because its gateway didn't resume it.
    pub(super) kept_until: ClusterTime,
    /// Whether the session rejects all requests except `Close`. Such a session stays open only for as long as
    /// the caller may still be relying on its grants.
    pub(super) is_cut_off: bool,
    /// The number that was most recently assigned to a grant.
    pub(super) last_number: u64,
    /// The session's grants and requests, each keyed by the instance that was opened for it.
    pub(super) holdings: BTreeMap<InstanceId, Holding>,
    /// The task grants that ended most recently, oldest first.
    pub(super) ended: VecDeque<EndedTake>,
    /// The hashed names of recent requests for a task that didn't get one. They are kept separate from
    /// `ended` so that an idle worker's polls don't evict the records of finished tasks.
    pub(super) empty: VecDeque<ShortHash>,
}

/// A lock, permit or other grant that the session holds or has requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holding {
    pub(super) name: Name,
    pub(super) terms: Hash,
    pub(super) cancel: Call,
    pub(super) release: Call,
    pub(super) is_released_at_close: bool,
    pub(super) stage: Stage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredStage", into = "StoredStage")]
pub(super) enum Stage {
    /// The caller hasn't been told that it holds the grant, although the resource may already have granted
    /// the request.
    Asked(Asked),
    Promised(Promised),
}

/// The snapshot format of [`Stage`]. The released formats can't gain a field, so `has_returned` and
/// `watchers` are stored in separate variants.
#[derive(Serialize, Deserialize)]
enum StoredStage {
    Asked(Asked),
    Promised(Promised),
    Returned(Asked),
    Watched(Vec<PollId>, Promised),
}

impl From<Stage> for StoredStage {
    fn from(stage: Stage) -> Self {
        match stage {
            Stage::Asked(asked) if asked.has_returned => StoredStage::Returned(asked),
            Stage::Asked(asked) => StoredStage::Asked(asked),
            Stage::Promised(promised) if promised.watchers.is_empty() => StoredStage::Promised(promised),
            Stage::Promised(promised) => StoredStage::Watched(promised.watchers.clone(), promised),
        }
    }
}

impl From<StoredStage> for Stage {
    fn from(stored: StoredStage) -> Self {
        match stored {
            StoredStage::Asked(asked) => Stage::Asked(asked),
            StoredStage::Promised(promised) => Stage::Promised(promised),
            StoredStage::Returned(asked) => Stage::Asked(Asked { has_returned: true, ..asked }),
            StoredStage::Watched(watchers, promised) => Stage::Promised(Promised { watchers, ..promised }),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Asked {
    /// The polls in progress, each with the time by which its gateway should resume it.
    pub(super) polls: Vec<(PollId, ClusterTime)>,
    /// The time when the request will be canceled unless it is polled again.
    pub(super) until: ClusterTime,
    /// Whether the request was polled again after a period without any poll. This is always `false` until the
    /// `(0.1.4 absent callers)` feature is enabled.
    #[serde(skip)]
    pub(super) has_returned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Promised {
    /// The grant's current number. Only a release with this number takes effect.
    pub(super) number: u64,
    /// The number that the grant had when it was first reported to the caller. Each later `Ask` or `Resume`
    /// action increases `number`, unless the grant is for a task. Renewing the session doesn't change it.
    pub(super) first_number: u64,
    /// The caller may rely on the grant until this time. Before then, the session releases the grant only if
    /// the caller asks it to.
    pub(super) until: ClusterTime,
    /// The poll whose response first reported the grant. Reset to `None` once any other response includes the
    /// grant.
    pub(super) only_poll: Option<PollId>,
    /// The size of this grant in a renewal response, in bytes.
    pub(super) bytes: u64,
    pub(super) loss: Option<Lost>,
    /// The polls to wake at the session's next event. This is always empty until the `(0.3.0 http shards)`
    /// feature is enabled.
    #[serde(skip)]
    pub(super) watchers: Vec<PollId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lost {
    pub(super) is_revoked: bool,
    pub(super) noticed: ClusterTime,
    pub(super) is_given_back: bool,
}

/// Identifies a poll by the gateway's own session and the poll's number within that session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PollId(pub(super) SessionId, pub(super) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndedTake {
    pub(super) number: u64,
    /// The hash of the request's name. `place` is the hash of the same name without its key. We store hashes
    /// because the full strings could take up a megabyte per session.
    name: ShortHash,
    pub(super) place: ShortHash,
    /// The code that the caller sent to end the task's grant, and whether the session still held the task at
    /// that point. `None` if the task was lost without the caller ending it.
    pub(super) report: Option<(u8, bool)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShortHash([u8; 8]);

impl ShortHash {
    fn of(value: &impl Serialize) -> Self {
        let hash = hash([codec::to_bytes(value)]);
        ShortHash(std::array::from_fn(|position| hash[position]))
    }

    pub(super) fn of_place(name: &Name) -> Self {
        ShortHash::of(&(name.kind, &name.path))
    }
}

fn remember<T>(latest: &mut VecDeque<T>, item: T) {
    if latest.len() >= REMEMBERED {
        latest.pop_front();
    }
    latest.push_back(item);
}

impl Delegate {
    /// Estimates the memory of the session's grants and requests, in bytes.
    pub(super) fn memory(&self) -> u64 {
        let holdings = self.holdings.values().map(|holding| HOLDING_MEMORY + holding.name.path.len());
        if self.holdings.is_empty() { 0 } else { (NODE_MEMORY + holdings.sum::<usize>()) as u64 }
    }

    pub(super) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// Returns the latest time until which the caller may rely on its grants, based on its last request.
    pub(super) fn promised_until(&self) -> ClusterTime {
        self.last_request.plus(Duration::from_millis(self.promise_ms))
    }

    /// Returns when the session will end if no more requests arrive. A poll counts as a request in progress.
    pub(super) fn end(&self) -> ClusterTime {
        if self.is_cut_off {
            return self.promised_until();
        }
        self.idle_since().plus(self.ttl()).max(self.kept_until)
    }

    /// Returns the time of the last request or the end of the last poll, whichever is later.
    fn idle_since(&self) -> ClusterTime {
        let polls = self.holdings.values().filter_map(|holding| holding.asked()?.polled_until());
        polls.fold(self.last_request, Ord::max)
    }

    /// Postpones the session's deadlines to give gateways time to find a new leader.
    ///
    /// All leader changes together add at most one grace period to a deadline, so a dead caller's session
    /// ends even if the leader keeps changing. A deadline that has passed isn't extended, because the caller
    /// may already know that it passed.
    pub(super) fn postpone(&mut self, now: ClusterTime) {
        let postponed = |own_deadline: ClusterTime| now.min(own_deadline).plus(LEADER_CHANGE_GRACE);
        let is_protected = now < self.kept_until;
        if now < self.end() {
            self.kept_until = self.kept_until.max(postponed(self.idle_since().plus(self.ttl())));
        }
        for holding in self.holdings.values_mut() {
            if let Stage::Asked(asked) = &mut holding.stage
                && now < asked.until
            {
                let until = match asked.polled_until() {
                    Some(polled_until) => postponed(polled_until.plus(LINGER)),
                    // We don't know when this request was last polled. If the leader changes several times in
                    // a row, extend the deadline only the first time.
                    None if is_protected => continue,
                    None => postponed(now),
                };
                asked.until = asked.until.max(until);
            }
        }
    }

    /// Postpones the times until which the caller may rely on its grants. Requests that are still waiting
    /// keep their deadlines.
    pub(super) fn postpone_promises(&mut self, by: Duration) {
        self.last_request = self.last_request.plus(by);
        for holding in self.holdings.values_mut() {
            if let Stage::Promised(promised) = &mut holding.stage {
                promised.until = promised.until.plus(by);
            }
        }
    }

    /// Returns the next deadline to handle, which belongs either to the session itself or to one of its
    /// requests or grants.
    pub(super) fn due(&self) -> ClusterTime {
        self.holdings.values().filter_map(|holding| holding.due(self.ttl())).fold(self.end(), Ord::min)
    }

    /// Finds the request or grant with this name, ignoring lost grants.
    pub(super) fn find(&self, name: &Name) -> Option<InstanceId> {
        let found =
            self.holdings.iter().find(|(_, holding)| holding.name == *name && holding.loss().is_none());
        found.map(|(instance, _)| *instance)
    }

    /// Returns the grants that the caller was told about, with their instances and names. Lost grants are
    /// included.
    pub(super) fn grants(&self) -> impl Iterator<Item = (InstanceId, &Name, &Promised)> {
        self.holdings
            .iter()
            .filter_map(|(instance, holding)| Some((*instance, &holding.name, holding.promised()?)))
    }

    /// Returns whether an earlier request for a task already used the key in `name`. A delayed retry must be
    /// rejected, or it would take a task that no caller is waiting for.
    pub(super) fn has_used(&self, name: &Name) -> bool {
        if name.key.is_none() {
            return false;
        }
        let hash = ShortHash::of(name);
        self.empty.contains(&hash)
            || self.ended.iter().any(|ended| ended.name == hash)
            || self.holdings.values().any(|holding| holding.name == *name)
    }

    /// Records that a request for a task didn't get one, so that the request's key can't be used again.
    pub(super) fn note_empty(&mut self, name: &Name) {
        if name.key.is_some() && !self.has_used(name) {
            remember(&mut self.empty, ShortHash::of(name));
        }
    }

    /// Removes a request or grant. If it was for a task that the caller received, remembers how it ended.
    pub(super) fn retire(&mut self, instance: InstanceId, report: Option<(u8, bool)>) {
        if let Some(Holding { name, stage: Stage::Promised(Promised { number, .. }), .. }) =
            self.holdings.remove(&instance)
            && name.key.is_some()
        {
            let (name, place) = (ShortHash::of(&name), ShortHash::of_place(&name));
            remember(&mut self.ended, EndedTake { number, name, place, report });
        }
    }

    /// Returns whether `ended` is full, in which case the session may have forgotten how its older tasks
    /// ended.
    pub(super) fn forgets_takes(&self) -> bool {
        self.ended.len() >= REMEMBERED
    }
}

impl Holding {
    pub(super) fn asked(&self) -> Option<&Asked> {
        if let Stage::Asked(asked) = &self.stage { Some(asked) } else { None }
    }

    /// Returns `Some` if this is an *absent* request, meaning that no gateway is polling for it.
    pub(super) fn absence(&self) -> Option<Absence> {
        let asked = self.asked().filter(|asked| asked.polls.is_empty())?;
        Some(if asked.has_returned { Absence::Repeated } else { Absence::First })
    }

    pub(super) fn promised(&self) -> Option<&Promised> {
        if let Stage::Promised(promised) = &self.stage { Some(promised) } else { None }
    }

    pub(super) fn loss(&self) -> Option<Lost> {
        self.promised()?.loss
    }

    /// Returns the next deadline. For a request, that is the time to cancel it. For a lost grant, it is the
    /// time to release the grant or, after that, to forget it. Other grants have no deadline.
    pub(super) fn due(&self, ttl: Duration) -> Option<ClusterTime> {
        match &self.stage {
            Stage::Asked(asked) => Some(asked.until),
            // Remember a lost grant for twice the session's TTL, so that a caller that renews on time is told
            // about the loss more than once.
            Stage::Promised(Promised { until, loss, .. }) => {
                loss.map(|loss| if loss.is_given_back { loss.noticed.plus(2 * ttl) } else { *until })
            }
        }
    }

    /// Marks a grant as lost. If the caller hasn't been told about the grant yet, makes the request expire
    /// immediately instead.
    pub(super) fn lose(&mut self, now: ClusterTime, is_revoked: bool) {
        match &mut self.stage {
            Stage::Asked(asked) => asked.until = now,
            Stage::Promised(promised) => {
                promised.loss.get_or_insert(Lost { is_revoked, noticed: now, is_given_back: false });
            }
        }
    }

    /// Sends an event to each gateway that is polling for this request or watching this grant, which tells
    /// the gateway to resume its poll.
    pub(super) fn wake(&self, cx: &mut EntryContext<'_>) {
        let polls = self.asked().into_iter().flat_map(|asked| &asked.polls).map(|(poll, _)| poll);
        let polls = polls.chain(self.promised().into_iter().flat_map(|promised| &promised.watchers));
        let to = Vec::from_iter(polls.map(|PollId(gateway, number)| (*gateway, wake_address(*number))));
        if !to.is_empty() {
            cx.publish(to, Bytes::new());
        }
    }
}

impl Asked {
    /// Returns the latest deadline among the polls in progress.
    fn polled_until(&self) -> Option<ClusterTime> {
        self.polls.iter().map(|(_, until)| *until).max()
    }

    /// Extends a poll to `until`, or ends it if `until` is `None`. The request is kept for `linger` after its
    /// last poll.
    pub(super) fn set_poll(
        &mut self,
        poll: PollId,
        until: Option<ClusterTime>,
        now: ClusterTime,
        linger: Duration,
    ) {
        self.polls.retain(|(other, until)| *other != poll && now < until.plus(linger));
        if self.polls.len() >= MAX_POLLS {
            self.polls.remove(0);
        }
        self.polls.extend(until.map(|until| (poll, until)));
        self.until = self.polls.iter().map(|(_, until)| *until).fold(now, Ord::max).plus(linger);
    }
}
