//! A low-level client that sends exactly the operation that a step of a history specifies.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::sync::mpsc::{Receiver, channel};

use atomix_resource::fencing::{FenceRefusal, Fenceable, Fenced, FencingToken};
use atomix_resource::{
    Answer, Apply, Consistency, Handle, Index, Operation, Resource, Sequence, SessionId, Sharing,
    Subscription, management,
};
use atomix_testkit::loopback::{Loopback, ready};

use crate::Step;

/// Path of the resource.
pub const PATH: &str = "/r";
/// A sequence number that names no request, because the opening has it.
pub const NO_REQUEST: Sequence = Sequence(1);

/// A session of its own with an instance of the resource, and the events that it has received.
pub struct Client<R: Resource> {
    /// The instance.
    pub handle: Handle<R>,
    index: Cell<Index>,
    sequence: Cell<Sequence>,
    watches: RefCell<Vec<Sequence>>,
    events: Receiver<R::Event>,
    _subscription: Subscription,
}

impl<R: Resource> Client<R> {
    /// Opens the resource in a new session.
    pub fn open(loopback: &Loopback, configuration: &R::Configuration) -> Self {
        let handle = ready(Handle::<R>::open(&loopback.session(), PATH, configuration, Sharing::Shared));
        let handle = handle.expect("the resource opens");
        let (sink, events) = channel();
        Client {
            _subscription: handle.events(move |_, event| _ = sink.send(event.expect("no event is lost"))),
            handle,
            index: Cell::new(Index::ZERO),
            sequence: Cell::new(NO_REQUEST),
            watches: RefCell::default(),
            events,
        }
    }

    /// Returns the id of the session.
    pub fn session(&self) -> SessionId {
        self.handle.session().id()
    }

    /// Returns the index of the last command.
    pub fn index(&self) -> Index {
        self.index.get()
    }

    /// Returns the sequence number of the last command.
    pub fn sequence(&self) -> Sequence {
        self.sequence.get()
    }

    /// Applies a command.
    pub fn run<O: Operation>(&self, command: O) -> O::Reply
    where
        R: Apply<O>,
    {
        let call = self.handle.command_numbered(&command, |sequence| self.sequence.set(sequence));
        let (index, reply) = ready(call).expect("the command is applied");
        self.index.set(index);
        reply
    }

    /// Applies a command in the form that the step names. A fenced form gets one of three tokens, and must be
    /// refused if that is below the `greatest` so far. Returns `None` after that refusal.
    pub fn run_as<O: Fenceable>(&self, step: &Step, greatest: &mut Index, operation: O) -> Option<O::Reply>
    where
        R: Apply<O> + Apply<Fenced<O>>,
    {
        if !step.is_fenced() {
            return Some(self.run::<O>(operation));
        }
        // A plain command does not ask the lock, so any resource can stand for it.
        let lock = self.handle.resource();
        let token = Index(lock.0 + step.pick(&[1_u64, 2, 3, 3]));
        let reply = self.run::<Fenced<O>>(Fenced { token: FencingToken { lock, token }, operation });
        let refusal = (token < *greatest).then_some(FenceRefusal::OutOfDate { token, greatest: *greatest });
        assert_eq!(reply.as_ref().err(), refusal.as_ref());
        *greatest = token.max(*greatest);
        reply.ok()
    }

    /// Answers a query.
    pub fn ask<O: Operation>(&self, query: O) -> O::Reply
    where
        R: Answer<O>,
    {
        ready(self.handle.query(&query, Consistency::Linearizable)).expect("the query is answered").1
    }

    /// Applies a command that begins a watch.
    pub fn watch<O: Operation>(&self, command: O) -> O::Reply
    where
        R: Apply<O>,
    {
        let reply = self.run(command);
        self.watches.borrow_mut().push(self.sequence());
        reply
    }

    /// Forgets the newest watch, and returns its number for the command that ends it.
    pub fn pop_watch(&self) -> Sequence {
        self.watches.borrow_mut().pop().unwrap_or(NO_REQUEST)
    }

    /// As [`pop_watch`](Self::pop_watch), but the number may be stale or in the future.
    pub fn draw_watch(&self, step: &Step) -> Sequence {
        let mut watches = self.watches.borrow_mut();
        let drawn = step.request(watches.last().copied());
        watches.retain(|watch| *watch != drawn);
        drawn
    }

    /// Returns whether the client has a watch.
    pub fn is_watching(&self) -> bool {
        !self.watches.borrow().is_empty()
    }

    /// Returns the number of the client's watches.
    pub fn watches(&self) -> usize {
        self.watches.borrow().len()
    }

    /// Takes the events that have arrived.
    pub fn events(&self) -> Vec<R::Event> {
        self.events.try_iter().collect()
    }

    /// Returns the entries and bytes that the resource counts for the quota.
    pub fn size(&self) -> [u64; 2] {
        let sizes = ready(management::sizes(self.handle.session(), "/")).expect("the sizes are listed");
        let size = sizes.iter().find(|size| size.path == PATH).expect("the resource exists");
        [size.entries, size.bytes]
    }

    /// Checks that the resource has its first size again. The sessions must still be open, because their end
    /// would hide what a command has left behind.
    #[track_caller]
    pub fn assert_size(&self, first: [u64; 2]) {
        assert_eq!(self.size(), first, "the requests have ended, but have left entries or bytes behind");
    }
}

impl<R: Resource> fmt::Debug for Client<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.session()).finish()
    }
}
