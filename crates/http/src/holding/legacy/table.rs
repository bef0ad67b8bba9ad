//! The table of a gateway's bound sessions, indexed by their secret IDs.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Session, SessionRequest};
use crate::callers::Caller;
use crate::holding::refusals;
use crate::holding::session_permits::SessionPermit;
use crate::holding::session_request::{Connection, Opened, random};
use crate::problem::Result;

pub(in crate::holding) struct Table {
    /// The prefix of all IDs that this gateway issues. It distinguishes a session that ended here from one
    /// that another process opened.
    prefix: String,
    open: Arc<Mutex<HashMap<String, Arc<Session>>>>,
}

/// Removes a session from the table when dropped, even if the session's task panics or its runtime shuts
/// down.
struct Registration {
    open: Arc<Mutex<HashMap<String, Arc<Session>>>>,
    id: String,
    _permit: SessionPermit,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let session = self.open.lock().remove(&self.id);
        drop(session);
    }
}

impl Table {
    pub(in crate::holding) fn new(gateway: u64) -> Self {
        Table { prefix: format!("{gateway:016x}"), open: Arc::default() }
    }

    /// Turns a connection into a bound session. If the cluster doesn't confirm the session, it ends
    /// immediately.
    pub(in crate::holding) async fn open(&self, caller: &Caller, connection: Connection) -> Result<Opened> {
        let Connection { atomix, cluster, ttl, permit } = connection;
        let id = format!("{}{:016x}{:016x}", self.prefix, random()?, random()?);
        let number = cluster.id().0;
        let session = Arc::new(Session::new(caller.identity(), ttl, atomix, cluster));
        let request = SessionRequest::begin(session.clone(), caller.shared.clone())?;
        self.open.lock().insert(id.clone(), session.clone());
        let registration = Registration { open: self.open.clone(), id: id.clone(), _permit: permit };
        tokio::spawn(async move {
            session.keep().await;
            drop(registration);
        });
        request.confirmed(caller.shared.limits.operation_time).await?;
        Ok(Opened { id, number, valid_for_ms: request.renew().await?.valid_for_ms })
    }

    /// Starts a request in the session `id`. Returns `None` if this table didn't issue that ID.
    pub(in crate::holding) fn begin_request(
        &self,
        id: &str,
        caller: &Caller,
    ) -> Option<Result<SessionRequest>> {
        let found = id.starts_with(&self.prefix).then(|| self.open.lock().get(id).cloned())?;
        Some(match found {
            Some(session) if session.identity == caller.identity() => {
                SessionRequest::begin(session, caller.shared.clone())
            }
            Some(_) => Err(refusals::foreign()),
            None => Err(refusals::gone()),
        })
    }
}
