//! Lets tests inspect what a resource reports only to the registry, such as its size. No operation returns
//! this information.

use atomix_resource::delegation::Standing;
use atomix_resource::{
    Bytes, Caller, Handle, Participants, Registry, Resource, Sequence, SessionId, StateSize,
};
use atomix_session::table::{Limits, Table};

/// The state of the only resource of a kind.
#[derive(Debug)]
pub struct State<R>(pub R);

impl<R: Resource> State<R> {
    /// Reads the state from the snapshot of a loop-back.
    pub fn read(snapshot: &Bytes) -> Self {
        let mut registry = Registry::new().with::<R>();
        let mut sessions = Table::new(Limits { sessions: usize::MAX, window: u64::MAX });
        sessions.restore(snapshot, &mut registry).expect("the snapshot has no other kind");
        State(registry.states_of::<R>().next().expect("the resource exists").1.clone())
    }

    /// Returns the size that counts for the quota.
    pub fn size(&self) -> StateSize {
        R::HOOKS.state_size.expect("the kind tells its size")(&self.0)
    }

    /// Returns what a delegated session would learn about a request.
    pub fn standing(&self, handle: &Handle<R>, sequence: Sequence) -> Standing {
        let request = Caller { session: handle.session().id(), instance: handle.instance(), sequence };
        (R::HOOKS.holdable.expect("the kind can be held").standing)(&self.0, request)
    }

    /// Returns how often the session is listed as a holder, waiter or watcher. All its watches count once.
    pub fn participations(&self, session: SessionId) -> usize {
        let mut list = Participants::of_session(session);
        self.0.participants(&mut list);
        list.into_entries().len()
    }
}
