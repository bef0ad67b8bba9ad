//! The replicated state of a semaphore.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub(super) mod limit;

use atomix_resource::delegation::{Commands, Holdable, Standing};
use atomix_resource::grant::{GrantEvent, Granting, Grants, Verdict};
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Hooks, Operation, QueryContext, Resource, Right,
    StateSize, serve_grants,
};
use serde::{Deserialize, Serialize};

use self::limit::Limit;
use super::op::{Acquire, Inspect, Inspection, IsSet, Leave, SemaphoreOperations, SetPermits};

/// The maximum number of holders that an `Inspection` lists.
const MAX_HOLDERS: usize = 100;

/// The server-side state of a semaphore: its permits, their holders and the waiting requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Semaphore(Grants<Limit>);

impl Resource for Semaphore {
    const KIND: &'static str = "std/semaphore";
    const IS_REMOVED_UNUSED: bool = true;
    const RIGHT: Right = Right::Own;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        holdable: Some(Holdable {
            standing: Self::standing,
            commands: Commands { requests: &[Acquire::NUMBER], changes: &[], endings: &[Leave::NUMBER] },
        }),
        presence_changed: Some(|semaphore, cx| semaphore.0.serve(cx)),
        wait_of: |command, body| match command {
            Acquire::NUMBER => Some(postcard::from_bytes::<Acquire>(body).ok()?.wait),
            _ => None,
        },
        ..Hooks::NONE
    };
    type Operations = SemaphoreOperations;
    type Configuration = Option<u32>;
    type Event = GrantEvent<()>;

    fn create(permits: Option<u32>) -> Result<Self, BadConfiguration> {
        Ok(Semaphore(Grants::new(Limit::new(permits.ok_or(BadConfiguration)?))))
    }

    serve_grants!(0, |permits| format!("{permits} permit{}", if *permits == 1 { "" } else { "s" }));

    fn is_idle(&self) -> bool {
        self.0.is_idle() && !self.0.capacity().is_set()
    }
}

/// Export support, and implementations of the hooks in `Resource::HOOKS`.
impl Semaphore {
    /// Returns the total number of permits, for use in an export.
    ///
    /// Returns `None` if the number was never set with `set_permits`, because the semaphore then exists only
    /// while clients use it.
    #[doc(hidden)]
    #[must_use]
    pub fn exported(&self) -> Option<u32> {
        self.0.capacity().is_set().then(|| self.0.capacity().total())
    }

    fn standing(&self, request: Caller) -> Standing {
        self.0.standing(request, |_| false)
    }

    fn state_size(&self) -> StateSize {
        self.0.size()
    }
}

impl Apply<Acquire> for Semaphore {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Acquire { permits, wait }: Acquire) -> Verdict<()> {
        let request = cx.caller();
        self.0.request(cx, request, permits, wait)
    }
}

impl Apply<Leave> for Semaphore {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { request }: Leave) -> bool {
        let request = Caller { sequence: request, ..cx.caller() };
        self.0.leave(cx, request)
    }
}

impl Apply<SetPermits> for Semaphore {
    fn apply(&mut self, cx: &mut CommandContext<'_>, SetPermits { permits }: SetPermits) -> u32 {
        self.0.resize(cx, |limit| limit.set(permits))
    }
}

impl Answer<IsSet> for Semaphore {
    fn answer(&self, _: &QueryContext, _: IsSet) -> bool {
        self.0.capacity().is_set()
    }
}

impl Answer<Inspect> for Semaphore {
    fn answer(&self, _: &QueryContext, _: Inspect) -> Inspection {
        let holders =
            self.0.held().take(MAX_HOLDERS).map(|(request, _, permits)| (request.session, *permits));
        Inspection {
            permits: self.0.capacity().total(),
            available: self.0.capacity().available(),
            waiting: self.0.queue().len() as u64,
            holders: holders.collect(),
        }
    }
}

impl Granting for Semaphore {
    type Grant = ();
    type Leave = Leave;

    fn told(event: GrantEvent<()>) -> Option<GrantEvent<()>> {
        Some(event)
    }
}
