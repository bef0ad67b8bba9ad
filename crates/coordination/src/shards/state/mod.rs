//! Runs on servers: the replicated state of shards.
//!
//! | file | job |
//! |---|---|
//! | `members` | processes join and leave, and members outlast them for a grace period |
//! | `quotas`, `balance` | decide how many shards each member gets, and which ones |
//! | `grants` | moves a shard to that member in two steps |
//! | `health` | lends a shard that keeps failing to another member |
//! | `newcomers` | lets new names wait while an instance keeps returning under such names |
//! | `releases` | recognizes deployments, and releases that are not part of a crash loop |
//! | `legacy` | what 0.1.3 did instead of `health`, and how 0.1.5 treated waiting members |
//! | `reports` | queries, and the table that watchers copy |
//!
//! A claim or a release costs the logarithm of the number of shards. Only a change of the members or of the
//! layout, or a review of failures, visits all shards.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod balance;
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

pub(super) use self::health::ERROR_BYTES;
use self::health::Health;
use super::layout::{Layout, ShardId};
use super::op::{
    Departure, Key, Row, SetLayout, ShardsEvent, ShardsOperations, ShardsRefusal, Terms, Unwatch, Watch,
};

/// Maximum number of grants of an ended session that one log entry takes back. Each is an event for every watcher.
const GRANTS_PER_SLICE: usize = 256;
/// About the bytes of a shard without a name in a snapshot.
const SLOT_BYTES: usize = 12;
/// Memory of the first nodes of the maps.
const NODES_MEMORY: usize = 4 << 10;

/// Identifies a member: the index of the entry in which its name first joined.
type MemberId = Index;

/// The server-side state of a shards resource: its shards, its members, and the current owner of each shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Shards {
    /// Number of shards. `None` if they have names.
    count: Option<u32>,
    /// The `count` under which the present grants were made. While the two differ, nothing is granted,
    /// because one key could then have two owners.
    granted_count: Option<u32>,
    /// Whether a command has set the layout.
    is_layout_set: bool,
    #[serde(with = "atomix_resource::ordered")]
    slots: OrdMap<ShardId, Slot>,
    #[serde(with = "atomix_resource::ordered")]
    members: OrdMap<MemberId, Member>,
    /// End of the grace period of each member without a process.
    absences: Deadlines<MemberId>,
    /// The processes, by their `Join`.
    #[serde(with = "atomix_resource::ordered")]
    processes: OrdMap<Caller, Process>,
    /// The grants. That of a shard which the layout has lost stays until its release.
    #[serde(with = "atomix_resource::ordered")]
    grants: OrdMap<ShardId, Grant>,
    /// The shard of each grant, by its `Claim`.
    #[serde(with = "atomix_resource::ordered")]
    claims: OrdMap<Caller, ShardId>,
    /// The token of each grant.
    #[serde(with = "atomix_resource::ordered")]
    tokens: OrdMap<Index, ()>,
    last_token: Index,
    watchers: Watchers<()>,
    /// Set by a forced deletion: nothing is granted any more, and the resource goes with the last grant.
    is_deleting: bool,
    /// Bytes of the names of the shards.
    name_bytes: u32,
    /// Bytes of the names and data of the processes.
    process_bytes: u32,
    /// Empty until a process has terms. So long the snapshot has the released form.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "read_last")]
    supervision: Supervision,
}

/// What follows from the terms of processes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Supervision {
    /// The terms of the processes that have any, each with the time at which the process became active.
    #[serde(with = "atomix_resource::ordered")]
    terms: OrdMap<Caller, (Terms, ClusterTime)>,
    /// Deadlines of the recalled grants, by their `Claim`.
    hand_overs: Deadlines<Caller>,
    /// The end of the time for which a deployment holds the balance back.
    deployment: Deadlines<()>,
    legacy: legacy::Health,
    /// Empty before `Feature::Evidence`, so that 0.1.3 can read the snapshot.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "read_last")]
    health: Health,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a last field, which a snapshot may have left out. Corrupt bytes are still refused, because a restored
/// state must give the same bytes again.
fn read_last<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(deserializer).unwrap_or_default())
}

/// The assignment of one shard.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Slot {
    member: Option<MemberId>,
    /// The entry that last assigned or released the shard.
    since: Index,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Member {
    name: String,
    /// The active process. `None` during the grace period.
    process: Option<Caller>,
}

/// An active process, a standby, or a process that has left and still holds shards.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Process {
    name: String,
    data: Bytes,
    grace_ms: u64,
    joined: Index,
    has_left: bool,
    /// Number of its grants.
    grants: u32,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Grant {
    process: Caller,
    member: MemberId,
    token: Index,
    /// Whether the process was asked to give the shard back.
    is_recalled: bool,
    /// Whether the process was told that it has lost the shard.
    is_revoked: bool,
}

impl Shards {
    /// Replaces the shards. Those that stay keep their members.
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

    /// Publishes a row of the table of owners to the watchers.
    fn tell(&mut self, cx: &mut Context<'_>, key: Key, row: Option<Row>) {
        self.watchers.tell(cx, [()], &ShardsEvent::Changed(key, row));
    }
}

/// Returns the entries of one session in a table whose keys are commands.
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
        // A process that hangs would not return within its grace period.
        let departure =
            if self.has_missed_deadline(session) { Departure::HandOver } else { Departure::Restart };
        self.depart(cx, &processes, departure, true);
        let claims = of_session(&self.claims, session).map(|(claim, _)| *claim);
        let claims = Vec::from_iter(claims.take(GRANTS_PER_SLICE));
        self.release(cx, &claims);
        if claims.len() < GRANTS_PER_SLICE { watches } else { Slice::More }
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(member) = self.absences.next_due(cx, timer) {
            self.remove_member(cx, member);
            self.follow_deployment(cx, member);
        }
        self.end_waits(cx, timer);
        let mut is_of_hand_over = false;
        while let Some(claim) = self.supervision.hand_overs.next_due(cx, timer) {
            self.enforce_hand_over(cx, claim);
            is_of_hand_over = true;
        }
        // The end of a deployment and a review only need the balance.
        while self.supervision.deployment.next_due(cx, timer).is_some() {}
        while self.supervision.health.review.next_due(cx, timer).is_some() {}
        self.review_records(cx, timer);
        if !is_of_hand_over {
            self.rebalance(cx, None);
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

/// The hooks.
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

    /// A later grant of another shard says nothing about a token. So a token passes only while it is held.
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
        self.is_layout_set = true;
        self.lay_out(layout, cx.index());
        self.rebalance(cx, None);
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
