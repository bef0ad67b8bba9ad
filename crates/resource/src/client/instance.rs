//! Where a resource is open: in one session, or in each session of a client that recovers (S14).

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use atomix_protocol::envelope::{self, Envelope, OpenReply};
use atomix_protocol::{InstanceId, ResourceId};
use atomix_session::{NotDone, Renewal, Renewing, Session, Sessions};
use bytes::Bytes;

use super::management::exists;
use crate::error::ResourceError;
use crate::fencing::Announcement;
use crate::unwritten;

/// The opening of a resource in one session. Dropping it closes the instance, if handles of this kind can be
/// closed.
pub(crate) struct Place {
    pub(crate) session: Arc<dyn Session>,
    pub(crate) instance: InstanceId,
    pub(crate) resource: ResourceId,
    /// Why this session could not open the resource. Then `instance` is that of an earlier session.
    pub(crate) missing: Option<Missing>,
    /// Precedes the fenced commands of this opening.
    pub(crate) announcement: Announcement,
    close: Option<Bytes>,
    /// Whether the resource was [unwritten] when it was opened. Then servers may remove it between two
    /// sessions.
    is_unwritten: bool,
}

/// Why a resource is not open in a later session.
#[derive(Clone, Copy)]
pub(crate) enum Missing {
    Deleted,
    Denied(NotDone),
}

impl Place {
    /// `close` is the number of the operation that closes an instance.
    pub(crate) fn new(
        session: Arc<dyn Session>,
        (instance, resource): (InstanceId, ResourceId),
        close: Option<u16>,
        is_unwritten: bool,
    ) -> Arc<Self> {
        let close = close
            .and_then(|number| Envelope::encode_operation(&envelope::Operation { instance, number }, &()));
        Arc::new(Place {
            session,
            instance,
            resource,
            missing: None,
            announcement: Announcement::default(),
            close,
            is_unwritten,
        })
    }

    /// Returns the place in a later session that could not open the resource.
    fn missing_in(&self, session: &Arc<dyn Session>, why: Missing) -> Arc<Self> {
        let Place { instance, resource, .. } = *self;
        Arc::new(Place {
            session: session.clone(),
            instance,
            resource,
            missing: Some(why),
            announcement: Announcement::default(),
            close: None,
            is_unwritten: self.is_unwritten && !matches!(why, Missing::Deleted),
        })
    }

    pub(crate) fn can_be_closed(&self) -> bool {
        self.close.is_some()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(close) = self.close.take() {
            self.session.submit_detached(close);
        }
    }
}

/// Where the resource of a handle is open.
#[derive(Clone)]
pub(crate) enum Opened {
    /// In one session.
    Once(Arc<Place>),
    /// In each session of a client that recovers.
    Again(Arc<Reopened>),
}

impl Opened {
    /// The opening in the present session.
    pub(crate) fn place(&self) -> Arc<Place> {
        match self {
            Opened::Once(place) => place.clone(),
            Opened::Again(reopened) => reopened.place().clone(),
        }
    }

    /// Returns whether this opening reaches the same resource as a later one, now or after the recovery that
    /// is under way.
    pub(crate) fn continues_as(&self, later: &Opened) -> bool {
        let place = self.place();
        let later = later.place();
        let is_created_again = matches!(self, Opened::Again(reopened) if reopened.again.is_removed_unused || place.is_unwritten)
            && !Arc::ptr_eq(&place.session, &later.session);
        place.missing.is_none() && (place.resource == later.resource || is_created_again)
    }

    pub(crate) fn session(&self) -> &Arc<dyn Session> {
        match self {
            Opened::Once(place) => &place.session,
            Opened::Again(reopened) => &reopened.client,
        }
    }
}

/// How a resource is opened again.
pub(crate) struct Again {
    pub(crate) path: Arc<str>,
    /// The request that opened it.
    pub(crate) open: Bytes,
    /// See [`Place::new`].
    pub(crate) close: Option<u16>,
    /// See [`Resource::IS_REMOVED_UNUSED`](crate::Resource::IS_REMOVED_UNUSED). Then the resource may be
    /// another one after the recovery, which all clients use from then on.
    pub(crate) is_removed_unused: bool,
    /// Checks whether another resource at the path has the requested configuration. Empty if any
    /// configuration will do.
    pub(crate) is_as_configured: OnceLock<Check>,
}

/// Checks the configuration of the resource that is open at a place.
pub(crate) type Check = Box<dyn Fn(Arc<Place>) -> Checking + Send + Sync>;
pub(crate) type Checking = Pin<Box<dyn Future<Output = Result<bool, ResourceError>> + Send>>;

impl Again {
    /// Opens in `session` what was open at `last`. Never reaches a later resource at the same path, unless
    /// servers remove unused ones.
    async fn open(&self, session: &Arc<dyn Session>, last: &Place) -> Result<Arc<Place>, ResourceError> {
        let may_be_removed = self.is_removed_unused || last.is_unwritten;
        if may_be_removed || exists(session, &self.path).await?.is_some() {
            let open = if last.is_unwritten {
                unwritten::reopening(&self.open, last.resource)
            } else {
                self.open.clone()
            };
            // If the resource is deleted in between, this creates an empty one, which the handle does not
            // use.
            let outcome = session.submit(open, &mut |_| ()).await?;
            let reply = unwritten::read_reply(&**session, &self.path, &outcome.body);
            if let Some((OpenReply::Opened { instance, resource }, is_unwritten)) = reply {
                let place = Place::new(session.clone(), (instance, resource), self.close, is_unwritten);
                if resource == last.resource || may_be_removed && self.accepts(&place).await? {
                    return Ok(place);
                }
            }
        }
        Ok(last.missing_in(session, Missing::Deleted))
    }

    async fn accepts(&self, place: &Arc<Place>) -> Result<bool, ResourceError> {
        match self.is_as_configured.get() {
            Some(check) => check(place.clone()).await,
            None => Ok(true),
        }
    }
}

/// A resource that its client opens again in each later session.
pub(crate) struct Reopened {
    client: Arc<dyn Session>,
    place: Mutex<Arc<Place>>,
    pub(crate) again: Arc<Again>,
}

/// Pause before a resource is opened again that could not be opened.
const PAUSE: Duration = Duration::from_millis(100);

impl Reopened {
    /// Returns `None` if the client has a later session than that of `place`.
    pub(crate) fn new(client: Arc<Sessions>, place: Arc<Place>, again: Again) -> Option<Arc<Self>> {
        let session = place.session.clone();
        let again = Arc::new(again);
        let reopened = Arc::new(Reopened { client: client.clone(), place: Mutex::new(place), again });
        let renewal: Arc<dyn Renewal> = reopened.clone();
        client.renew(&session, Arc::downgrade(&renewal)).then_some(reopened)
    }

    fn place(&self) -> MutexGuard<'_, Arc<Place>> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Renewal for Reopened {
    fn opens_resource(&self) -> bool {
        true
    }

    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing {
        let again = self.again.clone();
        let last = self.place().clone();
        // The program may drop its handles meanwhile, and with them the client.
        let reopened = Arc::downgrade(&self);
        Box::pin(async move {
            while !session.state().is_final() {
                let opened = match again.open(&session, &last).await {
                    Err(ref error @ ResourceError::NotDone(why)) if error.is_denied() => {
                        Ok(last.missing_in(&session, Missing::Denied(why)))
                    }
                    opened => opened,
                };
                let Some(reopened) = reopened.upgrade() else { return };
                if let Ok(place) = opened {
                    let last = std::mem::replace(&mut *reopened.place(), place);
                    return drop(last);
                }
                drop(reopened);
                session.sleep_until(session.now() + PAUSE).await;
            }
        })
    }
}
