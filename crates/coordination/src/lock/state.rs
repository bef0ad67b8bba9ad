//! The replicated state of a lock, which also backs the read-write lock.
//!
//! The lock is modeled as a semaphore whose permits are called *shares*. A reader takes one share, and an
//! exclusive holder takes all of them.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use atomix_resource::delegation::{Commands, Holdable, Standing};
use atomix_resource::grant::{GrantEvent, Granting, Grants, Permits, Verdict};
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Hooks, Operation, QueryContext, Resource, Right,
    StateSize, serve_grants,
};
use atomix_resource::{Index, SessionId};
use serde::{Deserialize, Serialize};

use super::operations::{Acquire, Inspect, Inspection, Leave, LockOperations, Share, Shares};

/// A lock works like a semaphore with this many permits. A reader takes one, and an exclusive holder takes
/// all of them.
const ALL: u32 = u32::MAX;

/// The server-side state of a lock: its exclusive holder or its readers, and the waiting requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lock(Grants<Permits>);

impl Resource for Lock {
    const KIND: &'static str = "std/lock";
    const IS_REMOVED_UNUSED: bool = true;
    const RIGHT: Right = Right::Own;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        holdable: Some(Holdable {
            standing: Self::standing,
            commands: Commands {
                requests: &[Acquire::NUMBER, Share::NUMBER],
                changes: &[],
                endings: &[Leave::NUMBER],
            },
        }),
        presence_changed: Some(|lock, cx| lock.0.serve(cx)),
        wait_of: |command, body| match command {
            Acquire::NUMBER => Some(postcard::from_bytes::<Acquire>(body).ok()?.wait),
            Share::NUMBER => Some(postcard::from_bytes::<Share>(body).ok()?.wait),
            _ => None,
        },
        ..Hooks::NONE
    };
    type Operations = LockOperations;
    type Configuration = ();
    type Event = GrantEvent<()>;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Lock(Grants::new(Permits::new(ALL))))
    }

    serve_grants!(0, |shares| if *shares == ALL { "the lock" } else { "a share" });

    fn is_idle(&self) -> bool {
        self.0.is_idle()
    }
}

/// Implementations of the hooks in `Resource::HOOKS`, and their helpers.
impl Lock {
    fn standing(&self, request: Caller) -> Standing {
        self.0.standing(request, |shares| *shares == ALL)
    }

    fn state_size(&self) -> StateSize {
        self.0.size()
    }

    /// Returns the exclusive holder's session and token. An exclusive holder is the only holder, so it is
    /// enough to check the first one.
    fn holder(&self) -> Option<(SessionId, Index)> {
        let holder = self.0.held().next().filter(|(.., share)| **share == ALL);
        holder.map(|(request, token, _)| (request.session, token))
    }
}

impl Apply<Acquire> for Lock {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Acquire { wait }: Acquire) -> Verdict<()> {
        let request = cx.caller();
        self.0.request(cx, request, ALL, wait)
    }
}

impl Apply<Share> for Lock {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Share { wait }: Share) -> Verdict<()> {
        let request = cx.caller();
        self.0.request(cx, request, 1, wait)
    }
}

impl Apply<Leave> for Lock {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { request }: Leave) -> bool {
        let request = Caller { sequence: request, ..cx.caller() };
        self.0.leave(cx, request)
    }
}

impl Answer<Inspect> for Lock {
    fn answer(&self, _: &QueryContext, _: Inspect) -> Inspection {
        Inspection { holder: self.holder(), waiting: self.0.queue().len() as u64 }
    }
}

impl Answer<Shares> for Lock {
    fn answer(&self, _: &QueryContext, _: Shares) -> u32 {
        // The first holder tells us whether the lock is held for reading. `held` skips holders that a forced
        // deletion revoked, but that can't hide just some of them: a deletion revokes all holders at once,
        // and nothing is granted afterward.
        let is_shared = self.0.held().next().is_some_and(|(.., share)| *share == 1);
        if is_shared { ALL - self.0.capacity().free() } else { 0 }
    }
}

impl Granting for Lock {
    type Grant = ();
    type Leave = Leave;

    fn told(event: GrantEvent<()>) -> Option<GrantEvent<()>> {
        Some(event)
    }
}
