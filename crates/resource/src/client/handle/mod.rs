//! The client side of a resource, which encodes operations, waits for their outcomes and decodes the replies.
//!
//! An operation is submitted when its method is called, not when its future is first polled. Commands
//! therefore take effect in the order of the calls, and their outcomes arrive in that order. A query,
//! however, may see the effect of a command that was submitted after it. Dropping a future discards the
//! reply, but doesn't cancel the command.

mod closures;
mod escapes;
mod sending;
mod untyped;

use std::fmt;
use std::marker::PhantomData;
use std::panic::Location;
use std::sync::Arc;

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::Sharing;
use atomix_protocol::question::Delivered;
use atomix_protocol::{EntryNumber, Index, InstanceId, ResourceId, Sequence};
use atomix_session::{Guard, GuardOrigin, NotDone, Session, Subscription};
use bytes::Bytes;

pub(crate) use self::sending::{delivered, is_between_sessions, refusal};
use self::untyped::Submission;
pub(crate) use self::untyped::UntypedHandle;
use super::call::Call;
use super::instance::{CheckFuture, InstanceRef, OpenInstance};
use super::opening::{KIND_SUPPORT_TIMEOUT, Opening};
use crate::client::fencing::{Fencing, is_foreign};
use crate::client::grant::owners::Owners;
use crate::client::idempotency::{Keyable, KeyedRequest};
use crate::encoding::Encoder;
use crate::error::ResourceError;
use crate::state::fencing::{Fenceable, Fenced};
use crate::state::operation::{Answer, Apply, Operation};
use crate::state::resource::{CodecOf, Resource};
use crate::wire::fencing::FenceRefusal;

/// A typed handle that applications use to call a resource, such as `DistributedMap`. It wraps a [`Handle`].
pub trait ResourceHandle: Sized {
    /// The type that implements the resource's replicated state.
    type State: Resource;

    /// Creates the typed handle from an open [`Handle`].
    fn from_handle(handle: Handle<Self::State>) -> Self;

    /// Opens the resource at `path` and returns the typed handle.
    ///
    /// Applications call [`open`], which calls this method. You should override it if your handle supports
    /// several resource types, or needs to compare configurations.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Handle::open`].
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

/// Opens the resource at `path`, creating it if it doesn't exist, and returns a typed handle to it.
///
/// See [`Handle::open`] for the meaning of the arguments.
///
/// # Errors
/// Fails for the same reasons as [`Handle::open`].
pub fn open<H: ResourceHandle>(
    session: &Arc<dyn Session>,
    path: &str,
    configuration: &<H::State as Resource>::Configuration,
    sharing: Sharing,
) -> impl Future<Output = Result<H, ResourceError>> + Send + use<H> {
    let opening = H::open_at(session, path, configuration, sharing);
    async move { opening.await.map_err(ResourceError::for_users) }
}

/// A handle that sends commands and queries to a resource whose state has the type `R`, and receives its
/// events.
///
/// Opening a resource creates an *instance*, which is the servers' record that a session has the resource
/// open. Clones of a handle share the same instance.
///
/// If the client recovers from a lost session, the handle keeps working in the new session. Callbacks that
/// you registered with [`Handle::events`] don't carry over. If your typed handle keeps state between calls,
/// such as an event subscription, store it in a [`PerSession`](crate::PerSession) so that it is recreated for
/// each session.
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
    /// Opens the resource at `path`, creating it with `configuration` if it doesn't exist.
    ///
    /// An existing resource keeps its original configuration.
    ///
    /// With [`Sharing::Shared`], all handles to the resource in this session share one instance. With
    /// [`Sharing::Own`], the handle gets a separate instance. For example, it then competes for a lock
    /// independently of the session's other handles.
    ///
    /// # Opening during an upgrade
    /// If a rolling upgrade adds a custom resource type, this call succeeds as soon as some server supports
    /// the type. Until the upgrade is finished, the resource isn't actually open, which has these
    /// consequences:
    ///
    /// - Calls wait for the upgrade to finish. If they time out first, they fail with
    ///   [`ResourceError::UnknownKind`].
    /// - [`Handle::command_numbered`] waits only if you call it inside [`Handle::in_open_session`].
    /// - The handle's instance ID and resource ID are zero.
    ///
    /// # Errors
    /// - Returns [`ResourceError::BadPath`] if the path is invalid.
    /// - Returns [`ResourceError::BadConfiguration`] if the resource rejects the configuration.
    /// - Returns [`ResourceError::UnknownKind`] if the resource type isn't registered on the servers.
    ///
    #[doc = crate::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        configuration: &R::Configuration,
        sharing: Sharing,
    ) -> Opening<R> {
        Opening::new(session, path, configuration, sharing, KIND_SUPPORT_TIMEOUT)
    }

    /// Returns a copy of this handle that is bound to the client's current session.
    ///
    /// The returned handle stops working when that session ends, even if the client opens a new one.
    #[must_use]
    pub fn present(&self) -> Self {
        Handle::new(self.untyped.present())
    }

    /// Returns a copy of this handle for operations that make sense only in the current session.
    ///
    /// As with [`Handle::present`], the returned handle stops working when the session ends. In addition, its
    /// errors then report that retrying won't help, even if the client is recovering.
    #[must_use]
    pub fn pinned(&self) -> Self {
        Handle::new(self.untyped.pinned())
    }

    /// Returns a copy of this handle for the library's internal commands, such as those that release a lock
    /// or report that a task is done.
    ///
    /// Under backpressure, these commands wait instead of being rejected, no matter how many of the
    /// application's calls are already waiting.
    #[must_use]
    pub fn reserved(&self) -> Self {
        Handle::new(self.untyped.reserved())
    }

    /// Returns a client-side value for this resource. All of the client's [shared](Sharing::Shared) handles
    /// to the resource get the same value.
    ///
    /// Use this method for client-side state on which those handles must agree. The first call runs `create`
    /// to build the value. `handle_of` must return the handle that is stored in the value. Neither function
    /// may call `shared` itself.
    ///
    /// A handle that was opened with its own instance always gets a new value.
    pub fn shared<T: Send + Sync + 'static>(
        &self,
        handle_of: fn(&T) -> &Self,
        create: impl FnOnce() -> Arc<T>,
    ) -> Arc<T> {
        let create = || Owners::sharing(create);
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

    /// Returns a copy of this handle whose commands carry the fencing token of `guard`.
    ///
    /// Once the lock has a newer holder, the commands fail with [`ResourceError::Fenced`]. Queries are not
    /// affected. See the [`fencing`](crate::fencing) module for details.
    ///
    /// The returned handle stops working when the current session ends.
    ///
    /// If an unfinished upgrade keeps fenced handles disabled, the commands fail with
    /// [`ResourceError::NotUnderstood`].
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        Handle::new(self.untyped.for_fencing(Some(guard.fencing_token()))).for_guard(guard)
    }

    /// Returns a [pinned](Handle::pinned) copy of this handle for sending fenced commands.
    ///
    /// This also asks the servers to record the tokens that locks issue from now on, so that the servers can
    /// still verify a token after its holder has released the lock.
    #[must_use]
    #[doc(hidden)]
    pub fn for_fencing(&self) -> Self {
        Handle::new(self.untyped.for_fencing(self.untyped.fence))
    }

    /// Makes this handle decline its writes if `guard` belongs to a different cluster.
    ///
    /// A resource's handle that keeps only the guard's token must call this method, because the token doesn't
    /// identify its cluster.
    #[must_use]
    #[doc(hidden)]
    pub fn for_guard(self, guard: &impl Fencing) -> Self {
        Handle::new(self.untyped.for_guard_from(guard.issuing_cluster()))
    }

    /// Returns `true` if this handle's write carries an [idempotency key](Keyable).
    #[must_use]
    #[doc(hidden)]
    pub fn is_keyed(&self) -> bool {
        self.untyped.keyed.is_some()
    }

    /// Returns a copy of this handle that treats the resource as type `Q`. `Q` must have the same operations
    /// and events as `R`.
    #[must_use]
    pub fn as_kind<Q>(&self) -> Handle<Q>
    where
        Q: Resource<Operations = R::Operations, Event = R::Event>,
    {
        Handle::new(self.untyped.clone())
    }

    /// Waits until the resource is open in a live session.
    ///
    /// Returns `true` once it is, or `false` if the session has ended and the client won't open another one.
    /// Unless the client's calls wait for recovery, the result is also `false` once a lost guard has blocked
    /// the recovery for the operation timeout.
    pub async fn recovered(&self) -> bool {
        self.until_recovered().await.is_ok()
    }

    /// Prevents the client from opening a new session until the returned guard is dropped.
    ///
    /// Call this method when the application holds something that belongs to the current session, such as a
    /// lock. It returns `None` if the client doesn't use session recovery or the handle is
    /// [pinned](Handle::pinned).
    #[must_use]
    #[track_caller]
    pub fn hold_back_recovery(&self) -> Option<Guard> {
        self.hold_back_recovery_from(Location::caller())
    }

    /// Prevents the client from opening a new session until the returned guard is dropped.
    ///
    /// This method behaves like [`Handle::hold_back_recovery`], but takes the caller's location as an
    /// argument. Logs and errors identify the guard by the resource's path and `location`.
    #[must_use]
    #[doc(hidden)]
    pub fn hold_back_recovery_from(&self, location: &'static Location<'static>) -> Option<Guard> {
        self.untyped
            .client
            .as_ref()
            .map(|client| client.guard_from(GuardOrigin::new(self.untyped.path.clone(), location)))
    }

    /// Registers a check that runs if session recovery finds a different resource at this handle's path.
    ///
    /// A resource that was removed while it was unused may have been created again by another client, with a
    /// different configuration. `is_same` then decides whether this handle can use the new resource.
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
            // `open_checked` registers one check per handle, so `set` isn't expected to fail.
            let _ = recovering.request.is_as_configured.set(Box::new(check));
        }
    }

    /// Returns the error to report when the session ended before a call could take effect.
    #[must_use]
    pub fn session_ended(&self) -> ResourceError {
        let ended = || NotDone::after(self.session().end());
        ResourceError::NotDone(self.untyped.client.as_ref().map_or_else(ended, |client| client.refusal()))
    }

    /// Submits a command immediately, and returns a future for its reply.
    ///
    /// Commands take effect in the order in which you call this method, whether or not you poll their
    /// futures. Dropping the future discards the reply, but doesn't cancel the command.
    pub fn command<O: Operation>(&self, command: &O) -> Call<O::Reply>
    where
        R: Apply<O>,
    {
        self.submit(command, Submission::Plain)
    }

    /// Submits a command immediately, and passes its sequence number to the `numbered` callback.
    ///
    /// The resource sees the same number in the command's [`Caller`](crate::Caller), so you can use it to
    /// match later events to the command.
    ///
    /// `numbered` runs before any event that the command causes can arrive. It doesn't run if the session
    /// rejects the command. The callback must not use the session.
    ///
    /// If the handle is still waiting for the upgrade that adds its resource type, the command is rejected.
    /// To wait for the upgrade instead, call this method inside [`Handle::in_open_session`].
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

    /// Immediately submits `operation` in its [`Fenced`] form, with the fencing token of `guard`.
    ///
    /// The servers reject the command once the lock has a newer holder.
    ///
    /// The check is weaker until an upgrade from 0.1.1 or older is finished. The command is then rejected
    /// only if a newer holder has already used its own token at this resource.
    pub fn command_fenced<O: Fenceable>(
        &self,
        guard: &impl Fencing,
        operation: O,
    ) -> Call<Result<O::Reply, FenceRefusal>>
    where
        R: Apply<Fenced<O>>,
    {
        let command = Fenced { token: guard.fencing_token(), operation };
        if is_foreign(guard.issuing_cluster(), &**self.session()) {
            let untyped = Self::request(&command, |command| command.declined_for_foreign_guard());
            return Call { untyped, decode: CodecOf::<R>::decode };
        }
        self.submit(&command, Submission::Fenced)
    }

    /// Submits a command immediately, and waits for its events to be delivered. The returned future resolves
    /// once the reply has arrived and all live clients have received the events.
    ///
    /// For this to work, the resource must call
    /// [`CommandContext::confirm_delivery`](crate::CommandContext::confirm_delivery) when it applies the
    /// command.
    ///
    /// An unresponsive client delays the future by at most that client's session timeout. The wait doesn't
    /// delay your client's later commands.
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

    /// Waits until this client has received the events of all commands that completed before this call.
    pub fn synchronize(&self) -> impl Future<Output = Result<(), ResourceError>> + Send + use<R> {
        self.in_open_session(|present| {
            let query = Delivered { index: EntryNumber::ZERO }.encode();
            let answer =
                present.session().query(query, Consistency::Linearizable).of(present.untyped.client.clone());
            async move { Ok(answer.await.map(drop)?) }
        })
    }

    /// Submits a command and ignores its reply. This method is meant for `Drop` implementations.
    ///
    /// The session reserves capacity for these commands.
    pub fn command_detached<O: Operation>(&self, command: &O)
    where
        R: Apply<O>,
    {
        Self::request(command, |command| self.untyped.command_detached(command));
    }

    /// Sends a query immediately with the given consistency level, and returns a future for its response.
    pub fn query<O: Operation>(&self, query: &O, consistency: Consistency) -> Call<O::Reply>
    where
        R: Answer<O>,
    {
        let untyped = Self::request(query, |query| self.untyped.query(query, consistency));
        Call { untyped, decode: CodecOf::<R>::decode }
    }

    /// Registers `sink` as a callback for every event that the resource publishes to this handle's instance.
    ///
    /// The callback receives each event along with the entry number at which it was published. It is dropped
    /// when you drop the returned subscription, or when the session ends. Every handle that shares the
    /// instance can register its own callbacks.
    ///
    /// The session holds an internal lock while it runs the callback. The callback may update local state and
    /// wake tasks, but it must not block or use the session.
    ///
    /// Instead of an event, the callback can receive one of these errors:
    ///
    /// - [`ResourceError::Lagged`] means that some events were dropped.
    /// - [`ResourceError::Undecodable`] means that an event could not be decoded as an `R::Event`, because
    ///   the servers run a different version.
    pub fn events(
        &self,
        mut sink: impl FnMut(Index, Result<R::Event, ResourceError>) + Send + 'static,
    ) -> Subscription {
        let decode = move |index: Index, body: &Bytes| {
            // The servers send an empty event in place of events that they dropped (E7).
            let error = |_| if body.is_empty() { ResourceError::Lagged } else { ResourceError::Undecodable };
            sink(index, CodecOf::<R>::decode(body).map_err(error));
        };
        self.open_instance().events(Box::new(decode))
    }

    /// Returns the session that this handle uses.
    ///
    /// If the client uses session recovery, the returned value represents whichever session is current.
    #[must_use]
    pub fn session(&self) -> &Arc<dyn Session> {
        self.untyped.instance_ref.session()
    }

    /// Returns the ID of this handle's instance. An *instance* is the servers' record that a session opened a
    /// resource.
    #[must_use]
    pub fn instance(&self) -> InstanceId {
        self.untyped.instance_ref.current().id
    }

    pub(crate) fn open_instance(&self) -> Arc<OpenInstance> {
        self.untyped.instance_ref.current()
    }

    /// Returns the ID of the resource.
    ///
    /// If the resource is deleted and then created again at the same path, the new resource has a different
    /// ID.
    #[must_use]
    pub fn resource(&self) -> ResourceId {
        self.untyped.instance_ref.current().resource
    }

    /// Returns the path of the resource.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.untyped.path
    }

    /// Returns the encoder to use for keys and values in this handle's operations.
    ///
    /// The encoder gives up once its output exceeds the client's size limit for a command.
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
        let mut untyped = self.untyped.clone();
        untyped.owners = untyped.owners.for_clone();
        Handle::new(untyped)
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
