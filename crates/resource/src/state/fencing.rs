//! The [fenced](crate::fencing) form of a command, and the record of tokens that a protected resource keeps.

use atomix_protocol::{Index, ResourceId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::state::context::{CommandContext, Context};
use crate::state::operation::{Apply, Operation};
use crate::wire::fencing::{FenceRefusal, FencingToken};

/// The maximum number of locks for which one resource records tokens.
const MAX_LOCKS: usize = 1_024;

/// A command that also has a [`Fenced`] form. [`operations!`](crate::operations) implements this trait for
/// the commands in its `fenced` list.
pub trait Fenceable: Operation {
    /// The operation number of the fenced form.
    const FENCED_NUMBER: u16;
}

/// A command together with a fencing token. The servers apply the command only if the token isn't out of
/// date.
///
/// You should send it with [`Handle::command_fenced`](crate::Handle::command_fenced). If you send it as a
/// plain command, the servers don't check the token with the lock. They then reject the command only if a
/// newer holder has already used its own token on the same resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fenced<O> {
    /// The fencing token from the lock that protects the resource.
    pub token: FencingToken,
    /// The command to apply.
    pub operation: O,
}

impl<O: Fenceable> Operation for Fenced<O> {
    const NUMBER: u16 = O::FENCED_NUMBER;
    type Reply = Result<O::Reply, FenceRefusal>;

    /// A rejected token needs no rollback, because the command itself didn't run.
    fn is_refusal(reply: &Self::Reply) -> bool {
        reply.as_ref().is_ok_and(O::is_refusal)
    }
}

/// Implemented by a resource's state to support [`Fenced`] commands.
///
/// A state that implements both this trait and `Apply<O>` for a [`Fenceable`] command automatically
/// implements `Apply<Fenced<O>>`.
pub trait Guarded {
    /// Returns the state's record of the highest token that it has seen from each lock.
    fn fences(&mut self) -> &mut Fences;
}

impl<S: Guarded + Apply<O>, O: Fenceable> Apply<Fenced<O>> for S {
    fn apply(&mut self, cx: &mut CommandContext<'_>, fenced: Fenced<O>) -> Result<O::Reply, FenceRefusal> {
        self.fences().pass(cx, fenced.token)?;
        Ok(self.apply(cx, fenced.operation))
    }
}

/// Records the highest fencing token that a resource has seen from each lock.
///
/// Keep this in the state of the resource that the locks protect, and return it from [`Guarded::fences`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fences {
    /// Invariant: a lock's token never decreases. The entry of a deleted lock can be removed, because all of
    /// that lock's tokens are rejected anyway.
    #[serde(with = "crate::state::ordered")]
    greatest: OrdMap<ResourceId, Index>,
}

impl Fences {
    /// Returns an estimate of the memory that the recorded tokens use, in bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn memory(&self) -> usize {
        crate::state::memory::tree::<(ResourceId, Index)>(self.greatest.len())
    }

    /// Checks a fencing token and records it, so that lower tokens from the same lock are rejected from now
    /// on.
    ///
    /// If the command was sent with [`Handle::command_fenced`](crate::Handle::command_fenced) and the servers
    /// checked the token with the lock, the result of that check is used instead of the recorded tokens.
    ///
    /// # Errors
    /// Returns a [`FenceRefusal`] if you must reject the command, for example because the lock has had a
    /// newer holder.
    pub fn pass(&mut self, cx: &Context<'_>, token: FencingToken) -> Result<(), FenceRefusal> {
        if let Some(checked) = cx.checked.filter(|checked| checked.token == token) {
            checked.answer?;
            return self.record(cx, token);
        }
        let FencingToken { lock, token } = token;
        if !cx.exists(lock) {
            self.greatest.remove(&lock);
            return Err(FenceRefusal::NoSuchLock);
        }
        if token >= cx.index() || token.0 <= lock.0 {
            return Err(FenceRefusal::NotAToken);
        }
        match self.greatest.get(&lock).copied() {
            Some(greatest) if token < greatest => {
                return Err(FenceRefusal::OutOfDate { token, greatest });
            }
            Some(_) => {}
            None => self.ensure_capacity(cx)?,
        }
        self.greatest.insert(lock, token);
        Ok(())
    }

    /// Records a token that the issuing lock already accepted, unless a higher token is recorded. A higher
    /// token is possible if the lock has another current holder, or if an earlier command's token wasn't
    /// checked with the lock.
    fn record(
        &mut self,
        cx: &Context<'_>,
        FencingToken { lock, token }: FencingToken,
    ) -> Result<(), FenceRefusal> {
        match self.greatest.get(&lock) {
            Some(greatest) if token <= *greatest => return Ok(()),
            Some(_) => {}
            None => self.ensure_capacity(cx)?,
        }
        self.greatest.insert(lock, token);
        Ok(())
    }

    /// Checks that there is space for another lock's token. At the limit, first removes the tokens of deleted
    /// locks.
    fn ensure_capacity(&mut self, cx: &Context<'_>) -> Result<(), FenceRefusal> {
        if self.greatest.len() >= MAX_LOCKS {
            self.greatest =
                self.greatest.iter().filter(|(lock, _)| cx.exists(**lock)).map(|(l, t)| (*l, *t)).collect();
        }
        if self.greatest.len() < MAX_LOCKS { Ok(()) } else { Err(FenceRefusal::TooManyLocks) }
    }
}

/// The result of checking the current command's fencing token with the lock that issued it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenCheck {
    pub(crate) token: FencingToken,
    pub(crate) answer: Result<(), FenceRefusal>,
}

impl TokenCheck {
    /// Creates the result for a token that is known to be held.
    pub(crate) fn passed(token: FencingToken) -> Self {
        TokenCheck { token, answer: Ok(()) }
    }
}
