//! The replicated state of a lock created by Atomix 0.1.0.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::time::Duration;

use atomix_resource::delegation::{Commands, Held, Holdable, Standing};
use atomix_resource::grant::{GrantEvent, Granting, Refusal, Verdict};
use atomix_resource::parts::WaitQueue;
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Context, Deletion, Hooks, Index, Operation,
    Participants, QueryContext, Resource, Right, SessionId, Slice, StateSize, TimerId, limits,
};
use serde::{Deserialize, Serialize};

use super::op::{Acquire, Acquired, Cancel, Inspect, Inspection, LockEvent, LockOperations, Release, Wait};

/// The server-side state of a lock created by Atomix 0.1.0: its holder and the waiting requests.
///
/// Each request is identified by the command that made it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LockState {
    /// The request that holds the lock, and its fencing token.
    ///
    /// Invariant: if there is no holder, the lock isn't being deleted, and the only waiting requests are
    /// those of HTTP callers that are currently between polls.
    holder: Option<(Caller, Index)>,
    queue: WaitQueue<()>,
    /// Whether a forced deletion is pending. The lock is deleted once its holder releases it.
    deleting: bool,
}

impl LockState {
    fn grant(&mut self, cx: &mut Context<'_>, request: Caller) -> Index {
        let token = cx.grant_token();
        self.holder = Some((request, token));
        token
    }

    /// Releases the lock if `holds` returns `true` for the current holder, and grants it to the next waiter
    /// in the same log entry. Returns whether the lock was released.
    fn hand_over(&mut self, cx: &mut Context<'_>, holds: impl FnOnce((Caller, Index)) -> bool) -> bool {
        if !self.holder.is_some_and(holds) {
            return false;
        }
        self.holder = None;
        if self.deleting {
            cx.finish_deletion();
        }
        self.serve(cx);
        true
    }

    /// Grants the lock to the next waiter if the lock is free.
    fn serve(&mut self, cx: &mut Context<'_>) {
        if self.holder.is_none()
            && let Some((next, ())) = self.queue.next_holder(cx)
        {
            self.queue.leave(cx, next);
            let token = self.grant(cx, next);
            cx.publish([next], &LockEvent::Granted { contender: next.sequence, token });
        }
    }
}

impl Resource for LockState {
    const KIND: &'static str = "lock";
    const RIGHT: Right = Right::Own;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        holdable: Some(Holdable {
            standing: Self::standing,
            commands: Commands { requests: &[Acquire::NUMBER], changes: &[], endings: &[Cancel::NUMBER] },
        }),
        presence_changed: Some(Self::serve),
        wait_of: |command, body| match command {
            Acquire::NUMBER => Some(postcard::from_bytes::<Acquire>(body).ok()?.wait),
            _ => None,
        },
        ..Hooks::NONE
    };
    type Operations = LockOperations;
    type Configuration = ();
    type Event = LockEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Self::default())
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        self.hand_over(cx, |(holder, _)| holder.session == session);
        self.queue.end_session(cx, session)
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        if let Some(request) = self.queue.timed_out(cx, timer) {
            cx.publish([request], &LockEvent::TimedOut { contender: request.sequence });
        }
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        let Some((holder, token)) = self.holder else { return Deletion::Now };
        if !force {
            return Deletion::InUse;
        }
        self.deleting = true;
        while let Some((request, ())) = self.queue.first(cx) {
            self.queue.leave(cx, request);
            cx.publish([request], &LockEvent::Deleted { contender: request.sequence });
        }
        cx.publish([holder], &LockEvent::Revoked { token });
        Deletion::Later
    }

    fn revocable_grants(&self, _: Option<SessionId>) -> Option<Vec<(Caller, Index)>> {
        Some(self.holder.into_iter().collect())
    }

    fn revoke_grants(&mut self, cx: &mut Context<'_>, session: SessionId, _: Index) {
        if let Some((holder, token)) = self.holder {
            cx.publish([holder], &LockEvent::Revoked { token });
            self.queue.demote(session);
        }
    }

    fn held_tokens(&self) -> Option<Vec<Index>> {
        Some(self.holder.iter().map(|(_, token)| *token).collect())
    }

    fn participants(&self, list: &mut Participants) {
        if let Some((holder, token)) = self.holder {
            list.holder(holder.session)
                .detail("the lock")
                .token(token)
                .since_entry(token)
                .revoked(self.deleting);
        }
        self.queue.list_in(list, |()| "the lock");
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl LockState {
    fn standing(&self, request: Caller) -> Standing {
        match self.holder.filter(|(holder, _)| *holder == request) {
            Some(_) if self.deleting => Standing::Revoked,
            Some((_, token)) => Standing::Held(Held { token: Some(token), ..Held::default() }),
            None => self.queue.standing(request),
        }
    }

    fn state_size(&self) -> StateSize {
        StateSize::of_requests(self.holder.iter().count() + self.queue.len())
    }
}

impl Apply<Acquire> for LockState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Acquire { wait }: Acquire) -> Acquired {
        let request = cx.caller();
        let limit = match wait {
            _ if self.deleting => return Acquired::Deleting,
            _ if self.holder.is_none() => return Acquired::Granted { token: self.grant(cx, request) },
            Wait::No | Wait::Milliseconds(0) => return Acquired::Held,
            _ if self.queue.len() >= limits::LOCK_WAITERS => return Acquired::QueueFull,
            Wait::Milliseconds(limit) => Some(Duration::from_millis(limit)),
            Wait::Forever => None,
        };
        self.queue.join(cx, request, (), limit);
        Acquired::Waiting
    }
}

impl Apply<Release> for LockState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, release: Release) -> bool {
        let Caller { session, .. } = cx.caller();
        self.hand_over(cx, |(holder, token)| holder.session == session && token == release.token)
    }
}

impl Apply<Cancel> for LockState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Cancel { contender }: Cancel) {
        let request = Caller { sequence: contender, ..cx.caller() };
        if self.queue.leave(cx, request).is_none() {
            self.hand_over(cx, |(holder, _)| holder == request);
        }
    }
}

impl Answer<Inspect> for LockState {
    fn answer(&self, _: &QueryContext, Inspect: Inspect) -> Inspection {
        let holder = self.holder.map(|(holder, token)| (holder.session, token));
        Inspection { holder, waiting: self.queue.len() as u64 }
    }
}

impl Granting for LockState {
    type Grant = ();
    type Leave = Cancel;

    fn told(event: LockEvent) -> Option<GrantEvent<()>> {
        let decided = |request, verdict| GrantEvent::Decided { request, verdict };
        Some(match event {
            LockEvent::Granted { contender, .. } => decided(contender, Verdict::Granted(())),
            LockEvent::TimedOut { contender } => decided(contender, Verdict::Refused(Refusal::TimedOut)),
            LockEvent::Deleted { contender } => decided(contender, Verdict::Refused(Refusal::Deleted)),
            LockEvent::Revoked { token } => GrantEvent::Revoked { through: token },
        })
    }
}

impl From<Acquired> for Verdict<()> {
    fn from(acquired: Acquired) -> Self {
        match acquired {
            Acquired::Granted { .. } => Verdict::Granted(()),
            Acquired::Waiting => Verdict::Waiting,
            Acquired::Held => Verdict::Refused(Refusal::Held),
            Acquired::QueueFull => Verdict::Refused(Refusal::QueueFull),
            Acquired::Deleting => Verdict::Refused(Refusal::Deleted),
        }
    }
}
