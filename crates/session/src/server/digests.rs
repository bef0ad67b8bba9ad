//! The part of a state machine that makes digests. Servers compare them to find a divergence.

use atomix_protocol::comparison::Page;
use atomix_protocol::digest::{Digest, Stop};
use atomix_protocol::{ClusterTime, Index, ResourceId};

use crate::server::state_machine::Context;

/// Resources whose code comes from the user's program, so that their copies may differ between servers by
/// mistake.
///
/// *Trace* in the names of this trait means a [`Digest`].
pub trait Traced {
    /// Takes the hashes made since the last call. Also returns whether more will follow without a further
    /// entry.
    fn take_traces(&mut self, time: ClusterTime) -> (Vec<Digest>, bool);

    /// Returns the path of a resource.
    fn path_of(&self, resource: ResourceId) -> Option<String>;

    /// Stops a resource. Its clients get the reason from then on.
    fn stop(&mut self, cx: &Context<'_>, stop: &Stop);

    /// Returns resources whose code has panicked and whose stop is not in the log yet. The caller sets the
    /// term of each [`Stop`].
    fn unlogged_stops(&self) -> Vec<Stop>;

    /// Returns the index of the last entry at which the code of a still stopped resource panicked. A snapshot
    /// through that entry is due, because a later version of the program must not apply it again.
    fn last_panic(&self) -> Index;

    /// Returns whether this state has applied operations to a resource that the other servers had stopped.
    fn is_wrong(&self) -> bool;

    /// Returns whether a resource exists, and has not been stopped at any time since an entry. Otherwise its
    /// hashes of that entry are no reason to stop it.
    #[doc(hidden)]
    fn has_run_since(&self, _resource: ResourceId, _index: Index) -> bool {
        true
    }

    /// Returns the work that computes the checksums of some resources of any kind, from `first` on. It has a
    /// copy of their current states, and can run on any thread. `None` if the servers can't be compared.
    #[doc(hidden)]
    fn checksums(&self, _first: ResourceId) -> Option<Box<dyn FnOnce() -> Page + Send>> {
        None
    }
}
