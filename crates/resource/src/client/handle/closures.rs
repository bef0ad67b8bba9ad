//! How a handle reports to the closures that the library may run again: see
//! [`own_writes`](crate::client::own_writes).

use super::{Handle, ResourceHandle};
use crate::client::own_writes::{Enclosing, Moment, SeenRead};
use crate::state::operation::Operation;
use crate::state::resource::{CodecOf, Resource};

impl<R: Resource> Handle<R> {
    /// Returns the closures to which a call of this handle belongs.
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

    /// Describes the query that an update is about to send.
    pub(crate) fn read_of_update<O: Operation>(&self, query: &O) -> SeenRead {
        let body = CodecOf::<R>::encode_request(&[], query, self.untyped.encoder.max).ok();
        let keys = body.and_then(|body| (R::HOOKS.keys_read)(O::NUMBER, &body, None));
        SeenRead { place: self.untyped.place(), keys, asked_at: Moment::now(), part: None }
    }
}
