//! The replicated state of a barrier.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use atomix_resource::grant::{Capacity, GrantEvent, Granting, Grants, Refusal, Verdict};
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Context, Deletion, Hooks, Participants,
    QueryContext, Resource, SessionId, Slice, StateSize, TimerId,
};
use serde::{Deserialize, Serialize};

use super::op::{Arrive, BarrierOperations, Inspect, Inspection, Leave};

/// The maximum number of parties. The number is limited because a single log entry releases all of them (L7).
pub(super) const MAX_PARTIES: u32 = 1_024;

/// The number of waiting parties that may pass the barrier now. This is nonzero only while the last party's
/// arrival is being applied.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ReleasedParties(u32);

impl Capacity for ReleasedParties {
    type Wants = ();
    const IS_HELD: bool = false;

    fn take(&mut self, (): &()) -> bool {
        let left = self.0.checked_sub(1);
        self.0 = left.unwrap_or(0);
        left.is_some()
    }

    fn give_back(&mut self, (): &()) {}
}

/// The server-side state of a barrier: the number of parties that it needs, and those that are waiting.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Barrier {
    parties: u32,
    /// The parties that are waiting in the current round. There are always fewer of them than `parties`.
    arrived: Grants<ReleasedParties>,
}

impl Barrier {
    /// Applies `change` to the waiting parties. If that removes a party, the round is broken and all
    /// remaining parties are rejected (L7).
    fn change<T>(
        &mut self,
        cx: &mut Context<'_>,
        change: impl FnOnce(&mut Grants<ReleasedParties>, &mut Context<'_>) -> T,
    ) -> T {
        let before = self.arrived.queue().len();
        let result = change(&mut self.arrived, cx);
        if self.arrived.queue().len() < before {
            self.arrived.refuse_all(cx, Refusal::Broken);
        }
        result
    }
}

impl Resource for Barrier {
    const KIND: &'static str = "std/barrier";
    const IS_REMOVED_UNUSED: bool = true;
    const HOOKS: Hooks<Self> = Hooks { state_size: Some(Self::state_size), ..Hooks::NONE };
    type Operations = BarrierOperations;
    type Configuration = Option<u32>;
    type Event = GrantEvent<()>;

    fn create(parties: Option<u32>) -> Result<Self, BadConfiguration> {
        let parties =
            parties.filter(|parties| (1..=MAX_PARTIES).contains(parties)).ok_or(BadConfiguration)?;
        Ok(Barrier { parties, arrived: Grants::new(ReleasedParties(0)) })
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        self.change(cx, |arrived, cx| arrived.end_session(cx, session))
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.change(cx, |arrived, cx| arrived.timer_fired(cx, timer));
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        self.arrived.deletion_asked(cx, force)
    }

    fn is_idle(&self) -> bool {
        self.arrived.is_idle()
    }

    fn participants(&self, list: &mut Participants) {
        self.arrived.list_in(list, |()| "the other parties");
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Barrier {
    fn state_size(&self) -> StateSize {
        self.arrived.size()
    }
}

impl Apply<Arrive> for Barrier {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Arrive { wait }: Arrive) -> Verdict<bool> {
        // A party can still be in the queue after its session ended, because the cleanup may not have run
        // yet. Break the round in that case, instead of counting the party as having arrived.
        if self.arrived.queue().commands().any(|party| cx.has_ended(party.session)) {
            self.arrived.refuse_all(cx, Refusal::Broken);
        }
        let others = self.arrived.queue().len() as u32;
        if others + 1 == self.parties {
            self.arrived.change(cx, |passing| passing.0 = others);
            return Verdict::Granted(true);
        }
        let party = cx.caller();
        self.arrived.request(cx, party, (), wait).map(|()| false)
    }
}

impl Apply<Leave> for Barrier {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { request }: Leave) -> bool {
        let party = Caller { sequence: request, ..cx.caller() };
        self.change(cx, |arrived, cx| arrived.leave(cx, party))
    }
}

impl Answer<Inspect> for Barrier {
    fn answer(&self, _: &QueryContext, _: Inspect) -> Inspection {
        Inspection { parties: self.parties, waiting: self.arrived.queue().len() as u32 }
    }
}

impl Granting for Barrier {
    /// Whether the party was the last to arrive.
    type Grant = bool;
    type Leave = Leave;

    fn told(event: GrantEvent<()>) -> Option<GrantEvent<bool>> {
        Some(event.map(|()| false))
    }
}
