//! The replicated state of an election.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use atomix_resource::delegation::{Commands, Holdable, Standing};
use atomix_resource::grant::{Exclusive, GrantEvent, Granting, Grants, Refusal, Verdict, Wait};
use atomix_resource::parts::Watchers;
use atomix_resource::{
    Answer, Apply, BadConfiguration, Bytes, Caller, CommandContext, Context, Deletion, Hooks, Index,
    Operation, Participants, QueryContext, Resource, Right, SessionId, Slice, StateSize, TimerId,
};
use serde::{Deserialize, Serialize};

use super::DATA_BYTES;
use super::data::CandidateData;
use super::op::{
    ElectionEvent, ElectionOperations, Evict, Inspect, Inspection, IsLeader, Leader, Leave, Promote,
    ReadLeader, Stand, StandWith, Unwatch, Watch,
};

/// The leader and the queue of waiting candidates. The leadership is an exclusive grant, like a lock.
type Candidates = Grants<Exclusive, ElectionEvent>;

/// The server-side state of an election: its leader, its candidates and the clients that are watching it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Election {
    candidates: Candidates,
    watchers: Watchers<()>,
    /// The candidates' data. Snapshots omit this field while it is empty, so that older servers can read
    /// them.
    #[serde(skip_serializing_if = "CandidateData::is_empty")]
    data: CandidateData,
}

impl Election {
    fn leader(&self) -> Option<Leader> {
        let leaders = self.candidates.held();
        leaders.map(|(leader, epoch, ())| Leader { session: leader.session, epoch: epoch.into() }).next()
    }

    /// Applies `edit` to the candidates, and notifies the watchers if the leader changed.
    fn change<T>(&mut self, cx: &mut Context, edit: impl FnOnce(&mut Candidates, &mut Context) -> T) -> T {
        let before = self.leader();
        let result = edit(&mut self.candidates, cx);
        let leader = self.leader();
        if leader != before {
            self.watchers.tell(cx, [()], &ElectionEvent::Leader(leader));
        }
        result
    }
}

impl Resource for Election {
    const KIND: &'static str = "std/election";
    const IS_REMOVED_UNUSED: bool = true;
    const RIGHT: Right = Right::Own;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        holdable: Some(Holdable {
            standing: Self::standing,
            commands: Commands {
                requests: &[Stand::NUMBER, StandWith::NUMBER],
                changes: &[],
                endings: &[Leave::NUMBER],
            },
        }),
        presence_changed: Some(|election, cx| election.change(cx, Grants::serve)),
        ..Hooks::NONE
    };
    type Operations = ElectionOperations;
    type Configuration = ();
    type Event = ElectionEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        let candidates = Grants::new(Exclusive::default());
        Ok(Election { candidates, watchers: Watchers::default(), data: CandidateData::default() })
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let watches = self.watchers.end_session(session);
        let candidates = self.change(cx, |candidates, cx| candidates.end_session(cx, session));
        let data = self.data.end_session(session);
        if watches == Slice::Done && data == Slice::Done { candidates } else { Slice::More }
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.change(cx, |candidates, cx| candidates.timer_fired(cx, timer));
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        let deletion = self.change(cx, |candidates, cx| candidates.deletion_asked(cx, force));
        if deletion != Deletion::InUse {
            cx.publish(self.watchers.all(), &ElectionEvent::Deleted);
        }
        deletion
    }

    fn held_tokens(&self) -> Option<Vec<Index>> {
        Some(self.candidates.tokens().collect())
    }

    fn revocable_grants(&self, session: Option<SessionId>) -> Option<Vec<(Caller, Index)>> {
        self.candidates.revocable(session)
    }

    /// Evicts the leader in addition to revoking its grant, so that watchers learn about the change
    /// immediately.
    fn revoke_grants(&mut self, cx: &mut Context<'_>, session: SessionId, through: Index) {
        self.change(cx, |candidates, cx| {
            candidates.revoke(cx);
            candidates.revoke_from(cx, session, through);
        });
    }

    fn is_idle(&self) -> bool {
        self.candidates.is_idle()
    }

    fn participants(&self, list: &mut Participants) {
        self.candidates.list_in(list, |()| "the leadership");
        self.watchers.list_in(list);
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Election {
    fn standing(&self, request: Caller) -> Standing {
        self.candidates.standing(request, |()| true)
    }

    fn state_size(&self) -> StateSize {
        let candidates = self.candidates.tokens().count() + self.candidates.queue().len();
        StateSize::new(candidates, self.data.bytes()).with_requests(candidates + self.watchers.len())
    }
}

impl Apply<Stand> for Election {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Stand) -> Verdict<()> {
        let candidate = cx.caller();
        self.change(cx, |candidates, cx| candidates.request(cx, candidate, (), Wait::Forever))
    }
}

impl Apply<StandWith> for Election {
    fn apply(&mut self, cx: &mut CommandContext<'_>, StandWith { data }: StandWith) -> Verdict<()> {
        if data.len() > DATA_BYTES {
            return Verdict::Refused(Refusal::TooMany);
        }
        let verdict = self.apply(cx, Stand {});
        if !matches!(verdict, Verdict::Refused(_)) {
            self.data.insert(cx.caller(), data);
        }
        verdict
    }
}

impl Apply<Leave> for Election {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { candidate }: Leave) -> bool {
        let candidate = Caller { sequence: candidate, ..cx.caller() };
        self.data.remove(candidate);
        self.change(cx, |candidates, cx| candidates.leave(cx, candidate))
    }
}

impl Apply<Evict> for Election {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Evict { epoch }: Evict) -> bool {
        let leads = self.leader().is_some_and(|leader| leader.epoch == epoch);
        if leads {
            self.change(cx, Grants::revoke);
        }
        leads
    }
}

impl Apply<Promote> for Election {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Promote { session }: Promote) -> bool {
        let candidate = self.candidates.queue().commands().find(|candidate| candidate.session == session);
        candidate.is_some_and(|candidate| self.candidates.promote(cx, candidate))
    }
}

impl Apply<Watch> for Election {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Watch) -> Option<Leader> {
        self.watchers.add(cx.caller(), ());
        self.leader()
    }
}

impl Apply<Unwatch> for Election {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unwatch { watch }: Unwatch) {
        self.watchers.remove(Caller { sequence: watch, ..cx.caller() });
    }
}

impl Answer<IsLeader> for Election {
    fn answer(&self, cx: &QueryContext, IsLeader { epoch }: IsLeader) -> bool {
        self.leader() == Some(Leader { session: cx.session, epoch })
    }
}

impl Answer<Inspect> for Election {
    fn answer(&self, _: &QueryContext, _: Inspect) -> Inspection {
        let candidates = self.candidates.queue().commands().map(|candidate| candidate.session).collect();
        Inspection { leader: self.leader(), candidates }
    }
}

impl Answer<ReadLeader> for Election {
    fn answer(&self, _: &QueryContext, _: ReadLeader) -> Option<(Leader, Option<Bytes>)> {
        let (candidate, ..) = self.candidates.held().next()?;
        Some((self.leader()?, self.data.get(candidate)))
    }
}

impl Granting for Election {
    type Grant = ();
    type Leave = Leave;

    fn told(event: ElectionEvent) -> Option<GrantEvent<()>> {
        if let ElectionEvent::Grant(event) = event { Some(event) } else { None }
    }
}
