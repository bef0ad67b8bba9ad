//! The replicated state machine that assigns shards to members. This code runs on the servers.
//!
//! A *member* is a name that shards are assigned to. Each `Join` command adds a *process* under such a name,
//! and at most one of a member's processes is active. A shard's *slot* records which member it is assigned
//! to, while its *grant* records which process currently holds it. The two can disagree, for example while
//! the shard is moving.
//!
//! | Module | Purpose |
//! |---|---|
//! | `members` | Handles processes that join and leave, and keeps absent members for a grace period |
//! | `quotas`, `balance` | Decide how many shards each member gets, and which ones |
//! | `grants` | Moves a shard by recalling it from one process and then offering it to the next |
//! | `health` | Tests a failing shard on another member, and lends it to that member if it works there |
//! | `newcomers` | Detects crash loops, and makes new members wait during them |
//! | `releases` | Detects deployments, and limits how long they keep a member from its share |
//! | `delegated` | Describes memberships and shards to the sessions of HTTP callers |
//! | `legacy` | Keeps the rules of 0.1.6 and older for the log entries of those versions |
//! | `reports` | Responds to queries, and provides the table of owners that watchers copy |
//!
//! Claiming or releasing a shard normally takes logarithmic time in the number of shards. The exception is
//! the last release of a resize, which offers every shard. Changes to the members or the layout, and reviews
//! of failures, also visit every shard.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod balance;
mod delegated;
mod grants;
mod health;
mod legacy;
mod members;
mod newcomers;
mod quotas;
mod releases;
mod reports;
#[cfg(test)]
mod tests;

use atomix_resource::fencing::FenceRefusal;
use atomix_resource::parts::{Deadlines, Watchers};
use atomix_resource::{
    Apply, BadConfiguration, Bytes, Caller, ClusterTime, CommandContext, Context, Deletion, Hooks, Index,
    InstanceId, Participants, Resource, Right, Sequence, SessionId, Slice, StateSize, TimerId, memory,
};
use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize};

pub use self::health::ERROR_BYTES;
use self::health::Health;
use super::layout::{Layout, ShardId};
use super::op::{
    Departure, Key, Row, SetLayout, ShardsEvent, ShardsOperations, ShardsRefusal, Terms, Unwatch, Watch,
};

/// The maximum number of grants that one log entry releases when a session ends. Each release sends an event
/// to every watcher.
const GRANTS_PER_SLICE: usize = 256;
/// The approximate size of one shard in a snapshot, in bytes, excluding its name.
const SLOT_BYTES: usize = 12;
/// The estimated memory that the first nodes of the maps use, in bytes.
const NODES_MEMORY: usize = 4 << 10;

/// Identifies a member by the entry number of the join that created it. Newer members have higher IDs.
type MemberId = Index;

/// The server-side state of a shards resource: its shards, its members, and the current owner of each shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Shards {
    /// The number of shards, or `None` if the shards are named.
    count: Option<u32>,
    /// The value that `count` had when the current owners acquired their shards. While the two values differ,
    /// no shard is granted, because a key could otherwise have two owners.
    granted_count: Option<u32>,
    /// Whether a `SetLayout` command was ever applied.
    is_layout_set: bool,
    #[serde(with = "atomix_resource::ordered")]
    slots: OrdMap<ShardId, Slot>,
    #[serde(with = "atomix_resource::ordered")]
    members: OrdMap<MemberId, Member>,
    /// The time when each absent member's grace period expires.
    absences: Deadlines<MemberId>,
    /// All processes, keyed by their `Join` commands.
    #[serde(with = "atomix_resource::ordered")]
    processes: OrdMap<Caller, Process>,
    /// The grant of each shard that is held. If a shard is removed from the layout, its grant remains until
    /// the holder releases it.
    #[serde(with = "atomix_resource::ordered")]
    grants: OrdMap<ShardId, Grant>,
    /// Maps the `Claim` command of each grant to its shard.
    #[serde(with = "atomix_resource::ordered")]
    claims: OrdMap<Caller, ShardId>,
    /// The fencing tokens of all current grants.
    #[serde(with = "atomix_resource::ordered")]
    tokens: OrdMap<Index, ()>,
    last_token: Index,
    watchers: Watchers<()>,
    /// Whether the resource is being deleted. No more shards are granted, and the deletion completes when the
    /// last grant is released.
    is_deleting: bool,
    /// The combined length of all shard names, in bytes.
    name_bytes: u32,
    /// The combined size of all processes' names and data, in bytes.
    process_bytes: u32,
    /// Omitted from the snapshot while it is empty, so that Atomix versions without this field can read the
    /// snapshot.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "read_last")]
    supervision: Supervision,
}

/// The state for supervising members, which covers stop timeouts, deployments, failures and crash loops.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Supervision {
    /// The `Terms` of each process that sent them. Each entry also has the time when the process became
    /// active or sent its `Terms`, whichever happened later.
    #[serde(with = "atomix_resource::ordered")]
    terms: OrdMap<Caller, (Terms, ClusterTime)>,
    /// The deadline for each shard that its holder was asked to release, keyed by the `Claim` that acquired
    /// the shard.
    hand_overs: Deadlines<Caller>,
    /// The time when rebalancing resumes after the current deployment. Empty if no deployment is in progress.
    deployment: Deadlines<()>,
    legacy: legacy::Health,
    /// Empty until `Feature::Evidence` is enabled, so that 0.1.3 can read the snapshot.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "read_last")]
    health: Health,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Deserializes a trailing field that a snapshot may omit, falling back to the default value on any error.
///
/// A corrupt snapshot is still rejected, because a restored state must encode to the same bytes again.
fn read_last<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(deserializer).unwrap_or_default())
}

/// Records which member a shard is assigned to.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Slot {
    member: Option<MemberId>,
    /// The index of the last log entry that assigned or released the shard.
    since: Index,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Member {
    name: String,
    /// The member's active process, or `None` while the member is absent during its grace period.
    process: Option<Caller>,
}

/// An active process, a standby, or a process that left but still holds shards.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Process {
    name: String,
    data: Bytes,
    grace_ms: u64,
    joined: Index,
    has_left: bool,
    /// The number of shards that the process holds.
    grants: u32,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Grant {
    process: Caller,
    member: MemberId,
    token: Index,
    /// Whether the process was asked to release the shard.
    is_recalled: bool,
    /// Whether the process was told that it lost the shard.
    is_revoked: bool,
}

impl Shards {
    /// Replaces the layout. Shards that are in both the old and the new layout keep their assignments.
    fn lay_out(&mut self, layout: Layout, since: Index) {
        self.count = layout.count();
        let shards = layout.into_shards();
        self.name_bytes = shards.iter().filter_map(ShardId::name).map(|name| name.len() as u32).sum();
        let slot = |shard: &ShardId| self.slots.get(shard).copied().unwrap_or(Slot { member: None, since });
        self.slots = shards.into_iter().map(|shard| (shard.clone(), slot(&shard))).collect();
    }

    fn terms_of(&self, process: Caller) -> Option<&Terms> {
        self.supervision.terms.get(&process).map(|(terms, _)| terms)
    }

    /// Returns the layout for use in an export. The flag is `true` if a client set the layout after the
    /// shards were created.
    #[doc(hidden)]
    #[must_use]
    pub fn exported(&self) -> (Layout, bool) {
        let names = || Layout::names(self.slots.keys().filter_map(ShardId::name));
        (self.count.map_or_else(names, Layout::Count), self.is_layout_set)
    }

    fn is_resizing(&self) -> bool {
        self.count != self.granted_count
    }

    /// Tells the watchers that a row in the table of owners changed. `None` means that the row was removed.
    fn tell(&mut self, cx: &mut Context<'_>, key: Key, row: Option<Row>) {
        self.watchers.tell(cx, [()], &ShardsEvent::Changed(key, row));
    }
}

/// Returns the entries of `table` that belong to commands from `session`.
fn of_session<V: Clone>(
    table: &OrdMap<Caller, V>,
    session: SessionId,
) -> impl Iterator<Item = (&Caller, &V)> {
    let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
    table.range(first..).take_while(move |(caller, _)| caller.session == session)
}

impl Resource for Shards {
    const KIND: &'static str = "std/shards";
    const RIGHT: Right = Right::Own;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        judge_token: Self::judge_token,
        leader_changed: Some(Self::leader_changed),
        revoke_one: Some(Self::revoke_one),
        is_revoked: Some(Self::is_revoked),
        holdable: Some(Self::HOLDABLE),
        offers: Some(Self::offers),
        ..Hooks::NONE
    };
    type Operations = ShardsOperations;
    type Configuration = Option<Layout>;
    type Event = ShardsEvent;

    fn create(layout: Option<Layout>) -> Result<Self, BadConfiguration> {
        let layout = layout.filter(|layout| layout.check().is_ok()).ok_or(BadConfiguration)?;
        let mut shards = Shards { granted_count: layout.count(), ..Shards::default() };
        shards.lay_out(layout, Index::ZERO);
        Ok(shards)
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let watches = self.watchers.end_session(session);
        let processes = Vec::from_iter(of_session(&self.processes, session).map(|(process, _)| *process));
        // A process that missed its deadline is presumably hung, and wouldn't return within a grace period.
        // Move its shards without one.
        let departure =
            if self.has_missed_deadline(session) { Departure::HandOver } else { Departure::Restart };
        self.depart(cx, &processes, departure, true);
        let claims = of_session(&self.claims, session).map(|(claim, _)| *claim);
        let claims = Vec::from_iter(claims.take(GRANTS_PER_SLICE));
        self.release(cx, &claims);
        if claims.len() < GRANTS_PER_SLICE { watches } else { Slice::More }
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.adopt_legacy_members(cx);
        while let Some(member) = self.absences.next_due(cx, timer) {
            self.remove_member(cx, member);
            self.note_departure(cx, member);
        }
        let mut due = self.end_waits(cx, timer);
        due.extend(std::iter::from_fn(|| self.newcomers_mut().shortfalls.next_due(cx, timer)));
        let mut is_of_hand_over = false;
        while let Some(claim) = self.supervision.hand_overs.next_due(cx, timer) {
            self.enforce_hand_over(cx, claim);
            is_of_hand_over = true;
        }
        // When a deployment ends or a health review is due, the rebalancing below does all the work.
        while self.supervision.deployment.next_due(cx, timer).is_some() {}
        while self.supervision.health.review.next_due(cx, timer).is_some() {}
        self.review_records(cx, timer);
        if !is_of_hand_over {
            self.rebalance_for(cx, None, &due);
        }
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        if !force && !self.processes.is_empty() {
            return Deletion::InUse;
        }
        self.is_deleting = true;
        let claims = Vec::from_iter(self.claims.keys().copied());
        self.revoke(cx, &claims, cx.index());
        cx.publish(self.processes.keys().copied().chain(self.watchers.all()), &ShardsEvent::Deleted);
        if self.grants.is_empty() { Deletion::Now } else { Deletion::Later }
    }

    fn held_tokens(&self) -> Option<Vec<Index>> {
        Some(self.tokens.keys().copied().collect())
    }

    fn revocable_grants(&self, session: Option<SessionId>) -> Option<Vec<(Caller, Index)>> {
        let with_token = |(claim, shard): (&Caller, &ShardId)| Some((*claim, self.grants.get(shard)?.token));
        Some(match session {
            Some(session) => of_session(&self.claims, session).filter_map(with_token).collect(),
            None => self.claims.iter().filter_map(with_token).collect(),
        })
    }

    fn revoke_grants(&mut self, cx: &mut Context<'_>, session: SessionId, through: Index) {
        let claims = Vec::from_iter(of_session(&self.claims, session).map(|(claim, _)| *claim));
        self.revoke(cx, &claims, through);
    }

    fn participants(&self, list: &mut Participants) {
        self.list_in(list);
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Shards {
    fn state_size(&self) -> StateSize {
        let bytes = self.slots.len() * SLOT_BYTES + self.name_bytes as usize + self.process_bytes as usize;
        let requests = self.members.len()
            + self.processes.len()
            + self.grants.len()
            + self.watchers.len()
            + self.supervision.legacy.len()
            + self.supervision.health.cases.len();
        let names = if self.count.is_some() { 0 } else { self.slots.len() * memory::ALLOCATION };
        let slots = memory::tree::<(ShardId, Slot)>(self.slots.len()) + names;
        let members =
            self.members.len() * super::NAME_BYTES + memory::deadlines::<MemberId>(self.absences.len());
        let memory = NODES_MEMORY + slots + members + self.name_bytes as usize + self.process_bytes as usize;
        StateSize::new(self.slots.len(), bytes).with_memory(memory).with_requests(requests)
    }

    /// Accepts a fencing token only while its grant is held.
    ///
    /// Comparing with the newest token isn't enough, because that token may belong to a different shard.
    fn judge_token(&self, token: Index) -> Option<Result<(), FenceRefusal>> {
        Some(if self.tokens.contains_key(&token) {
            Ok(())
        } else if token < self.last_token {
            Err(FenceRefusal::OutOfDate { token, greatest: self.last_token })
        } else {
            Err(FenceRefusal::NotAToken)
        })
    }
}

impl Apply<SetLayout> for Shards {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        SetLayout { layout }: SetLayout,
    ) -> Result<(), ShardsRefusal> {
        layout.check()?;
        self.adopt_legacy_members(cx);
        self.is_layout_set = true;
        self.lay_out(layout, cx.index());
        self.rebalance(cx);
        Ok(())
    }
}

impl Apply<Watch> for Shards {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Watch) {
        let watcher = cx.caller();
        self.watchers.add(watcher, ());
        if self.is_deleting {
            cx.publish([watcher], &ShardsEvent::Deleted);
        }
    }
}

impl Apply<Unwatch> for Shards {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unwatch { watch }: Unwatch) {
        self.watchers.remove(Caller { sequence: watch, ..cx.caller() });
    }
}
