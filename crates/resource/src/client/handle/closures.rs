//! Connects a handle to the transaction and update closures that use it.
//!
//! See [`own_writes`](crate::client::own_writes) for why the client tracks what these closures read and
//! write.

use super::{Handle, ResourceHandle};
use crate::client::own_writes::{Enclosing, Moment, SeenRead};
use crate::state::operation::Operation;
use crate::state::resource::{CodecOf, Resource};

impl<R: Resource> Handle<R> {
    /// Returns the transaction and update closures that are considered to be making a call on this handle.
    pub(crate) fn enclosing(&self) -> Enclosing {
        self.untyped.enclosing.and_running()
    }

    /// Wraps a newly opened handle in the typed handle `H`.
    ///
    /// Even if this is called inside the closure of a transaction or update, neither the handle nor any
    /// clones that `H` makes during construction are associated with that closure.
    #[doc(hidden)]
    pub fn wrap<H: ResourceHandle<State = R>>(mut self) -> H {
        self.untyped.enclosing = Enclosing::default();
        Enclosing::default().run(|| H::from_handle(self))
    }

    /// Describes the read that an `update` call is about to send, so that it can be recorded in the closure's
    /// log.
    pub(crate) fn read_of_update<O: Operation>(&self, query: &O) -> SeenRead {
        let body = CodecOf::<R>::encode_request(&[], query, self.untyped.encoder.max).ok();
        let keys = body.and_then(|body| (R::HOOKS.keys_read)(O::NUMBER, &body, None));
        SeenRead { place: self.untyped.place(), keys, asked_at: Moment::now(), part: None }
    }
}
