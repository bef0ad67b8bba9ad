//! Gives code in the server's process direct read access to a resource's state.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use atomix_protocol::ResourceId;

use super::Registry;
use super::machine::AnyMachine;
use crate::state::resource::Resource;

/// An immutable snapshot of one resource's state, which any thread can read.
///
/// The snapshot shares its memory with the server. If you still hold it when the next command for the
/// resource arrives, the server clones the state first, just as it does while it writes a snapshot to disk.
pub struct SharedState<R> {
    id: ResourceId,
    /// Invariant: the erased type is `R`.
    machine: AnyMachine,
    kind: PhantomData<R>,
}

impl<R: Resource> SharedState<R> {
    /// Returns the current state of the resource at `path`, or `None` if there is no resource of type `R` at
    /// that path.
    ///
    /// ```
    /// use atomix_resource::permissions::Permissions;
    /// use atomix_resource::{Registry, SharedState};
    ///
    /// assert!(SharedState::<Permissions>::of(&Registry::new(), "/nothing").is_none());
    /// ```
    #[must_use]
    pub fn of(registry: &Registry, path: &str) -> Option<Self> {
        let id = *registry.state.paths.get(path)?;
        let machine = &registry.state.resources.get(&id)?.machine;
        let any: &dyn Any = &**machine;
        any.is::<R>().then(|| SharedState { id, machine: machine.clone(), kind: PhantomData })
    }

    /// Returns the ID of the resource. A resource that is later created at the same path has a different ID.
    #[must_use]
    pub fn id(this: &Self) -> ResourceId {
        this.id
    }
}

impl<R: Resource> Deref for SharedState<R> {
    type Target = R;

    fn deref(&self) -> &R {
        let any: &dyn Any = &*self.machine;
        any.downcast_ref().expect("`of` has checked the type")
    }
}

impl<R> Clone for SharedState<R> {
    fn clone(&self) -> Self {
        SharedState { id: self.id, machine: self.machine.clone(), kind: PhantomData }
    }
}

impl<R: Resource> fmt::Debug for SharedState<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedState").field("kind", &R::KIND).field("id", &self.id).finish_non_exhaustive()
    }
}
