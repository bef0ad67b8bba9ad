//! The replicated state of a group: its members, their tasks and its watchers.
//!
//! In this module, a *client* is one resource instance of one session. A client can be at most one member,
//! and can serve tasks whether or not it has joined yet. The `table` module stores the unfinished tasks, and
//! the `tasks` module delivers them.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub(super) mod table;
mod tasks;

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use atomix_resource::delegation::{Commands, Held, Holdable, Standing};
use atomix_resource::grant::{GrantEvent, Granting};
use atomix_resource::parts::{Deadlines, Watchers};
use atomix_resource::{
    Answer, Apply, BadConfiguration, Bytes, Caller, CommandContext, Content, Context, Deletion, Fact, Hooks,
    InstanceId, Measure, Operation, Participants, QueryContext, Resource, Right, Sequence, SessionId,
    SizeChange, Slice, StateSize, TimerId, memory,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::table::Tasks;
use super::op::{
    Cancel, GroupEvent, GroupOperations, How, Join, JoinRefusal, Leave, Leaving, Listed, Members, Remove,
    SetData, Stalls, Status, TaskEnd, Unwatch, Watch,
};

/// The maximum length of a member ID, in bytes.
const ID_BYTES: usize = 256;
/// The maximum combined size of all members, including their IDs, data and overhead.
const DATA_BYTES: usize = 1 << 20;
/// The overhead that counts toward each member's size, in addition to its ID and data.
const MEMBER_BYTES: usize = 64;
/// The estimated memory for the first nodes of a group's maps.
const NODES_MEMORY: usize = 4 << 10;
/// An existing persistent member can rejoin with up to this many bytes of data even when the cluster is at
/// its memory quota, and even if its previous data was smaller.
const RETURNING_BYTES: usize = 1 << 10;
/// When a session ends, each log entry cleans up at most this many of its `Client` records. The session's
/// tasks need no such batching, because the number of tasks in a group is already limited.
const PER_SLICE: usize = 128;
/// A page of members is full once it reaches this many bytes. The last member on a page may push it over this
/// size.
const PAGE_BYTES: usize = 64 << 10;

/// Returns whether `page` isn't full, which means that no more members follow it.
pub(super) fn is_last_page(page: &[(String, Listed)]) -> bool {
    page.iter().map(|(id, member)| id.len() + member.data.len() + MEMBER_BYTES).sum::<usize>() < PAGE_BYTES
}

/// The server-side state of a group: its members, their tasks and the clients that are watching it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Group {
    #[serde(with = "atomix_resource::ordered")]
    members: OrdMap<String, Member>,
    /// The combined size of all members, as measured by `Member::size`.
    bytes: usize,
    /// The clients that are members or are serving tasks.
    #[serde(with = "atomix_resource::ordered")]
    clients: OrdMap<(SessionId, InstanceId), Client>,
    /// The time when each dead member will be removed, keyed by member ID.
    forget: Deadlines<String>,
    tasks: Tasks,
    watchers: Watchers<()>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Member {
    data: Bytes,
    /// The caller of the member's most recent `Join` command.
    client: Caller,
    /// How long a persistent member may be dead before it is removed, in milliseconds. `Some(None)` means
    /// that there is no limit, and `None` means that the member is temporary.
    persistence: Option<Option<u64>>,
    status: Status,
    /// The client's previous resource instance, if it rejoined after a session recovery.
    ///
    /// If the client loses its session again before it receives the response, its next attempt names the same
    /// previous instance. This field lets the group recognize that it is still the same client.
    before: Option<InstanceId>,
    /// Whether a member with this ID existed before this client joined. If so, undoing the join marks the
    /// member as dead instead of removing it.
    was_there: bool,
}

/// A resource instance that is a member, serves tasks, or both.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Client {
    member: Option<String>,
    serves: Serves,
}

/// Whether a client serves tasks, and which ones.
///
/// Older servers store an `Option<Serving>` here, so the first two variants must encode like `None` and
/// `Some`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) enum Serves {
    #[default]
    Nothing,
    /// The client serves tasks but has never sent a [`Report`](super::op::Report). Its tasks are handled in
    /// the original way, which servers of all versions support (L8).
    Legacy(Serving),
    Reporting(Serving, Stalls),
}

impl Serves {
    fn serving(&self) -> Option<&Serving> {
        match self {
            Serves::Nothing => None,
            Serves::Legacy(serving) | Serves::Reporting(serving, _) => Some(serving),
        }
    }

    fn stalls(&self) -> Option<&Stalls> {
        match self {
            Serves::Nothing | Serves::Legacy(_) => None,
            Serves::Reporting(_, stalls) => Some(stalls),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Serving {
    /// The sequence number of the `Serve` command.
    pub(super) serve: Sequence,
    /// The names of the task types that the client has handlers for.
    pub(super) names: BTreeSet<String>,
}

impl Member {
    fn size(&self, id: &str) -> usize {
        id.len() + self.data.len() + MEMBER_BYTES
    }

    fn listed(&self) -> Listed {
        Listed { data: self.data.clone(), status: self.status }
    }
}

/// Returns the key that identifies a caller's client in `Group::clients`.
fn instance_of(caller: Caller) -> (SessionId, InstanceId) {
    (caller.session, caller.instance)
}

impl Group {
    /// Returns the member ID of `client`, or `None` if it isn't a member.
    fn member_of(&self, client: (SessionId, InstanceId)) -> Option<String> {
        self.clients.get(&client)?.member.clone()
    }

    /// Sends the watchers the current state of the member `id`, or tells them that it left.
    fn tell(&mut self, cx: &mut Context<'_>, id: &str) {
        let event = match self.members.get(id) {
            Some(member) => GroupEvent::Member(id.to_owned(), member.listed()),
            None => GroupEvent::Left(id.to_owned()),
        };
        self.watchers.tell(cx, [()], &event);
    }

    /// Adds or replaces the member `id`, and notifies the watchers. Returns `false` if the member doesn't fit
    /// in the group.
    fn put(&mut self, cx: &mut Context<'_>, id: &str, member: Member) -> bool {
        let before = self.members.get(id).map_or(0, |before| before.size(id));
        let bytes = self.bytes - before + member.size(id);
        if bytes > DATA_BYTES {
            return false;
        }
        self.bytes = bytes;
        self.members.insert(id.to_owned(), member);
        self.tell(cx, id);
        true
    }

    /// Detaches the member `id` from its client, before the member is removed or marked as dead. The tasks
    /// that were already delivered to the client are lost.
    fn detach(&mut self, cx: &mut Context<'_>, id: &str) {
        let Some(client) = self.members.get(id).map(|member| member.client) else { return };
        if self.member_of(instance_of(client)).as_deref() == Some(id) {
            self.update(instance_of(client), |client| client.member = None);
            self.abandon_in_progress(cx, id, client);
            self.lose_in_progress(cx, id);
        }
    }

    /// Applies `change` to a client's record, which exists only while the client is a member or serves tasks.
    fn update(&mut self, client: (SessionId, InstanceId), change: impl FnOnce(&mut Client)) {
        let state = self.clients.entry(client).or_default();
        change(state);
        if state.member.is_none() && state.serves.serving().is_none() {
            self.clients.remove(&client);
        }
    }

    /// Removes a member and fails its unfinished tasks. Returns whether the member existed.
    fn remove(&mut self, cx: &mut Context<'_>, id: &str) -> bool {
        self.detach(cx, id);
        let Some(member) = self.members.remove(id) else { return false };
        self.bytes -= member.size(id);
        self.forget.clear(cx, &id.to_owned());
        self.lose_waiting(cx, id, |_| true, &TaskEnd::Lost { may_have_run: false });
        self.tell(cx, id);
        true
    }

    /// Handles the departure of a member's client. A temporary member is removed, and a persistent member is
    /// marked as dead.
    fn gone(&mut self, cx: &mut Context<'_>, id: &str) {
        let Some(mut member) = self.members.get(id).cloned() else { return };
        let Some(forget_after) = member.persistence else {
            self.remove(cx, id);
            return;
        };
        self.detach(cx, id);
        member.status = Status::Dead;
        self.put(cx, id, member);
        if let Some(after) = forget_after {
            self.forget.set(cx, id.to_owned(), Duration::from_millis(after));
        }
        // Keep the scheduled tasks, which wait for the member to return.
        self.lose_waiting(cx, id, |task| !task.is_scheduled, &TaskEnd::Lost { may_have_run: false });
    }

    /// Returns whether a client that is rejoining after a session recovery has lost the member ID `id` to
    /// another client. `before` is the resource instance that the rejoining client used in its previous
    /// session.
    fn has_moved(&self, id: &str, before: InstanceId) -> bool {
        self.members
            .get(id)
            .is_some_and(|member| member.client.instance != before && member.before != Some(before))
    }
}

impl Resource for Group {
    const KIND: &'static str = "std/group";
    const IS_REMOVED_UNUSED: bool = true;
    const CONFIRMS_DELIVERY: bool = true;
    const RIGHT: Right = Right::Own;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        size_change: Self::size_change,
        holdable: Some(Holdable {
            standing: Self::standing,
            commands: Commands {
                requests: &[Join::NUMBER],
                changes: &[SetData::NUMBER],
                endings: &[Leave::NUMBER],
            },
        }),
        ..Hooks::NONE
    };
    type Operations = GroupOperations;
    type Configuration = ();
    type Event = GroupEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Group::default())
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        for _ in 0..PER_SLICE {
            let of_session = (session, InstanceId(0))..=(session, InstanceId(u64::MAX));
            let Some(client) = self.clients.range(of_session).next().map(|(client, _)| *client) else {
                self.caller_ended(cx, session);
                return self.watchers.end_session(session);
            };
            if let Some(id) = self.member_of(client) {
                self.gone(cx, &id);
            }
            self.clients.remove(&client);
        }
        Slice::More
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(id) = self.forget.next_due(cx, timer) {
            self.remove(cx, &id);
        }
        self.send_due(cx, timer);
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _: bool) -> Deletion {
        self.lose_all(cx);
        let of = |(session, instance): &(SessionId, InstanceId)| Caller {
            session: *session,
            instance: *instance,
            sequence: Sequence::ZERO,
        };
        cx.publish(self.clients.keys().map(of).chain(self.watchers.all()), &GroupEvent::Deleted);
        Deletion::Now
    }

    fn is_idle(&self) -> bool {
        self.members.is_empty()
    }

    fn participants(&self, list: &mut Participants) {
        for (id, member) in self.members.iter().filter(|(_, member)| member.status == Status::Alive) {
            list.holder(member.client.session).detail(format!("member {id}"));
        }
        self.watchers.list_in(list);
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Group {
    fn standing(&self, request: Caller) -> Standing {
        let member = self.member_of(instance_of(request));
        member.map_or(Standing::Gone, |id| Standing::Held(Held { details: id.into(), ..Held::default() }))
    }

    fn state_size(&self) -> StateSize {
        let requests = self.members.len() + self.watchers.len() + 3 * self.tasks.all.len();
        let bytes = self.bytes + self.tasks.stored_bytes();
        // Each deadline stores two more copies of the member's ID.
        let deadlines = memory::deadlines::<String>(self.forget.len()) + self.forget.len() * 2 * ID_BYTES;
        let members = self.members.len() * memory::item::<(String, Member)>();
        let memory = NODES_MEMORY + bytes + members + deadlines;
        StateSize::new(self.members.len(), bytes).with_memory(memory).with_requests(requests)
    }

    /// Predicts how much memory a persistent `Join` adds.
    ///
    /// Joins are normally exempt from the quota, but a persistent member outlives its session and therefore
    /// counts as stored data. Rejoining after a session recovery remains exempt, and so does joining as an
    /// existing member whose data is small or doesn't grow.
    fn size_change(&self, measure: Measure, _: Caller, command: u16, body: &Bytes) -> Option<SizeChange> {
        if measure != Measure::Memory || command != Join::NUMBER {
            return None;
        }
        let Ok(Join { how: How::Persistent { id, .. }, data }) = postcard::from_bytes(body) else {
            return None;
        };
        let returns =
            self.members.get(&id).is_some_and(|known| data.len() <= known.data.len().max(RETURNING_BYTES));
        (!returns).then(|| SizeChange::adding(id.len() + data.len() + MEMBER_BYTES))
    }
}

impl Apply<Join> for Group {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Join { how, data }: Join,
    ) -> Result<String, JoinRefusal> {
        let client = cx.caller();
        let present = self.member_of(instance_of(client));
        let before = match &how {
            How::Again { before, .. } => Some(*before),
            _ => None,
        };
        let (id, persistence) = match how {
            How::Temporary => match present.as_ref().and_then(|id| Some((id, self.members.get(id)?))) {
                Some((id, member)) => (id.clone(), member.persistence),
                None => {
                    let mut names = (cx.index().0..).map(|number| format!("member-{number}"));
                    (names.find(|id| !self.members.contains_key(id)).unwrap_or_default(), None)
                }
            },
            How::Persistent { id, forget_after_ms } => (id, Some(forget_after_ms)),
            How::Again { id, before, .. } if self.has_moved(&id, before) && present.as_ref() != Some(&id) => {
                return Err(JoinRefusal::Moved);
            }
            How::Again { id, persistence, .. } => (id, persistence),
        };
        if id.is_empty() || id.len() > ID_BYTES {
            return Err(JoinRefusal::BadId);
        }
        if let Some(other) = present.filter(|present| *present != id) {
            return Err(JoinRefusal::IsMember(other));
        }
        let earlier = self.members.get(&id);
        let was_there = earlier
            .is_some_and(|earlier| instance_of(earlier.client) != instance_of(client) || earlier.was_there);
        let earlier = earlier
            .map(|earlier| earlier.client)
            .filter(|earlier| instance_of(*earlier) != instance_of(client));
        // If another client is currently using this member ID, the joining client replaces it.
        let replaced = earlier.filter(|earlier| self.member_of(instance_of(*earlier)).as_ref() == Some(&id));
        let member = Member { data, client, persistence, status: Status::Alive, before, was_there };
        if !self.put(cx, &id, member) {
            return Err(JoinRefusal::Full);
        }
        if let Some(earlier) = replaced {
            self.update(instance_of(earlier), |earlier| earlier.member = None);
            self.abandon_in_progress(cx, &id, earlier);
            self.lose_in_progress(cx, &id);
            cx.publish([earlier], &GroupEvent::Dismissed);
        }
        self.forget.clear(cx, &id);
        self.update(instance_of(client), |client| client.member = Some(id.clone()));
        self.deliver_waiting(cx, &id);
        cx.confirm_delivery();
        Ok(id)
    }
}

impl Apply<SetData> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, SetData { data }: SetData) -> bool {
        let Some(id) = self.member_of(instance_of(cx.caller())) else { return false };
        let Some(member) = self.members.get(&id).cloned() else { return false };
        cx.confirm_delivery();
        self.put(cx, &id, Member { data, ..member })
    }
}

impl Apply<Leave> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { how }: Leave) -> bool {
        let Some(id) = self.member_of(instance_of(cx.caller())) else { return false };
        let stays = match how {
            Leaving::Gone => false,
            Leaving::Stays => true,
            Leaving::TakenBack => self.members.get(&id).is_some_and(|member| member.was_there),
        };
        if stays {
            self.gone(cx, &id);
        } else {
            self.remove(cx, &id);
        }
        true
    }
}

impl Apply<Remove> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Remove { id }: Remove) -> bool {
        if let Some(member) = self.members.get(&id)
            && member.status == Status::Alive
        {
            cx.publish([member.client], &GroupEvent::Dismissed);
        }
        self.remove(cx, &id)
    }
}

impl Apply<Watch> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Watch) {
        self.watchers.add(cx.caller(), ());
    }
}

impl Apply<Unwatch> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unwatch { watch }: Unwatch) {
        self.watchers.remove(Caller { sequence: watch, ..cx.caller() });
    }
}

impl Answer<Members> for Group {
    fn answer(&self, _: &QueryContext, Members { after }: Members) -> Vec<(String, Listed)> {
        let behind = self.members.range::<_, String>((after.map_or(Unbounded, Excluded), Unbounded));
        let mut bytes = 0;
        let page = behind.take_while(|(id, member)| {
            let fits = bytes < PAGE_BYTES;
            bytes += member.size(id);
            fits
        });
        page.map(|(id, member)| (id.clone(), member.listed())).collect()
    }
}

impl Granting for Group {
    type Grant = TaskEnd;
    type Leave = Cancel;

    fn told(event: GroupEvent) -> Option<GrantEvent<TaskEnd>> {
        if let GroupEvent::Ended(event) = event { Some(event) } else { None }
    }
}

impl Content for Group {
    type Key = String;
    type Value = Listed;
    type Watch = Watch;
    type Unwatch = Unwatch;
    type Page = Members;

    fn watch() -> Watch {
        Watch {}
    }

    fn bytes(id: &String, member: &Listed) -> usize {
        id.len() + member.data.len()
    }

    fn told(event: GroupEvent) -> Fact<String, Listed> {
        match event {
            GroupEvent::Member(id, member) => Fact::Is(id, Some(member)),
            GroupEvent::Left(id) => Fact::Is(id, None),
            GroupEvent::Deleted => Fact::End,
            GroupEvent::Task { .. } | GroupEvent::Dismissed | GroupEvent::Ended(_) => Fact::Nothing,
        }
    }
}
