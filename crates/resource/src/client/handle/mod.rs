//! The client side of a resource. It encodes operations, waits for their outcome, and decodes the replies.
//!
//! An operation is submitted when its method is called, not when the future is first polled. So commands take
//! effect in the order of the calls, and outcomes come in that order. A query may see a later command. If the
//! future is dropped, the reply is lost, but the operation still takes effect.

mod closures;
mod sending;
mod untyped;

use std::fmt;
use std::marker::PhantomData;
use std::panic::Location;
use std::sync::Arc;

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::Sharing;
use atomix_protocol::question::Delivered;
use atomix_protocol::{Index, InstanceId, ResourceId, Sequence};
use atomix_session::{Guard, GuardOrigin, NotDone, Session, Subscription};
use bytes::Bytes;

pub(crate) use self::sending::{delivered, is_between_sessions, refusal};
use self::untyped::Submission;
pub(crate) use self::untyped::UntypedHandle;
use super::call::Call;
use super::instance::{CheckFuture, InstanceRef, OpenInstance};
use super::opening::{LEVEL_TIMEOUT, Opening};
use crate::client::fencing::Fencing;
use crate::client::receipts::{Keyable, KeyedRequest};
use crate::encoding::Encoder;
use crate::error::ResourceError;
use crate::state::fencing::{Fenceable, Fenced};
use crate::state::operation::{Answer, Apply, Operation};
use crate::state::resource::{CodecOf, Resource};
use crate::wire::fencing::FenceRefusal;

/// A typed handle that users call, such as `DistributedMap`. It wraps a [`Handle`].
pub trait ResourceHandle: Sized {
    /// The replicated state of the resource.
    type State: Resource;

    /// Wraps an open handle.
    fn from_handle(handle: Handle<Self::State>) -> Self;

    /// Opens the resource at a path. Users call [`open`], which calls this method. Override it if the handle
    /// serves several kinds, or compares configurations.
    ///
    /// # Errors
    /// The same as for [`Handle::open`].
    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        configuration: &<Self::State as Resource>::Configuration,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<Self> {
        let opening = Handle::open(session, path, configuration, sharing);
        async move { opening.await.map(Handle::wrap) }
    }
}

/// Opens the resource at a path, and creates it if there is none. See [`Handle::open`].
///
/// # Errors
/// The same as for [`Handle::open`].
pub fn open<H: ResourceHandle>(
    session: &Arc<dyn Session>,
    path: &str,
    configuration: &<H::State as Resource>::Configuration,
    sharing: Sharing,
) -> impl Future<Output = Result<H, ResourceError>> + Send + use<H> {
    let opening = H::open_at(session, path, configuration, sharing);
    async move { opening.await.map_err(ResourceError::for_users) }
}

/// An open resource with the state `R`. Clones share the instance.
///
/// If the client recovers, the handle goes on in each later session. Then the sinks of [`Handle::events`]
/// have ended. A handle that keeps more than single calls attaches that with
/// [`PerSession`](crate::PerSession).
pub struct Handle<R> {
    untyped: UntypedHandle,
    state: PhantomData<fn() -> R>,
}

impl<R> Handle<R> {
    pub(crate) fn new(untyped: UntypedHandle) -> Self {
        Handle { untyped, state: PhantomData }
    }
}

impl<R: Resource> Handle<R> {
    /// Opens the resource at `path`. If there is none, it is created with `configuration`. An existing
    /// resource keeps its own configuration.
    ///
    /// With [`Sharing::Shared`], all handles of this session use one instance. With [`Sharing::Own`], this
    /// handle gets a new one. For example, it is then a contender of its own for a lock.
    ///
    /// During an upgrade that adds one of a program's own kinds, the opening succeeds if some server has the
    /// kind. Calls then wait for the end of the upgrade. After their timeout, they fail with
    /// [`ResourceError::UnknownKind`]. Until the resource is really open, its ids are zero, and
    /// [`Handle::command_numbered`] waits only inside [`Handle::in_open_session`].
    ///
    /// # Errors
    /// - [`ResourceError::BadPath`] if the path is invalid.
    /// - [`ResourceError::BadConfiguration`] if the resource refuses the configuration.
    /// - [`ResourceError::UnknownKind`] if the servers have not registered the kind.
    ///
    #[doc = crate::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        configuration: &R::Configuration,
        sharing: Sharing,
    ) -> Opening<R> {
        Opening::new(session, path, configuration, sharing, LEVEL_TIMEOUT)
    }

    /// Returns this handle in the client's current session. It ends with that session.
    #[must_use]
    pub fn present(&self) -> Self {
        Handle::new(self.untyped.present())
    }

    /// As [`Handle::present`], for operations that make sense only in that session. After its end, errors
    /// state that a retry can't help.
    #[must_use]
    pub fn pinned(&self) -> Self {
        Handle::new(self.untyped.pinned())
    }

    /// Returns this handle for commands that the library sends by itself, such as a release or the report
    /// that a task is done. Under backpressure they wait, however many calls of the program wait.
    #[must_use]
    pub fn reserved(&self) -> Self {
        Handle::new(self.untyped.reserved())
    }

    /// Returns the value that all [shared](Sharing::Shared) handles of this resource have in this client, so
    /// that they agree. The first caller's `create` makes it. `handle_of` returns the handle that the value
    /// keeps. Neither may call this method.
    ///
    /// A handle with an instance of its own gets a value of its own.
    pub fn shared<T: Send + Sync + 'static>(
        &self,
        handle_of: fn(&T) -> &Self,
        create: impl FnOnce() -> Arc<T>,
    ) -> Arc<T> {
        match self.session().locals().filter(|_| self.untyped.sharing == Sharing::Shared) {
            Some(locals) => {
                let is_same = |value: &T| {
                    handle_of(value).untyped.instance_ref.continues_as(&self.untyped.instance_ref)
                };
                locals.get_or_create(&self.untyped.path, is_same, create)
            }
            None => create(),
        }
    }

    /// Returns this handle with commands that carry the token of a lock's guard. Once the lock has a later
    /// holder, they fail with
    /// [`ResourceError::Fenced`]: see [`fencing`](crate::fencing). Queries are not affected.
    /// The returned handle ends with the current session.
    ///
    /// While a server has an earlier version, the commands fail with [`ResourceError::NotUnderstood`].
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        Handle::new(self.untyped.for_fencing(Some(guard.fencing_token())))
    }

    /// Returns a [pinned](Handle::pinned) handle for fenced commands. Asks the servers to record the tokens
    /// of locks from now on, so that they know a token after its holder has given it back.
    #[must_use]
    #[doc(hidden)]
    pub fn for_fencing(&self) -> Self {
        Handle::new(self.untyped.for_fencing(self.untyped.fence))
    }

    /// Returns whether the handle's write has an [idempotency key](Keyable).
    #[must_use]
    #[doc(hidden)]
    pub fn is_keyed(&self) -> bool {
        self.untyped.keyed.is_some()
    }

    /// Returns this handle as that of another kind, which has the same operations and events.
    #[must_use]
    pub fn as_kind<Q>(&self) -> Handle<Q>
    where
        Q: Resource<Operations = R::Operations, Event = R::Event>,
    {
        Handle::new(self.untyped.clone())
    }

    /// Waits until the resource is open in a session that goes on. Returns `false` if no later session will
    /// follow.
    pub async fn recovered(&self) -> bool {
        self.untyped.recovered().await
    }

    /// Declares that the program holds a grant of the current session, such as a lock. The client opens no
    /// later session before the returned value is dropped.
    #[must_use]
    #[track_caller]
    pub fn hold_back_recovery(&self) -> Option<Guard> {
        self.hold_back_recovery_from(Location::caller())
    }

    /// As [`Handle::hold_back_recovery`]. Logs and errors name the guard by the resource's path and by
    /// `location`.
    #[must_use]
    #[doc(hidden)]
    pub fn hold_back_recovery_from(&self, location: &'static Location<'static>) -> Option<Guard> {
        self.untyped
            .client
            .as_ref()
            .map(|client| client.guard_from(GuardOrigin::new(self.untyped.path.clone(), location)))
    }

    /// A resource that was removed while it was unused may have been created by another client, with another
    /// configuration. Then `is_same` decides whether this handle can use it.
    #[doc(hidden)]
    pub fn check_again(&self, is_same: impl Fn(Self) -> CheckFuture + Send + Sync + 'static) {
        if let InstanceRef::Recovering(recovering) = &self.untyped.instance_ref {
            let path = self.untyped.path.clone();
            let sharing = self.untyped.sharing;
            let check = move |instance| {
                is_same(Handle::new(UntypedHandle::new(
                    InstanceRef::Single(instance),
                    None,
                    path.clone(),
                    sharing,
                )))
            };
            // A handle is configured once.
            let _ = recovering.request.is_as_configured.set(Box::new(check));
        }
    }

    /// Returns the error for a call that was not done because the session has ended.
    #[must_use]
    pub fn session_ended(&self) -> ResourceError {
        ResourceError::NotDone(
            self.untyped.client.as_ref().map_or(NotDone::SessionEnded, |client| client.refusal()),
        )
    }

    /// Submits a command immediately.
    pub fn command<O: Operation>(&self, command: &O) -> Call<O::Reply>
    where
        R: Apply<O>,
    {
        self.submit(command, Submission::Plain)
    }

    /// Submits a command immediately, and passes its sequence number to `numbered`. The resource knows the
    /// command by this number (see [`Caller`](crate::Caller)).
    ///
    /// `numbered` is called before any event that the command causes can arrive. It is not called if the
    /// session refuses the command. It must not use the session.
    ///
    /// While the handle waits for the upgrade that adds its kind, the command is refused. Inside
    /// [`Handle::in_open_session`], it waits.
    pub fn command_numbered<O: Operation>(
        &self,
        command: &O,
        mut numbered: impl FnMut(Sequence),
    ) -> Call<O::Reply>
    where
        R: Apply<O>,
    {
        self.submit(command, Submission::Numbered(&mut numbered))
    }

    /// Submits the fenced form of a command immediately. It is refused once the lock has a later holder.
    ///
    /// While a server has an earlier version, it is refused only after a later holder has used its token at
    /// this resource.
    pub fn command_fenced<O: Fenceable>(
        &self,
        guard: &impl Fencing,
        operation: O,
    ) -> Call<Result<O::Reply, FenceRefusal>>
    where
        R: Apply<Fenced<O>>,
    {
        self.submit(&Fenced { token: guard.fencing_token(), operation }, Submission::Fenced)
    }

    /// Submits a command immediately. The future waits for the reply, and until all live clients have
    /// received the command's events. The resource has to call
    /// [`CommandContext::confirm_delivery`](crate::CommandContext::confirm_delivery). A client that does not
    /// answer delays this by its session timeout at most. Later commands of this client do not wait.
    pub fn command_delivered<O>(
        &self,
        command: &O,
    ) -> impl Future<Output = Result<(Index, O::Reply), ResourceError>> + Send + use<R, O>
    where
        R: Apply<O>,
        O: Operation<Reply: Send>,
    {
        let instance_ref = self.untyped.instance_ref.clone();
        let client = self.untyped.client.clone();
        let call = self.command(command);
        async move {
            let (index, reply) = call.await?;
            delivered(&*instance_ref.current().session, client, index).await?;
            Ok((index, reply))
        }
    }

    /// Waits until this client has all events of commands that completed before this call.
    pub fn synchronize(&self) -> impl Future<Output = Result<(), ResourceError>> + Send + use<R> {
        self.in_open_session(|present| {
            let query = Delivered { index: Index::ZERO }.encode();
            let answer =
                present.session().query(query, Consistency::Linearizable).of(present.untyped.client.clone());
            async move { Ok(answer.await.map(drop)?) }
        })
    }

    /// Submits a command without waiting for its reply, for use in `Drop`. The session reserves room for such
    /// commands.
    pub fn command_detached<O: Operation>(&self, command: &O)
    where
        R: Apply<O>,
    {
        Self::request(command, |command| self.untyped.command_detached(command));
    }

    /// Sends a query immediately.
    pub fn query<O: Operation>(&self, query: &O, consistency: Consistency) -> Call<O::Reply>
    where
        R: Answer<O>,
    {
        let untyped = Self::request(query, |query| self.untyped.query(query, consistency));
        Call { untyped, decode: CodecOf::<R>::decode }
    }

    /// Passes every event of this instance to `sink`, with the index at which it was published. When the
    /// subscription is dropped or the session ends, the sink is dropped. Each handle of an instance can have
    /// sinks of its own.
    ///
    /// The session calls the sink while it holds its own lock. The sink may update local state and wake
    /// tasks. It must not block, and must not use the session.
    ///
    /// The sink gets [`ResourceError::Lagged`] if events are missing. It gets [`ResourceError::Undecodable`]
    /// if the event is not an `R::Event`, because the servers run another version.
    pub fn events(
        &self,
        mut sink: impl FnMut(Index, Result<R::Event, ResourceError>) + Send + 'static,
    ) -> Subscription {
        let decode = move |index: Index, body: &Bytes| {
            // The servers send empty bytes in place of events that are missing.
            let error = |_| if body.is_empty() { ResourceError::Lagged } else { ResourceError::Undecodable };
            sink(index, CodecOf::<R>::decode(body).map_err(error));
        };
        self.open_instance().events(Box::new(decode))
    }

    /// Returns the session. If the client recovers, this stands for its sessions one after the other.
    #[must_use]
    pub fn session(&self) -> &Arc<dyn Session> {
        self.untyped.instance_ref.session()
    }

    /// Returns the instance: the session's opening of the resource.
    #[must_use]
    pub fn instance(&self) -> InstanceId {
        self.untyped.instance_ref.current().id
    }

    pub(crate) fn open_instance(&self) -> Arc<OpenInstance> {
        self.untyped.instance_ref.current()
    }

    /// Returns the id of the resource. If it is deleted and created again at the same path, the new resource
    /// has another id.
    #[must_use]
    pub fn resource(&self) -> ResourceId {
        self.untyped.instance_ref.current().resource
    }

    /// Returns the path of the resource.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.untyped.path
    }

    /// Returns the encoder for keys and values in this handle's operations. It stops at the client's limit
    /// for a command.
    #[must_use]
    pub fn encoder(&self) -> Encoder {
        self.untyped.encoder
    }
}

impl<R: Resource> Keyable for Handle<R> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        Handle::new(self.untyped.keyed(request))
    }
}

impl<R> Clone for Handle<R> {
    fn clone(&self) -> Self {
        Handle::new(self.untyped.clone())
    }
}

impl<R: Resource> fmt::Debug for Handle<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle")
            .field("kind", &R::KIND)
            .field("path", &self.untyped.path)
            .field("session", &self.session().id())
            .field("instance", &self.instance())
            .finish()
    }
}
