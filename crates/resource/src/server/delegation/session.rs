//! The replicated state of one delegated session, and its deadlines.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use atomix_protocol::{ClusterTime, InstanceId, SessionId, codec, limits};
use atomix_session::Context as EntryContext;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::state::delegation::Absence;
use crate::wire::delegation::{Call, Name, Origin, wake_address};
use crate::wire::receipts::{Hash, hash};

/// Maximum time for which a request keeps its place, or a grant waits, without a poll. Other clients may wait
/// that long for a gateway that has died.
pub(super) const LINGER: Duration = Duration::from_secs(2);
/// Time that a new leader gives sessions and waits. Within that time, a gateway has either reconnected or lost its
/// own session.
pub(super) const LEADER_CHANGE_GRACE: Duration = limits::SESSION_TIMEOUT;
/// Number of ended takes for which a session recognises a repeated request. As many empty ones come on top.
const REMEMBERED: usize = 1_024;
/// Maximum number of polls of one request. A poll that is displaced gets no event, and learns the result when it resumes.
const MAX_POLLS: usize = 8;

/// A delegated session. Snapshots contain the fields of this file's types in their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delegate {
    pub(super) secret: Hash,
    pub(super) caller: Hash,
    pub(super) origin: Origin,
    pub(super) ttl_ms: u64,
    /// Length of a promise: the time to live, but at most the session timeout that the leader has granted.
    pub(super) promise_ms: u64,
    /// Invariant: no promise ends after this time plus `promise_ms`.
    pub(super) last_request: ClusterTime,
    /// The session stays until then although no request shows it: a new leader gives gateways the time to
    /// reconnect, and a poll still counts after its gateway has failed to resume it.
    pub(super) kept_until: ClusterTime,
    /// Whether the session answers no request any more, and only waits for the end of its promises.
    pub(super) is_cut_off: bool,
    pub(super) last_number: u64,
    /// By their instances.
    pub(super) holdings: BTreeMap<InstanceId, Holding>,
    pub(super) ended: VecDeque<EndedTake>,
    /// The names of takes that have got nothing. They are apart from `ended`, so that idle polls don't displace
    /// reports.
    pub(super) empty: VecDeque<ShortHash>,
}

/// A grant, or the request for one.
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
    /// The caller has not been promised the grant, although the resource may have given it.
    Asked(Asked),
    Promised(Promised),
}

/// [`Stage`] in a snapshot. The released form of [`Asked`] has no room for a further field.
#[derive(Serialize, Deserialize)]
enum StoredStage {
    Asked(Asked),
    Promised(Promised),
    Returned(Asked),
}

impl From<Stage> for StoredStage {
    fn from(stage: Stage) -> Self {
        match stage {
            Stage::Asked(asked) if asked.has_returned => StoredStage::Returned(asked),
            Stage::Asked(asked) => StoredStage::Asked(asked),
            Stage::Promised(promised) => StoredStage::Promised(promised),
        }
    }
}

impl From<StoredStage> for Stage {
    fn from(stored: StoredStage) -> Self {
        match stored {
            StoredStage::Asked(asked) => Stage::Asked(asked),
            StoredStage::Promised(promised) => Stage::Promised(promised),
            StoredStage::Returned(asked) => Stage::Asked(Asked { has_returned: true, ..asked }),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Asked {
    /// The polls in progress, each with the time by which its gateway resumes it.
    pub(super) polls: Vec<(PollId, ClusterTime)>,
    /// Time at which the request is cancelled.
    pub(super) until: ClusterTime,
    /// Whether a poll has ended an absence. Never set before the level `(0.1.4 absent callers)`.
    #[serde(skip)]
    pub(super) has_returned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Promised {
    pub(super) number: u64,
    /// The number in the first answer. Later answers have greater ones, unless the grant was taken.
    pub(super) first_number: u64,
    /// Until then, only the caller can make the session give the grant back.
    pub(super) until: ClusterTime,
    /// The poll that got the grant, while no other answer has named the grant.
    pub(super) only_poll: Option<PollId>,
    /// Bytes that the grant adds to a renewal.
    pub(super) bytes: u64,
    pub(super) loss: Option<Lost>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lost {
    pub(super) is_revoked: bool,
    pub(super) noticed: ClusterTime,
    pub(super) is_given_back: bool,
}

/// A gateway's own session, and the number of a poll in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PollId(pub(super) SessionId, pub(super) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndedTake {
    pub(super) number: u64,
    /// Hashes of the name with and without its key. The texts could take a megabyte.
    name: ShortHash,
    pub(super) place: ShortHash,
    /// How the caller has ended it, and whether the session still had it then. `None` without a report.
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
    pub(super) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// Returns the end of the promises that the last request has made.
    pub(super) fn promised_until(&self) -> ClusterTime {
        self.last_request.plus(Duration::from_millis(self.promise_ms))
    }

    /// Returns when the session ends without a further request. A poll counts as a request in progress.
    pub(super) fn end(&self) -> ClusterTime {
        if self.is_cut_off {
            return self.promised_until();
        }
        self.idle_since().plus(self.ttl()).max(self.kept_until)
    }

    /// Returns the time of the last request, or the end of the last poll.
    fn idle_since(&self) -> ClusterTime {
        let polls = self.holdings.values().filter_map(|holding| holding.asked()?.polled_until());
        polls.fold(self.last_request, Ord::max)
    }

    /// Gives gateways the time to find a new leader. All leaders together add at most one grace period to a
    /// deadline, so a dead caller ends although leaders keep changing. A deadline that has passed stays, because
    /// the caller may have learned of it.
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
                    // The time of the last poll is not kept, so only the first leader of a series counts.
                    None if is_protected => continue,
                    None => postponed(now),
                };
                asked.until = asked.until.max(until);
            }
        }
    }

    /// Returns the next time at which the session or one of its holdings needs the registry.
    pub(super) fn due(&self) -> ClusterTime {
        self.holdings.values().filter_map(|holding| holding.due(self.ttl())).fold(self.end(), Ord::min)
    }

    /// Returns the holding with a name, unless it is lost.
    pub(super) fn find(&self, name: &Name) -> Option<InstanceId> {
        let found =
            self.holdings.iter().find(|(_, holding)| holding.name == *name && holding.loss().is_none());
        found.map(|(instance, _)| *instance)
    }

    /// Returns the grants with their instances, lost ones too.
    pub(super) fn grants(&self) -> impl Iterator<Item = (InstanceId, &Name, &Promised)> {
        self.holdings
            .iter()
            .filter_map(|(instance, holding)| Some((*instance, &holding.name, holding.promised()?)))
    }

    /// Returns whether a take has used its key. A late repetition would take a task that no caller expects.
    pub(super) fn has_used(&self, name: &Name) -> bool {
        if name.key.is_none() {
            return false;
        }
        let hash = ShortHash::of(name);
        self.empty.contains(&hash)
            || self.ended.iter().any(|ended| ended.name == hash)
            || self.holdings.values().any(|holding| holding.name == *name)
    }

    /// Notes that the caller is told that a take has got nothing.
    pub(super) fn note_empty(&mut self, name: &Name) {
        if name.key.is_some() && !self.has_used(name) {
            remember(&mut self.empty, ShortHash::of(name));
        }
    }

    /// Removes a grant, and remembers how it has ended if it was taken.
    pub(super) fn retire(&mut self, instance: InstanceId, report: Option<(u8, bool)>) {
        if let Some(Holding { name, stage: Stage::Promised(Promised { number, .. }), .. }) =
            self.holdings.remove(&instance)
            && name.key.is_some()
        {
            let (name, place) = (ShortHash::of(&name), ShortHash::of_place(&name));
            remember(&mut self.ended, EndedTake { number, name, place, report });
        }
    }

    /// Returns whether the session may have forgotten how a take has ended.
    pub(super) fn forgets_takes(&self) -> bool {
        self.ended.len() >= REMEMBERED
    }
}

impl Holding {
    pub(super) fn asked(&self) -> Option<&Asked> {
        if let Stage::Asked(asked) = &self.stage { Some(asked) } else { None }
    }

    /// Returns the absence of a request for which no poll waits.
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

    /// Returns when a request is cancelled, or a lost grant is given back or forgotten.
    pub(super) fn due(&self, ttl: Duration) -> Option<ClusterTime> {
        match &self.stage {
            Stage::Asked(asked) => Some(asked.until),
            // A caller that renews in time hears of the loss more than once.
            Stage::Promised(Promised { until, loss, .. }) => {
                loss.map(|loss| if loss.is_given_back { loss.noticed.plus(2 * ttl) } else { *until })
            }
        }
    }

    /// Notes that the grant must not be promised any more.
    pub(super) fn lose(&mut self, now: ClusterTime, is_revoked: bool) {
        match &mut self.stage {
            Stage::Asked(asked) => asked.until = now,
            Stage::Promised(promised) => {
                promised.loss.get_or_insert(Lost { is_revoked, noticed: now, is_given_back: false });
            }
        }
    }

    /// Makes the gateways resume their polls.
    pub(super) fn wake(&self, cx: &mut EntryContext<'_>) {
        let polls = self.asked().into_iter().flat_map(|asked| &asked.polls);
        let to = Vec::from_iter(polls.map(|(PollId(gateway, number), _)| (*gateway, wake_address(*number))));
        if !to.is_empty() {
            cx.publish(to, Bytes::new());
        }
    }
}

impl Asked {
    /// Returns the end of the last poll in progress.
    fn polled_until(&self) -> Option<ClusterTime> {
        self.polls.iter().map(|(_, until)| *until).max()
    }

    /// Continues a poll until a time, or ends it. The request outlasts its last poll by `linger`.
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
