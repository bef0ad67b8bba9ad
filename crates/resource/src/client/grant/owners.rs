//! Ties a handle to the guards under which it was cloned, so that it can't write after one of them is lost
//! (L2).
//!
//! A lost guard cancels the work that runs under it, but not the tasks that the work spawned. Once the client
//! has recovered, such a task could overwrite the next holder's data. Tokio doesn't reveal which code spawned
//! a task, but a spawned task needs its own handle. A handle that the work *clones* therefore belongs to the
//! guard, which is its *owner*. A handle that the work *opens* doesn't, because an application may open its
//! handles on first use and then share them among all of its tasks.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::{fmt, mem};

use atomix_session::GuardOrigin;
use pin_project_lite::pin_project;

use super::hold::{Loss, WeakHold};
use crate::error::ResourceError;
use crate::error::reason::Reason;

thread_local! {
    static SURROUNDINGS: RefCell<Surroundings> = const { RefCell::new(Surroundings::NONE) };
}

/// What determines the owners of the handles that the code on this thread creates.
#[derive(Clone)]
struct Surroundings {
    /// The guards whose work is being polled.
    running: Owners,
    /// The owners of a handle that is opened.
    opener: Owners,
    /// Whether the code builds a value that other handles will share, so that its clones must have no owners.
    is_sharing: bool,
}

impl Surroundings {
    const NONE: Self = Surroundings { running: Owners(None), opener: Owners(None), is_sharing: false };

    fn current() -> Self {
        // A destructor may use a handle during thread shutdown, after the thread-local has been destroyed.
        SURROUNDINGS.try_with(|current| current.borrow().clone()).unwrap_or(Self::NONE)
    }

    fn run<T>(self, code: impl FnOnce() -> T) -> T {
        /// Restores the previous surroundings when dropped, even after a panic.
        struct Outer(Surroundings);

        impl Drop for Outer {
            fn drop(&mut self) {
                SURROUNDINGS.set(mem::replace(&mut self.0, Surroundings::NONE));
            }
        }

        let _outer = SURROUNDINGS.try_with(|current| current.replace(self)).map(Outer);
        code()
    }
}

/// What a handle knows about a guard that it belongs to. This outlives the guard, but doesn't keep it alive.
pub(super) struct Owner {
    hold: WeakHold,
    origin: GuardOrigin,
    /// Set once the application gives up the guard, to the loss that came before that, if any.
    end: OnceLock<Option<Loss>>,
}

impl Owner {
    pub(super) fn new(hold: WeakHold, origin: GuardOrigin) -> Arc<Self> {
        Arc::new(Owner { hold, origin, end: OnceLock::new() })
    }

    /// Records whether the guard was lost. Call this before a release makes the guard invalid. Only the first
    /// call has an effect.
    pub(super) fn end(&self, loss: impl FnOnce() -> Option<Loss>) {
        self.end.get_or_init(loss);
    }

    fn is_released(&self) -> bool {
        self.end.get() == Some(&None)
    }

    fn loss(&self) -> Option<Loss> {
        // Read `end` last. Otherwise, a concurrent release could look like a loss.
        let loss = self.hold.loss();
        self.end.get().copied().unwrap_or(loss)
    }
}

/// The guards that a handle or a client belongs to.
#[derive(Clone, Default)]
pub struct Owners(
    // The `Vec` keeps the pointer thin, because this is part of every handle.
    Option<Arc<Vec<Arc<Owner>>>>,
);

impl Owners {
    /// Collects the guards that can still reject a write.
    fn of<'a>(owners: impl Iterator<Item = &'a Arc<Owner>>) -> Self {
        let owners: Vec<_> = owners.filter(|owner| !owner.is_released()).cloned().collect();
        Owners((!owners.is_empty()).then(|| Arc::new(owners)))
    }

    fn iter(&self) -> impl Iterator<Item = &Arc<Owner>> {
        self.0.iter().flat_map(|owners| owners.iter())
    }

    fn without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Arc<Owner>> {
        self.iter().filter(|owner| !other.iter().any(|known| Arc::ptr_eq(known, owner)))
    }

    pub(crate) fn and(&self, other: &Self) -> Self {
        if self.0.is_none() {
            other.clone()
        } else if other.without(self).next().is_none() {
            self.clone()
        } else {
            Self::of(self.iter().chain(other.without(self)))
        }
    }

    /// Returns the owners of a clone, which include the guards under which the calling code runs.
    #[must_use]
    pub fn for_clone(&self) -> Self {
        let Surroundings { running, is_sharing, .. } = Surroundings::current();
        if is_sharing { Owners::default() } else { self.and(&running) }
    }

    /// Returns the owners of a handle that was just opened.
    pub(crate) fn of_opener() -> Self {
        Surroundings::current().opener
    }

    /// Runs `code`, which opens handles through a client that has these owners.
    ///
    /// The handles inherit only the guards under which the calling code isn't running. A spawned task that
    /// opens its own handles is then protected, while the work itself opens handles without owners.
    pub fn opening<T>(&self, code: impl FnOnce() -> T) -> T {
        let opener = Self::of(self.without(&Surroundings::current().running));
        Surroundings { opener, ..Surroundings::NONE }.run(code)
    }

    /// Runs `code`, in which the library makes clones of its own. They keep the owners of their originals, but
    /// don't belong to the guards under which the calling code runs.
    pub fn unchanged<T>(code: impl FnOnce() -> T) -> T {
        Surroundings::NONE.run(code)
    }

    /// Runs `code`, which builds a value that several handles share. The handles that it clones have no
    /// owners.
    pub(crate) fn sharing<T>(code: impl FnOnce() -> T) -> T {
        Surroundings { is_sharing: true, ..Surroundings::NONE }.run(code)
    }

    /// Returns `true` if the calling code could continue after one of these guards is lost.
    pub(crate) fn may_be_outlived(&self) -> bool {
        self.without(&Surroundings::current().running).any(|owner| !owner.is_released())
            || self.check().is_err()
    }

    /// Checks that a write is still allowed.
    ///
    /// # Errors
    /// Returns an error that names the guard if one of these guards was lost.
    pub fn check(&self) -> Result<(), ResourceError> {
        let Some((origin, loss)) = self.iter().find_map(|owner| Some((&owner.origin, owner.loss()?))) else {
            return Ok(());
        };
        let message = format!(
            "not done: this handle or its client was cloned under {origin}, and that guard was lost \
             ({loss}); if the write doesn't need the guard, make the clone before you start the guarded work"
        );
        Err(ResourceError::Declined(Reason::keeping(message, loss)))
    }
}

impl fmt::Debug for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|owner| &owner.origin)).finish()
    }
}

pin_project! {
    /// A future whose clones of handles belong to a guard.
    pub(super) struct Owning<F> {
        owner: Owners,
        #[pin]
        work: F,
    }
}

impl<F> Owning<F> {
    pub(super) fn new(owner: Option<Arc<Owner>>, work: F) -> Self {
        Owning { owner: Owners::of(owner.iter()), work }
    }
}

impl<F: Future> Future for Owning<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let running = Surroundings::current().running.and(this.owner);
        Surroundings { running, ..Surroundings::NONE }.run(|| this.work.poll(cx))
    }
}
