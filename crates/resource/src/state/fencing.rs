//! The [fenced](crate::fencing) form of an operation, and the tokens that a guarded resource stores.

use atomix_protocol::{Index, ResourceId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::state::context::{CommandContext, Context};
use crate::state::operation::{Apply, Operation};
use crate::wire::fencing::{FenceRefusal, FencingToken};

/// Maximum number of locks whose tokens one resource stores.
const MAX_LOCKS: usize = 1_024;

/// An operation that has a fenced form. [`operations!`](crate::operations) implements this trait.
pub trait Fenceable: Operation {
    /// Number of the fenced form.
    const FENCED_NUMBER: u16;
}

/// An operation that is carried out only if its fencing token is not out of date.
///
/// Submit it with [`Handle::command_fenced`](crate::Handle::command_fenced). As a plain command it does not
/// ask the lock, and is refused only after a later holder has used its token at the same resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fenced<O> {
    /// Token of the lock that guards the resource.
    pub token: FencingToken,
    /// The operation.
    pub operation: O,
}

impl<O: Fenceable> Operation for Fenced<O> {
    const NUMBER: u16 = O::FENCED_NUMBER;
    type Reply = Result<O::Reply, FenceRefusal>;
}

/// A state that can be guarded by locks.
pub trait Guarded {
    /// Returns the greatest tokens that the state has seen.
    fn fences(&mut self) -> &mut Fences;
}

impl<S: Guarded + Apply<O>, O: Fenceable> Apply<Fenced<O>> for S {
    fn apply(&mut self, cx: &mut CommandContext<'_>, fenced: Fenced<O>) -> Result<O::Reply, FenceRefusal> {
        self.fences().pass(cx, fenced.token)?;
        Ok(self.apply(cx, fenced.operation))
    }
}

/// The greatest token seen of each lock. Keep it in the state of the guarded resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fences {
    /// Invariant: the token of a lock never decreases. A deleted lock may be missing, because all its tokens
    /// are refused.
    #[serde(with = "crate::state::ordered")]
    greatest: OrdMap<ResourceId, Index>,
}

impl Fences {
    /// Returns about the memory of the tokens.
    #[doc(hidden)]
    #[must_use]
    pub fn memory(&self) -> usize {
        crate::state::memory::tree::<(ResourceId, Index)>(self.greatest.len())
    }

    /// Accepts a token, and from then on refuses all smaller ones of the same lock.
    ///
    /// If the command came from [`Handle::command_fenced`](crate::Handle::command_fenced) and the lock was
    /// asked, its answer decides.
    ///
    /// # Errors
    /// A [`FenceRefusal`] if the command must be refused, for example because the lock has had a later
    /// holder.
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
            None => self.make_room(cx)?,
        }
        self.greatest.insert(lock, token);
        Ok(())
    }

    /// Records a token that the lock has confirmed. A greater one may be here: from another present holder,
    /// or from a command that did not ask the lock.
    fn record(
        &mut self,
        cx: &Context<'_>,
        FencingToken { lock, token }: FencingToken,
    ) -> Result<(), FenceRefusal> {
        match self.greatest.get(&lock) {
            Some(greatest) if token <= *greatest => return Ok(()),
            Some(_) => {}
            None => self.make_room(cx)?,
        }
        self.greatest.insert(lock, token);
        Ok(())
    }

    fn make_room(&mut self, cx: &Context<'_>) -> Result<(), FenceRefusal> {
        if self.greatest.len() >= MAX_LOCKS {
            self.greatest =
                self.greatest.iter().filter(|(lock, _)| cx.exists(**lock)).map(|(l, t)| (*l, *t)).collect();
        }
        if self.greatest.len() < MAX_LOCKS { Ok(()) } else { Err(FenceRefusal::TooManyLocks) }
    }
}

/// The answer of a lock about the token of the command that is being applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenCheck {
    pub(crate) token: FencingToken,
    pub(crate) answer: Result<(), FenceRefusal>,
}

impl TokenCheck {
    /// Returns the answer for a token that is held.
    pub(crate) fn passed(token: FencingToken) -> Self {
        TokenCheck { token, answer: Ok(()) }
    }
}
