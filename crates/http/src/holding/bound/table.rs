//! The sessions of a gateway, by their secret ids.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use atomix::Host;
use atomix::host::System;
use atomix::overview::Introduction;
use axum::extract::FromRequestParts;
use axum::http::HeaderName;
use axum::http::request::Parts;
use parking_lot::Mutex;
use utoipa::IntoParams;

use super::places::{Place, Places};
use super::{GONE, Session, Visit};
use crate::Limits;
use crate::callers::Caller;
use crate::problem::{Code, Problem, Result};
use crate::request::single;

const SESSION: HeaderName = HeaderName::from_static("atomix-session");
/// Hexadecimal digits of an id: 16 for the gateway, and 32 secret ones.
const ID_DIGITS: usize = 48;

/// The open sessions.
pub(crate) struct Sessions {
    /// The beginning of each id. It tells a session that has ended here from one of another process.
    prefix: String,
    open: Arc<Mutex<HashMap<String, Arc<Session>>>>,
    places: Places,
}

/// Removes a session from the table, also if its task panics or its runtime stops.
struct Registration {
    open: Arc<Mutex<HashMap<String, Arc<Session>>>>,
    id: String,
    _place: Place,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let session = self.open.lock().remove(&self.id);
        drop(session);
    }
}

impl Sessions {
    pub(crate) fn new(limits: &Limits) -> Self {
        Sessions {
            prefix: format!("{:016x}", RandomState::new().hash_one(())),
            open: Arc::default(),
            places: Places::new(limits.sessions),
        }
    }

    /// Opens a session. Returns its id, and its first request. The session ends with that request, unless the
    /// request renews it.
    pub(in crate::holding) async fn open(
        caller: Caller,
        ttl: Duration,
        reported: &Introduction,
    ) -> Result<(String, Visit)> {
        let sessions = &caller.shared.sessions;
        let place = sessions.places.take(caller.identity())?;
        let random = || System.random().map_err(|error| Problem::new(Code::Unavailable, error));
        let id = format!("{}{:016x}{:016x}", sessions.prefix, random()?, random()?);
        let session = Arc::new(Session::connect(&caller, ttl, reported).await.map_err(Problem::of_read)?);
        let visit = Visit::begin(session.clone(), caller.shared.clone())?;
        sessions.open.lock().insert(id.clone(), session.clone());
        let registration = Registration { open: sessions.open.clone(), id: id.clone(), _place: place };
        tokio::spawn(async move {
            session.keep().await;
            drop(registration);
        });
        Ok((id, visit))
    }

    fn find(&self, id: &str, caller: &Caller) -> Result<Arc<Session>> {
        if id.len() != ID_DIGITS || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(Problem::malformed("send the `session` of `POST /v1/sessions` as `Atomix-Session`"));
        }
        if !id.starts_with(&self.prefix) {
            let detail = "another server has opened this session, or this one before a restart; \
                its grants stay until their validity ends: use that server, or open a new session";
            return Err(Problem::new(Code::SessionElsewhere, detail));
        }
        match self.open.lock().get(id) {
            Some(session) if session.identity == caller.identity() => Ok(session.clone()),
            Some(_) => Err(Problem::new(
                Code::Forbidden,
                "this session was opened with another token or certificate: send the same one",
            )),
            None => Err(super::ended(GONE)),
        }
    }
}

/// The description of [`Visit`].
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only the description uses the field")]
pub(in crate::holding) struct SessionHeader {
    /// The `session` of `POST /v1/sessions` at this server.
    #[param(rename = "Atomix-Session", pattern = "^[0-9a-f]{48}$")]
    session: String,
}

impl<S: Send + Sync> FromRequestParts<S> for Visit {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let caller = Caller::from_request_parts(parts, state).await?;
        let id = single(&parts.headers, &SESSION)?.unwrap_or_default();
        Visit::begin(caller.shared.sessions.find(id, &caller)?, caller.shared)
    }
}
