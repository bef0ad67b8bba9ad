//! The state of a resource, for readers in the server's process.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use atomix_protocol::ResourceId;

use super::Registry;
use super::machine::AnyMachine;
use crate::state::resource::Resource;

/// The state of a resource at one moment. It never changes, and any thread can read it.
///
/// It shares its memory with the server. While it exists, the next command to the resource clones the state,
/// as during a snapshot.
pub struct SharedState<R> {
    id: ResourceId,
    /// Invariant: an `R`.
    machine: AnyMachine,
    kind: PhantomData<R>,
}

impl<R: Resource> SharedState<R> {
    /// Returns the state at `path`. `None` if the path has no resource of this kind.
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

    /// Returns the id of the resource. A later resource at the same path has another one.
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
