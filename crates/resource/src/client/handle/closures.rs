//! How a handle reports to the closures that the library may run again: see
//! [`own_writes`](crate::own_writes).

use std::sync::Arc;

use super::{Handle, ResourceHandle};
use crate::client::call::Call;
use crate::own_writes::footprint::KeysWritten;
use crate::own_writes::{Enclosing, Moment, OwnWrite, Place, SeenRead};
use crate::state::operation::Operation;
use crate::state::resource::{CodecOf, Resource};

impl<R: Resource> Handle<R> {
    /// Returns the closures to which a call of this handle belongs.
    pub(crate) fn enclosing(&self) -> Enclosing {
        self.enclosing.and_running()
    }

    /// Wraps a handle that was just opened. It and the clones that the wrapper makes belong to no closure.
    #[doc(hidden)]
    pub fn wrap<H: ResourceHandle<State = R>>(mut self) -> H {
        self.enclosing = Enclosing::default();
        Enclosing::default().run(|| H::from_handle(self))
    }

    /// Lets `submit` submit a command, which the enclosing closures note as their write.
    pub(super) fn noting<O: Operation, T>(&self, command: &O, submit: impl FnOnce() -> Call<T>) -> Call<T> {
        let own_write = self.note(command);
        let mut call = submit();
        call.own_write = own_write.inspect(|write| write.submitted());
        call
    }

    /// Notes a command that is about to be submitted. `None` outside of closures, and if it changes nothing.
    pub(super) fn note<O: Operation>(&self, command: &O) -> Option<Arc<OwnWrite>> {
        let enclosing = self.enclosing();
        if enclosing.is_empty() {
            return None;
        }
        let body = CodecOf::<R>::encode_request(&[], command, self.encoder.most).ok()?;
        let keys = R::keys_written(O::NUMBER, &body);
        (keys != KeysWritten::Nothing).then(|| enclosing.note(self.place(), keys))
    }

    /// Describes the query that an update is about to send.
    pub(crate) fn read_of_update<O: Operation>(&self, query: &O) -> SeenRead {
        let body = CodecOf::<R>::encode_request(&[], query, self.encoder.most).ok();
        let keys = body.and_then(|body| R::keys_read(O::NUMBER, &body, None));
        SeenRead { place: self.place(), keys, asked_at: Moment::now(), part: None }
    }

    fn place(&self) -> Place {
        Place::new(&*self.instance_ref.current().session, self.client.as_ref(), &self.path)
    }
}
