//! The future that opens a resource and creates its handle.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Sharing};
use atomix_session::{NotDone, Session, SessionError};
use bytes::Bytes;

use super::deferred::is_offered;
use super::handle::{Handle, UntypedHandle};
use super::instance::{InstanceRef, OpenInstance, RecoveringInstance, ReopenRequest};
use crate::client::unwritten;
use crate::encoding::EncodingError;
use crate::error::ResourceError;
use crate::state::operation::Operations;
use crate::state::resource::{CodecOf, Resource, is_user_defined};
use crate::wire::marks::marked_opening;
use crate::wire::path::{full_path, is_valid_path};

/// How long a client keeps trying to open a resource whose type isn't enabled yet. A cluster that has just
/// formed or been upgraded needs a moment to enable its resource types.
pub(crate) const KIND_SUPPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between attempts while a resource type isn't enabled. There is no backoff, because that would
/// delay the first calls to a new cluster.
pub(crate) const KIND_SUPPORT_PAUSE: Duration = Duration::from_millis(20);

type PendingHandle = Pin<Box<dyn Future<Output = Result<UntypedHandle, ResourceError>> + Send>>;

/// A future that resolves to a [`Handle`] once the resource is open.
///
/// The request to open the resource has already been submitted. If you drop the future, the client closes the
/// new instance in the background.
#[must_use = "the resource is already being opened, but you must await this future to get the handle"]
pub struct Opening<R> {
    untyped: UntypedOpening,
    state: PhantomData<fn() -> R>,
}

/// The non-generic part of an [`Opening`], which is compiled once instead of once per resource type.
struct UntypedOpening {
    path: Arc<str>,
    /// `None` once the future has completed.
    handle: Option<PendingHandle>,
    session: Option<Arc<dyn Session>>,
}

/// The properties of a [`Resource`] type that are needed to open it.
#[derive(Clone, Copy)]
struct Kind {
    name: &'static str,
    close: Option<u16>,
    is_removed_unused: bool,
    is_removed_unwritten: bool,
    keeps_configuration: bool,
}

impl<R: Resource> Opening<R> {
    /// Immediately submits the request to open the resource.
    ///
    /// If the resource type isn't enabled yet, the future retries until `timeout` elapses. After that, it
    /// either [defers](defer) opening the resource or fails.
    pub(crate) fn new(
        session: &Arc<dyn Session>,
        path: &str,
        configuration: &R::Configuration,
        sharing: Sharing,
        timeout: Duration,
    ) -> Self {
        let kind = Kind {
            name: R::KIND,
            close: R::Operations::CLOSE,
            is_removed_unused: R::IS_REMOVED_UNUSED,
            is_removed_unwritten: R::HOOKS.has_written.is_some(),
            keeps_configuration: R::HOOKS.opened_unused.is_some(),
        };
        let encode = |max| CodecOf::<R>::encode_request(&[], configuration, max);
        let untyped = UntypedOpening::new(session, path, kind, &encode, sharing, timeout);
        Opening { untyped, state: PhantomData }
    }
}

impl UntypedOpening {
    /// Submits the request to open the resource. `configuration` is a function that encodes the
    /// configuration, given a size limit in bytes.
    fn new(
        session: &Arc<dyn Session>,
        path: &str,
        kind: Kind,
        configuration: &dyn Fn(usize) -> Result<Bytes, EncodingError>,
        sharing: Sharing,
        timeout: Duration,
    ) -> Self {
        let client = session.client();
        let path = Arc::<str>::from(full_path(path));
        let session = client.as_ref().map_or_else(|| session.clone(), |client| client.current());
        let submitted = configuration(session.command_bytes())
            .map(|configuration| encode_opening(&path, kind, configuration, sharing))
            .map(|open| (session.submit(open.clone(), &mut |_| ()), open));
        let give_up = session.now() + timeout;
        let own_path = path.clone();
        let spawner = session.clone();
        let handle = Box::pin(async move {
            let (mut reply, open) = submitted.map_err(EncodingError::of_operation)?;
            let Kind { name, close, is_removed_unused, .. } = kind;
            let request = OpenRequest { kind: name, path: path.clone(), open, close };
            let instance = loop {
                let retry_at = match reply.of(client.clone()).await {
                    Err(SessionError::NotDone(NotDone::UnknownKind)) => session.now() + KIND_SUPPORT_PAUSE,
                    outcome => break request.instance_in(&session, &outcome?.body)?,
                };
                if retry_at >= give_up {
                    break defer(session, request.clone()).await?;
                }
                session.sleep_until(retry_at).await;
                reply = session.submit(request.open.clone(), &mut |_| ());
            };
            let Some(client) = client else {
                return Ok(UntypedHandle::new(InstanceRef::Single(instance), None, path, sharing));
            };
            let open = if kind.keeps_configuration {
                unwritten::reopening_as_is(&request.open)
            } else {
                request.open
            };
            let opening = OpenRequest { open, ..request };
            let request = ReopenRequest { opening, is_removed_unused, is_as_configured: OnceLock::new() };
            // Register the instance for session recovery. This fails if the client replaced the session while
            // the resource was being opened.
            let recovering = RecoveringInstance::new(client.clone(), instance, request);
            let recovering = recovering.ok_or(ResourceError::NotDone(NotDone::Recovering))?;
            Ok(UntypedHandle::new(InstanceRef::Recovering(recovering), Some(client), path, sharing))
        });
        UntypedOpening { path: own_path, handle: Some(handle), session: Some(spawner) }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<UntypedHandle, ResourceError>> {
        let handle = self
            .handle
            .as_mut()
            .expect("the future that opens a resource should not be polled after it completes");
        let opened = ready!(handle.as_mut().poll(cx));
        self.handle = None;
        self.session = None;
        Poll::Ready(opened)
    }
}

/// The request was already submitted, so the servers will open an instance even if the future is dropped. A
/// background task waits for that instance and closes it.
impl Drop for UntypedOpening {
    fn drop(&mut self) {
        let (Some(mut handle), Some(session)) = (self.handle.take(), self.session.take()) else { return };
        if handle.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            session.spawn(Box::pin(async move { drop(handle.await) })).detach();
        }
    }
}

/// Encodes the request that opens a resource.
fn encode_opening(path: &str, kind: Kind, configuration: Bytes, sharing: Sharing) -> Bytes {
    let open = OpenResource { path: path.into(), kind: kind.name.into(), configuration, sharing };
    if kind.is_removed_unwritten { marked_opening(open) } else { Envelope::Open(open).encode() }
}

/// Defers opening a resource until an upgrade enables its type (M15). Returns a placeholder instance whose
/// calls wait until then.
///
/// This works only for a custom resource type that some server supports. Built-in types are excluded, because
/// their handles either query the resource while they open it or may find one of an older type.
async fn defer(session: Arc<dyn Session>, request: OpenRequest) -> Result<Arc<OpenInstance>, ResourceError> {
    let unknown = ResourceError::UnknownKind(request.kind);
    if !is_user_defined(request.kind) || !is_offered(&*session, request.kind).await {
        return Err(unknown);
    }
    if !is_valid_path(&request.path) {
        return Err(ResourceError::BadPath(request.path.to_string()));
    }
    let instance = OpenInstance::deferred(session, request);
    if instance.deferred.as_ref().is_some_and(|deferred| deferred.has_failed()) {
        Err(unknown)
    } else {
        Ok(instance)
    }
}

/// A request that opens a resource.
#[derive(Clone)]
pub(crate) struct OpenRequest {
    pub(crate) kind: &'static str,
    pub(crate) path: Arc<str>,
    /// The encoded command.
    pub(crate) open: Bytes,
    /// Number of the operation that closes an instance.
    pub(crate) close: Option<u16>,
}

impl OpenRequest {
    /// Decodes the servers' reply to this request, and returns the instance that they opened.
    pub(crate) fn instance_in(
        &self,
        session: &Arc<dyn Session>,
        reply: &Bytes,
    ) -> Result<Arc<OpenInstance>, ResourceError> {
        let (reply, is_unwritten) =
            unwritten::read_reply(&**session, &self.path, reply).ok_or(ResourceError::Undecodable)?;
        let path = || self.path.to_string();
        match reply {
            OpenReply::Opened { instance, resource } => {
                Ok(OpenInstance::new(session.clone(), (instance, resource), self.close, is_unwritten))
            }
            OpenReply::WrongKind(found) => {
                Err(ResourceError::WrongKind { path: path(), wanted: self.kind, found })
            }
            OpenReply::UnknownKind => Err(ResourceError::UnknownKind(self.kind)),
            OpenReply::BadPath => Err(ResourceError::BadPath(path())),
            OpenReply::BadConfiguration => Err(ResourceError::BadConfiguration(path())),
        }
    }
}

impl<R: Resource> Future for Opening<R> {
    type Output = Result<Handle<R>, ResourceError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.untyped.poll(cx).map_ok(Handle::new)
    }
}

impl<R: Resource> fmt::Debug for Opening<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opening")
            .field("kind", &R::KIND)
            .field("path", &self.untyped.path)
            .finish_non_exhaustive()
    }
}
