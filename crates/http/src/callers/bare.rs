//! A handle for the writes that a resource's own handle can't send with an idempotency key or a fence.

use atomix::resource::idempotency::{Keyable, KeyedRequest};
use atomix::resource::{Handle, Resource, ResourceHandle};

/// A handle that sends the operations of the resource type `R` directly.
pub(crate) struct Bare<R>(pub(crate) Handle<R>);

impl<R: Resource> ResourceHandle for Bare<R> {
    type State = R;

    fn from_handle(handle: Handle<R>) -> Self {
        Bare(handle)
    }
}

impl<R: Resource> Keyable for Bare<R> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        Bare(self.0.keyed(request))
    }
}

impl<R> Clone for Bare<R> {
    fn clone(&self) -> Self {
        Bare(self.0.clone())
    }
}
