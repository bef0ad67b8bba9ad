//! Writes that carry the fencing token of a lock, and are refused if the token is out of date.
//!
//! If the holder of a lock is paused, its session can expire, and the lock passes to another session. When
//! the old holder resumes, it may not know this yet. Its writes must then be refused.
//!
//! So the guard of a lock has a fencing token ([`Fencing`]), and fenced commands carry it. The servers ask
//! the lock about the token, and apply the command in the same log entry:
//!
//! | token | result |
//! |---|---|
//! | It is held now, or it is the latest that the lock has granted. | The command is applied. |
//! | The lock has had a later holder, even one that only read or did nothing. | [`FenceRefusal::OutOfDate`] |
//! | The lock never granted the number. | [`FenceRefusal::NotAToken`], or `OutOfDate` if it is below the latest token. The holder is not affected. |
//! | The lock was deleted, or was removed because no client had it open. | [`FenceRefusal::NoSuchLock`] |
//!
//! Reads need no token: once the next holder can read, no write of an earlier holder passes any more.
//!
//! **Guarding a resource of your own.** [`Handle::fenced`](crate::Handle::fenced) works for every kind, and
//! handles that [`#[resource]`](crate::resource) writes have it as [`FencedHandle::fenced`]. It needs servers
//! of this version.
//!
//! **Earlier versions.** Earlier servers and clients know only [`Fenced`] operations. For these, the guarded
//! resource stores the greatest token that it has seen of each lock ([`Fences`]), and refuses smaller ones.
//! [`Handle::command_fenced`](crate::Handle::command_fenced) works with servers of both versions, and
//! excludes clients of both. It asks the lock as soon as all servers can. Maps, sets, multimaps and values
//! use it. A kind lists such operations like this:
//!
//! ```
//! use atomix_resource::{Operation, operations};
//! use serde::{Deserialize, Serialize};
//!
//! /// Adds a number. Replies with the sum.
//! #[derive(Debug, Serialize, Deserialize)]
//! pub struct Add(pub u64);
//!
//! operations! {
//!     /// The operations of a counter.
//!     pub struct CounterOperations;
//!     commands { 1: Add -> u64 }
//!     queries {}
//!     fenced { 64: Add }
//! }
//! // The state also needs a field of type `atomix_resource::fencing::Fences`, and has to implement `Guarded`.
//! // `Apply<Fenced<Add>>` then follows from `Apply<Add>`.
//! ```

mod client;
mod registry;
pub(crate) mod wire;

use atomix_protocol::{Index, ResourceId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub(crate) use self::client::{Announcement, Form};
pub(crate) use self::registry::{TokenCheck, Tokens};
use crate::state::context::{CommandContext, Context};
use crate::state::operation::{Apply, Operation};

/// Maximum number of locks whose tokens one resource stores.
const MAX_LOCKS: usize = 1_024;

/// Proof that its bearer was granted a lock. The servers accept the token until the lock has a later holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingToken {
    /// Id of the lock.
    pub lock: ResourceId,
    /// Index of the log entry that granted the lock. It is greater than the token of every earlier holder.
    pub token: Index,
}

/// A guard, or anything else that was granted with a fencing token.
pub trait Fencing {
    /// Returns the lock and the token.
    fn fencing_token(&self) -> FencingToken;
}

/// A token can be used without its guard, for example in another process.
impl Fencing for FencingToken {
    fn fencing_token(&self) -> FencingToken {
        *self
    }
}

/// A handle whose commands can carry a fencing token. [`#[resource]`](crate::resource) implements this trait.
pub trait FencedHandle {
    /// Returns the same resource, but with commands that are refused once the lock has a later holder. See
    /// [`Handle::fenced`](crate::Handle::fenced).
    #[must_use]
    fn fenced(&self, guard: &impl Fencing) -> Self;
}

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

/// Why a fenced operation was refused. The state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FenceRefusal {
    /// The lock has had a later holder.
    #[error("token {token} is out of date: a later holder of the lock has token {greatest}")]
    OutOfDate {
        /// Token of the refused operation.
        token: Index,
        /// Token of the later holder.
        greatest: Index,
    },
    /// The lock was deleted, so it has no holder.
    #[error("the lock was deleted")]
    NoSuchLock,
    /// The lock has not granted this token.
    #[error("the lock has not granted this token")]
    NotAToken,
    /// Too many locks guard this resource.
    #[error("too many locks guard this resource")]
    TooManyLocks,
    /// The lock is a program's own resource that does not tell its tokens, and the command has no [`Fenced`]
    /// form.
    #[error(
        "the lock does not tell which tokens it has granted: its code must get them from `Context::grant_token`"
    )]
    LockDoesNotTell,
}

/// The greatest token seen of each lock. Keep it in the state of the guarded resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fences {
    /// Invariant: the token of a lock never decreases. A deleted lock may be missing, because all its tokens
    /// are refused.
    #[serde(with = "crate::ordered")]
    greatest: OrdMap<ResourceId, Index>,
}

impl Fences {
    /// Returns about the memory of the tokens.
    #[doc(hidden)]
    #[must_use]
    pub fn memory(&self) -> usize {
        crate::memory::tree::<(ResourceId, Index)>(self.greatest.len())
    }

    /// Accepts a token, and from then on refuses all smaller ones of the same lock.
    ///
    /// If the command came from [`Handle::command_fenced`](crate::Handle::command_fenced) and the lock was
    /// asked, its answer decides.
    ///
    /// # Errors
    /// See [`FenceRefusal`].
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
