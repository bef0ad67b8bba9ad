//! Connects a handle to the transaction and update closures that use it.
//!
//! See [`own_writes`](crate::client::own_writes) for why the client tracks what these closures read and
//! write.

use super::{Handle, ResourceHandle};
use crate::client::grant::owners::Owners;
use crate::client::instance::InstanceRef;
use crate::client::own_writes::{Enclosing, Moment, SeenRead};
use crate::client::reservations::exchange::Route;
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
    /// clones that `H` makes during construction are associated with that closure. The same goes for
    /// a guard under which it is called.
    #[doc(hidden)]
    pub fn wrap<H: ResourceHandle<State = R>>(mut self) -> H {
        self.untyped.enclosing = Enclosing::default();
        Enclosing::default().run(|| Owners::default().opening(|| H::from_handle(self)))
    }

    /// Returns where this handle sends its commands, or `None` if an update must not share its write with
    /// other callers.
    ///
    /// A write can't be shared if it belongs to one caller, because it has an idempotency key, is fenced by
    /// this handle itself, counts as a write by an enclosing closure, or may outlive a guard that the handle
    /// belongs to. The same applies if the handle declines or delays its writes.
    pub(crate) fn route_of_shared_writes(&self) -> Option<Route> {
        let instance = self.open_instance();
        let is_personal = self.is_keyed()
            || self.fence().is_some()
            || self.enclosing().logs().next().is_some()
            || self.owners().may_be_outlived();
        let is_usable =
            !self.has_foreign_guard() && instance.absence.is_none() && instance.deferred.is_none();
        let is_recovering = matches!(self.untyped.instance_ref, InstanceRef::Recovering(_));
        let route = Route { session: instance.session.id(), instance: instance.id, is_recovering };
        (is_usable && !is_personal).then_some(route)
    }

    /// Describes the read that an `update` call is about to send, so that it can be recorded in the closure's
    /// log.
    pub(crate) fn read_of_update<O: Operation>(&self, query: &O) -> SeenRead {
        let body = CodecOf::<R>::encode_request(&[], query, self.untyped.encoder.max).ok();
        let keys = body.and_then(|body| (R::HOOKS.keys_read)(O::NUMBER, &body, None));
        SeenRead { place: self.untyped.place(), keys, asked_at: Moment::now(), part: None }
    }
}
