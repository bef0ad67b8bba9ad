//! The replicated state of a latch.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use atomix_resource::grant::{Capacity, GrantEvent, Granting, Grants, Verdict};
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Hooks, QueryContext, Resource, StateSize,
    serve_grants,
};
use serde::{Deserialize, Serialize};

use super::op::{Await, CountDown, Inspect, Inspection, LatchOperations, Leave};

/// A latch's remaining count. Once it reaches zero, all waiting and future requests succeed (L7).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct RemainingCount(u64);

impl Capacity for RemainingCount {
    type Wants = ();
    const IS_HELD: bool = false;

    fn take(&mut self, (): &()) -> bool {
        self.0 == 0
    }

    fn give_back(&mut self, (): &()) {}
}

/// The server-side state of a latch: its initial and remaining counts, and the waiting requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Latch {
    count: u64,
    waiting: Grants<RemainingCount>,
}

impl Resource for Latch {
    const KIND: &'static str = "std/latch";
    const HOOKS: Hooks<Self> = Hooks { state_size: Some(Self::state_size), ..Hooks::NONE };
    type Operations = LatchOperations;
    type Configuration = Option<u64>;
    type Event = GrantEvent<()>;

    fn create(count: Option<u64>) -> Result<Self, BadConfiguration> {
        let count = count.ok_or(BadConfiguration)?;
        Ok(Latch { count, waiting: Grants::new(RemainingCount(count)) })
    }

    serve_grants!(waiting, |()| "the opening");
}

/// Export support, and implementations of the hooks in `Resource::HOOKS`.
impl Latch {
    /// Returns the initial count and the remaining count, for use in an export.
    #[doc(hidden)]
    #[must_use]
    pub fn exported(&self) -> (u64, u64) {
        (self.count, self.waiting.capacity().0)
    }

    fn state_size(&self) -> StateSize {
        self.waiting.size()
    }
}

impl Apply<CountDown> for Latch {
    fn apply(&mut self, cx: &mut CommandContext<'_>, CountDown { by }: CountDown) -> u64 {
        self.waiting.change(cx, |left| {
            left.0 = left.0.saturating_sub(by);
            left.0
        })
    }
}

impl Apply<Await> for Latch {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Await { wait }: Await) -> Verdict<()> {
        let request = cx.caller();
        self.waiting.request(cx, request, (), wait)
    }
}

impl Apply<Leave> for Latch {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { request }: Leave) -> bool {
        let request = Caller { sequence: request, ..cx.caller() };
        self.waiting.leave(cx, request)
    }
}

impl Answer<Inspect> for Latch {
    fn answer(&self, _: &QueryContext, _: Inspect) -> Inspection {
        let left = self.waiting.capacity().0;
        let waiting = self.waiting.queue().len() as u64;
        Inspection { count: self.count, left, waiting }
    }
}

impl Granting for Latch {
    type Grant = ();
    type Leave = Leave;

    fn told(event: GrantEvent<()>) -> Option<GrantEvent<()>> {
        Some(event)
    }
}
