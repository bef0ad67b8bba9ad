//! The interface through which a state machine provides the digests that servers compare to detect
//! divergence.

use atomix_protocol::comparison::Page;
use atomix_protocol::digest::{Digest, Stop};
use atomix_protocol::{ClusterTime, EntryNumber, ResourceId};

use crate::server::state_machine::Context;

/// The part of a state machine that lets servers detect divergence in custom resources.
///
/// Custom resources run application code, so a bug can make their copies differ between servers.
pub trait Digests {
    /// Removes and returns the digests that were computed since the previous call.
    ///
    /// The state machine may also use this call to free memory that it keeps for resources that are idle at
    /// `time`. The second value is `true` if enough of that memory remains that the server should call this
    /// method again, even if no new log entry arrives.
    fn take_digests(&mut self, time: ClusterTime) -> (Vec<Digest>, bool);

    /// Returns the path of a resource, or `None` if the resource doesn't exist.
    fn path_of(&self, resource: ResourceId) -> Option<String>;

    /// Stops a resource. From then on, its clients receive the reason in response to their requests.
    fn stop(&mut self, cx: &Context<'_>, stop: &Stop);

    /// Returns a [`Stop`] for each resource whose code panicked, but whose stop isn't in the log yet.
    ///
    /// The caller must set the term of each one.
    fn unlogged_stops(&self) -> Vec<Stop>;

    /// Returns the number of the last log entry that caused a panic in a resource that is still stopped.
    ///
    /// The server should take a snapshot that includes this entry, because a newer version of the application
    /// must not apply the entry again.
    fn last_panic(&self) -> EntryNumber;

    /// Returns `true` if this server applied operations to a resource that the other servers had already
    /// stopped.
    fn is_wrong(&self) -> bool;

    /// Returns `true` if a resource exists and has been running continuously since the entry at `index`. If
    /// it hasn't, mismatched digests from that entry don't justify stopping it.
    #[doc(hidden)]
    fn has_run_since(&self, _resource: ResourceId, _index: EntryNumber) -> bool {
        true
    }

    /// Returns a job that computes one page of checksums, starting at the resource `first`, or `None` if this
    /// state machine doesn't support checksums.
    ///
    /// The job covers resources of all types. It has its own copy of their current states, so it can run on
    /// any thread.
    #[doc(hidden)]
    fn checksums(&self, _first: ResourceId) -> Option<Box<dyn FnOnce() -> Page + Send>> {
        None
    }
}
