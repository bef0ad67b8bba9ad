//! Tracks the instance to which a handle sends its operations.
//!
//! An *instance* is the servers' record that a session has a resource open, so it is valid for only one
//! session. If the client uses session recovery, it opens a new instance in each new session (S14).

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use atomix_protocol::envelope::{self, Envelope};
use atomix_protocol::{InstanceId, ResourceId};
use atomix_session::{EventSink, NotDone, RecoveringSession, Renewal, Renewing, Session, Subscription};
use bytes::Bytes;

use super::deferred::Deferred;
use super::management::exists;
use super::opening::OpenRequest;
use super::retry::Backoff;
use crate::client::fencing::Announcement;
use crate::client::unwritten;
use crate::error::ResourceError;

/// A resource's instance in one session. Dropping this value closes the instance, if the resource type has a
/// close operation.
pub(crate) struct OpenInstance {
    pub(crate) session: Arc<dyn Session>,
    pub(crate) id: InstanceId,
    pub(crate) resource: ResourceId,
    /// Why the resource isn't open in this session. If reopening it failed, `id` and `resource` are left over
    /// from an earlier session.
    pub(crate) absence: Option<Absence>,
    /// Set if this value is a placeholder for an instance that will be opened after an upgrade. A
    /// placeholder's IDs are zero.
    pub(crate) deferred: Option<Arc<Deferred>>,
    /// The fencing announcement, which must precede this instance's fenced commands.
    pub(crate) announcement: Announcement,
    close: Option<Bytes>,
    /// Whether the resource was still [unwritten], meaning that no client had written to it, when it was
    /// opened. The servers may remove such a resource while the client is between sessions.
    is_unwritten: bool,
}

/// Why a resource isn't open in a session.
#[derive(Clone, Copy)]
pub(crate) enum Absence {
    Deleted,
    Denied(NotDone),
}

impl OpenInstance {
    /// Wraps an instance that the servers opened. `close` is the number of the operation that closes it.
    pub(crate) fn new(
        session: Arc<dyn Session>,
        (instance, resource): (InstanceId, ResourceId),
        close: Option<u16>,
        is_unwritten: bool,
    ) -> Arc<Self> {
        let close = close
            .and_then(|number| Envelope::encode_operation(&envelope::Operation { instance, number }, &()));
        Arc::new(OpenInstance {
            session,
            id: instance,
            resource,
            absence: None,
            deferred: None,
            announcement: Announcement::default(),
            close,
            is_unwritten,
        })
    }

    /// Starts opening a resource in the background, and returns a placeholder to use until the cluster
    /// enables the resource type.
    pub(crate) fn deferred(session: Arc<dyn Session>, request: OpenRequest) -> Arc<Self> {
        Arc::new(OpenInstance {
            deferred: Some(Deferred::begin(session.clone(), request)),
            session,
            id: InstanceId(0),
            resource: ResourceId(0),
            absence: Some(Absence::Denied(NotDone::UnknownKind)),
            announcement: Announcement::default(),
            close: None,
            is_unwritten: false,
        })
    }

    /// Returns the real instance if this is a placeholder whose resource is now open, and `self` otherwise.
    fn resolved(self: &Arc<Self>) -> Arc<Self> {
        self.deferred.as_ref().and_then(|deferred| deferred.opened()).unwrap_or(self).clone()
    }

    /// Passes the events of this instance to `sink`.
    pub(crate) fn events(&self, sink: EventSink) -> Subscription {
        match &self.deferred {
            Some(deferred) => deferred.events(sink),
            None => self.session.events(self.id, sink),
        }
    }

    /// Returns a stand-in for this instance in a new session that couldn't reopen the resource.
    fn missing_in(&self, session: &Arc<dyn Session>, why: Absence) -> Arc<Self> {
        let OpenInstance { id, resource, .. } = *self;
        Arc::new(OpenInstance {
            session: session.clone(),
            id,
            resource,
            absence: Some(why),
            deferred: None,
            announcement: Announcement::default(),
            close: None,
            is_unwritten: self.is_unwritten && !matches!(why, Absence::Deleted),
        })
    }

    pub(crate) fn can_be_closed(&self) -> bool {
        self.close.is_some()
    }
}

impl Drop for OpenInstance {
    fn drop(&mut self) {
        if let Some(close) = self.close.take() {
            self.session.submit_detached(close);
        }
    }
}

/// A reference to the instance to which a handle sends its operations.
#[derive(Clone)]
pub(crate) enum InstanceRef {
    /// An instance that is bound to one session.
    Single(Arc<OpenInstance>),
    /// An instance that is replaced whenever the client recovers with a new session.
    Recovering(Arc<RecoveringInstance>),
}

impl InstanceRef {
    /// Returns the instance in the current session.
    pub(crate) fn current(&self) -> Arc<OpenInstance> {
        match self {
            InstanceRef::Single(instance) => instance.resolved(),
            InstanceRef::Recovering(recovering) => recovering.current().resolved(),
        }
    }

    /// Returns `true` if `self` refers to the same resource as `later`, which was opened more recently. Also
    /// returns `true` if that will be the case once the current session recovery completes.
    pub(crate) fn continues_as(&self, later: &InstanceRef) -> bool {
        let instance = self.current();
        let later = later.current();
        let may_be_removed = match self {
            InstanceRef::Single(_) => false,
            InstanceRef::Recovering(recovering) => {
                recovering.request.is_removed_unused || instance.is_unwritten
            }
        };
        let is_created_again = may_be_removed && !Arc::ptr_eq(&instance.session, &later.session);
        instance.absence.is_none() && (instance.resource == later.resource || is_created_again)
    }

    /// Returns `true` if `self` and `other` are clones of the same reference.
    pub(crate) fn is(&self, other: &InstanceRef) -> bool {
        match (self, other) {
            (InstanceRef::Single(one), InstanceRef::Single(other)) => Arc::ptr_eq(one, other),
            (InstanceRef::Recovering(one), InstanceRef::Recovering(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    pub(crate) fn session(&self) -> &Arc<dyn Session> {
        match self {
            InstanceRef::Single(instance) => &instance.session,
            InstanceRef::Recovering(recovering) => &recovering.client,
        }
    }
}

/// The information needed to reopen a resource in a new session.
pub(crate) struct ReopenRequest {
    pub(crate) opening: OpenRequest,
    /// See [`Resource::IS_REMOVED_UNUSED`](crate::Resource::IS_REMOVED_UNUSED). If this is set, recovery may
    /// find a newly created resource at the path, and the handle continues with that one.
    pub(crate) is_removed_unused: bool,
    /// Checks that a newly created resource at the path has the configuration that the application asked for.
    /// Unset if any configuration is acceptable.
    pub(crate) is_as_configured: OnceLock<Check>,
}

/// A function that returns whether an instance's resource has an acceptable configuration.
pub(crate) type Check = Box<dyn Fn(Arc<OpenInstance>) -> CheckFuture + Send + Sync>;
pub(crate) type CheckFuture = Pin<Box<dyn Future<Output = Result<bool, ResourceError>> + Send>>;

impl ReopenRequest {
    /// Reopens the resource of the `last` instance in a new session.
    ///
    /// If the path now holds a different resource, the result reports that the original was deleted. The
    /// exception is a resource that the servers may have removed because it was unused or unwritten.
    async fn open(
        &self,
        session: &Arc<dyn Session>,
        last: &OpenInstance,
    ) -> Result<Arc<OpenInstance>, ResourceError> {
        if last.deferred.is_some() {
            return Ok(OpenInstance::deferred(session.clone(), self.opening.clone()));
        }
        let OpenRequest { path, open, .. } = &self.opening;
        let may_be_removed = self.is_removed_unused || last.is_unwritten;
        if may_be_removed || exists(session, path).await?.is_some() {
            let open =
                if last.is_unwritten { unwritten::reopening(open, last.resource) } else { open.clone() };
            // If the resource was deleted after the `exists` check, this request creates a new, empty
            // resource. The new resource has a different ID, so the handle won't use it.
            let outcome = session.submit(open, &mut |_| ()).await?;
            if let Ok(instance) = self.opening.instance_in(session, &outcome.body) {
                let is_same_resource = instance.resource == last.resource;
                if is_same_resource || (may_be_removed && self.accepts(&instance).await?) {
                    return Ok(instance);
                }
            }
        }
        Ok(last.missing_in(session, Absence::Deleted))
    }

    async fn accepts(&self, instance: &Arc<OpenInstance>) -> Result<bool, ResourceError> {
        match self.is_as_configured.get() {
            Some(check) => check(instance.clone()).await,
            None => Ok(true),
        }
    }
}

/// Holds a resource's current instance, and reopens the resource in each new session of the client.
pub(crate) struct RecoveringInstance {
    client: Arc<dyn Session>,
    current: Mutex<Arc<OpenInstance>>,
    pub(crate) request: Arc<ReopenRequest>,
}

impl RecoveringInstance {
    /// Registers `instance` to be reopened in future sessions. Returns `None` if the client has already
    /// replaced the session of `instance`.
    pub(crate) fn new(
        client: Arc<RecoveringSession>,
        instance: Arc<OpenInstance>,
        request: ReopenRequest,
    ) -> Option<Arc<Self>> {
        let session = instance.session.clone();
        let request = Arc::new(request);
        let recovering =
            Arc::new(RecoveringInstance { client: client.clone(), current: Mutex::new(instance), request });
        let renewal: Arc<dyn Renewal> = recovering.clone();
        client.renew(&session, Arc::downgrade(&renewal)).then_some(recovering)
    }

    fn current(&self) -> MutexGuard<'_, Arc<OpenInstance>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Renewal for RecoveringInstance {
    fn opens_resource(&self) -> bool {
        true
    }

    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing {
        let request = self.request.clone();
        let last = self.current().resolved();
        // Use a weak reference, so that this task doesn't keep the client alive if the application drops its
        // handles during recovery.
        let recovering = Arc::downgrade(&self);
        Box::pin(async move {
            // Fail any calls that are still waiting for a deferred open in the old session, so that the
            // client can repeat them in the new one.
            last.deferred.iter().for_each(|deferred| deferred.end());
            let mut backoff = Backoff::default();
            while !session.state().is_final() {
                let outcome = match request.open(&session, &last).await {
                    Err(ref error @ ResourceError::NotDone(why)) if error.is_denied() => {
                        Ok(last.missing_in(&session, Absence::Denied(why)))
                    }
                    other => other,
                };
                let Some(recovering) = recovering.upgrade() else { return };
                if let Ok(instance) = outcome {
                    let last = std::mem::replace(&mut *recovering.current(), instance);
                    // Dropping an instance calls into its session, so do it only after the lock is released.
                    drop(last);
                    return;
                }
                drop(recovering);
                backoff.pause(&*session).await;
            }
        })
    }
}
