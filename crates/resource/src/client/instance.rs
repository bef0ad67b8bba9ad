//! The instance behind a handle: in one session, or in each session of a client that recovers (S14).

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

/// The opening of a resource in one session. Dropping it closes the instance, if handles of this kind can be
/// closed.
pub(crate) struct OpenInstance {
    pub(crate) session: Arc<dyn Session>,
    pub(crate) id: InstanceId,
    pub(crate) resource: ResourceId,
    /// Why this session could not open the resource. Then `id` is that of an earlier session.
    pub(crate) absence: Option<Absence>,
    /// Set if this only stands for an instance that is opened later. Then its ids are zero.
    pub(crate) deferred: Option<Arc<Deferred>>,
    /// Precedes the fenced commands of this opening.
    pub(crate) announcement: Announcement,
    close: Option<Bytes>,
    /// Whether the resource was [unwritten] when it was opened. Then servers may remove it between two
    /// sessions.
    is_unwritten: bool,
}

/// Why a resource is not open in a later session.
#[derive(Clone, Copy)]
pub(crate) enum Absence {
    Deleted,
    Denied(NotDone),
}

impl OpenInstance {
    /// `close` is the number of the operation that closes an instance.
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

    /// Returns what stands for an instance until the cluster has switched its kind on.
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

    /// Returns this instance, or the one that it has stood for.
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

    /// Returns the instance for a later session that could not open the resource.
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

/// The instance that the operations of a handle name.
#[derive(Clone)]
pub(crate) enum InstanceRef {
    /// In one session.
    Single(Arc<OpenInstance>),
    /// In each session of a client that recovers.
    Recovering(Arc<RecoveringInstance>),
}

impl InstanceRef {
    /// The opening in the current session.
    pub(crate) fn current(&self) -> Arc<OpenInstance> {
        match self {
            InstanceRef::Single(instance) => instance.resolved(),
            InstanceRef::Recovering(recovering) => recovering.current().resolved(),
        }
    }

    /// Returns whether this opening reaches the same resource as a later one, now or after the recovery that
    /// is in progress.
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

    /// Returns whether both are clones of one reference.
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

/// What a later session needs to open a resource again.
pub(crate) struct ReopenRequest {
    pub(crate) opening: OpenRequest,
    /// See [`Resource::IS_REMOVED_UNUSED`](crate::Resource::IS_REMOVED_UNUSED). Then the resource may be
    /// another one after the recovery, which all clients use from then on.
    pub(crate) is_removed_unused: bool,
    /// Checks whether another resource at the path has the requested configuration. Empty if any
    /// configuration will do.
    pub(crate) is_as_configured: OnceLock<Check>,
}

/// Checks the configuration of the resource behind an instance.
pub(crate) type Check = Box<dyn Fn(Arc<OpenInstance>) -> CheckFuture + Send + Sync>;
pub(crate) type CheckFuture = Pin<Box<dyn Future<Output = Result<bool, ResourceError>> + Send>>;

impl ReopenRequest {
    /// Opens in `session` what was open at `last`. Never reaches a later resource at the same path, unless
    /// servers remove unused ones.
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
            // If the resource is deleted in between, this creates an empty one, which the handle does not
            // use.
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

/// A resource that its client opens again in each later session.
pub(crate) struct RecoveringInstance {
    client: Arc<dyn Session>,
    current: Mutex<Arc<OpenInstance>>,
    pub(crate) request: Arc<ReopenRequest>,
}

impl RecoveringInstance {
    /// Returns `None` if the client has a later session than that of `instance`.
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
        // The program may drop its handles meanwhile, and with them the client.
        let recovering = Arc::downgrade(&self);
        Box::pin(async move {
            // The calls that have waited in the last session must have ended before the client repeats them.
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
                    // Dropping an instance uses its session, so the lock is released first.
                    drop(last);
                    return;
                }
                drop(recovering);
                backoff.pause(&*session).await;
            }
        })
    }
}
