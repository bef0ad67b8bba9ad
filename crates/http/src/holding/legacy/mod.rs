//! Bound sessions, which only the gateway that has opened them serves. Gateways open them until an upgrade from
//! 0.1.2, the last release without delegated sessions, is final. This module is frozen: new features go into
//! `delegated`.
//!
//! Each session is a client of the cluster, which keeps the caller's guards. Until a promise has passed, only the
//! caller can make the gateway give a grant back or close the session (L25).

mod acquiring;
mod asking;
mod grants;
mod held;
mod item;
mod table;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use atomix::resource::LocalTime;
use atomix::{Atomix, SessionState};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use self::acquiring::Request;
use self::grants::Grants;
pub(super) use self::table::Table;
use super::grant::Kind;
use super::refusals::{self, ended};
use crate::callers::Client;
use crate::gateway::Shared;
use crate::problem::{Code, Problem, Result};

/// Maximum time between two checks of a session.
const UPKEEP: Duration = Duration::from_secs(1);
/// Time between two checks of a validity that is missing. No event announces its return.
const VALIDITY_POLL: Duration = Duration::from_millis(10);

/// What makes two requests of a session the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Name {
    pub(super) kind: Kind,
    pub(super) path: String,
    /// The idempotency key of a take.
    pub(super) key: Option<String>,
}

impl Name {
    pub(super) fn new(kind: Kind, path: String) -> Self {
        Name { kind, path, key: None }
    }
}

struct Session {
    identity: String,
    ttl: Duration,
    client: Arc<Client>,
    /// The session in the cluster. Its clock counts suspension.
    cluster: Arc<dyn atomix::Session>,
    state: Mutex<State>,
    /// Wakes [`Session::keep`] when a deadline has changed.
    changed: Notify,
    /// The task of each [`Request`] has a receiver, until it has given back what it has got.
    askers: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// Invariant: while no HTTP request is in progress, no promise ends later.
    alive_until: LocalTime,
    /// Requests in progress. The session does not expire under them.
    http_requests: usize,
    /// Whether an answer has promised the session. Before that, the caller does not have its id.
    is_promised: bool,
    has_ended: bool,
    /// Requests whose grants the caller has not been given.
    requests: HashMap<Name, Request>,
    grants: Grants,
}

impl Session {
    fn new(identity: String, ttl: Duration, atomix: Atomix, cluster: Arc<dyn atomix::Session>) -> Self {
        Session {
            identity,
            ttl,
            cluster,
            client: Arc::new(Client::new(atomix)),
            state: Mutex::default(),
            changed: Notify::new(),
            askers: watch::Sender::new(()),
        }
    }

    /// Returns the state of a session that has not ended.
    fn open_state(&self) -> Result<MutexGuard<'_, State>> {
        let state = self.state.lock();
        if state.has_ended {
            return Err(refusals::gone());
        }
        self.cluster.end().map_or(Ok(state), |end| Err(ended(end)))
    }

    /// Gives back what is no longer promised or wanted, until the session has ended. Then closes it.
    async fn keep(&self) {
        let mut states = self.cluster.states();
        while let Some(next) = self.sweep() {
            self.client.close_idle();
            tokio::select! {
                () = self.cluster.sleep_until(next) => {}
                () = self.changed.notified() => {}
                Ok(()) = states.changed() => {}
            }
        }
        self.close().await;
    }

    /// Closes the session in the cluster, after [`Session::end`].
    async fn close(&self) {
        // An item that is still in progress at the closing would use up an attempt.
        self.askers.closed().await;
        // After an error, the cluster has ended the session, or will do so at its timeout.
        let _ = self.client.atomix.close().await;
    }

    /// Returns the time of the next sweep. `None` after the end.
    fn sweep(&self) -> Option<LocalTime> {
        let mut state = self.state.lock();
        let now = self.cluster.now();
        if self.cluster.end().is_some() {
            // The cluster keeps the grants for the session's timeout, unless the client gives them back.
            self.leave_if_promised(&state);
            self.end(&mut state);
        } else if state.http_requests == 0 && state.alive_until <= now {
            state.grants.abandon_all();
            self.end(&mut state);
        }
        if state.has_ended {
            return None;
        }
        state.requests.retain(|_, request| request.unwanted_at().is_none_or(|time| now < time));
        let next_loss = state.grants.sweep(&*self.cluster, self.ttl);
        self.cluster.set_outlived(state.grants.has_guards());
        let unwanted = state.requests.values().filter_map(Request::unwanted_at);
        let expiry = Some(state.alive_until).filter(|time| now < *time);
        unwanted.chain(next_loss).chain(expiry).chain([now + UPKEEP]).min()
    }

    /// Ends the client while it has guards, so that their releases reach no server. A caller outlives the gateway,
    /// and goes on counting on its grants.
    fn leave_if_promised(&self, state: &State) {
        if state.grants.has_guards() {
            self.cluster.begin_closing();
        }
    }

    /// Gives everything back. The caller has asked for that, all promises have passed, or the client has ended.
    fn end(&self, state: &mut State) {
        state.has_ended = true;
        state.requests.clear();
        state.grants = Grants::default();
        self.cluster.set_outlived(false);
        self.changed.notify_one();
    }
}

impl Drop for Session {
    /// The guards are dropped after this.
    fn drop(&mut self) {
        self.leave_if_promised(&self.state.lock());
    }
}

/// One request in a session. The session lives during the request, and for its time to live afterwards.
pub(super) struct SessionRequest {
    session: Arc<Session>,
    shared: Arc<Shared>,
    /// A moment after the caller has sent the request.
    arrived: LocalTime,
}

impl SessionRequest {
    fn begin(session: Arc<Session>, shared: Arc<Shared>) -> Result<Self> {
        session.open_state()?.http_requests += 1;
        Ok(SessionRequest { arrived: session.cluster.now(), session, shared })
    }

    /// Returns the session's client, which has the caller's rights.
    fn client(&self) -> Arc<Client> {
        self.session.client.clone()
    }

    /// Waits until the client is in contact with the leader, and has a validity. The leader breaks the
    /// contact with a client that has lost its rights.
    async fn confirmed(&self, max_wait: Duration) -> Result<()> {
        let cluster = &self.session.cluster;
        let give_up = cluster.now() + max_wait.min(self.shared.limits.operation_time);
        loop {
            drop(self.session.open_state()?);
            let now = cluster.now();
            if cluster.state() == SessionState::Connected && now < cluster.valid_until() {
                return Ok(());
            }
            if give_up <= now {
                return Err(refusals::unconfirmed());
            }
            cluster.sleep_until(now + VALIDITY_POLL).await;
        }
    }

    /// Waits for the answer to a write, as long as one request may. The write goes on afterwards.
    async fn in_time<T>(&self, write: impl Future<Output = Result<T>>) -> Result<T> {
        match timeout(self.shared.limits.operation_time, write).await {
            Ok(answer) => answer.map_err(|problem| self.explain(problem)),
            Err(_) => Err(Problem::new(
                Code::OutcomeUnknown,
                "the cluster didn't respond in time: retry the request",
            )),
        }
    }

    /// Returns the end of the session in place of a problem that it has caused.
    fn explain(&self, problem: Problem) -> Problem {
        let is_vague = matches!(problem.code, Code::Unavailable | Code::Refused);
        self.session.open_state().err().filter(|_| is_vague).unwrap_or(problem)
    }

    /// Ends the session, and gives everything back.
    pub(super) async fn close(&self) -> Result<()> {
        self.session.end(&mut self.session.state.lock());
        let closed = timeout(self.shared.limits.operation_time, self.session.close()).await;
        let detail = "the cluster didn't confirm that the session was closed; if it wasn't, it will expire \
            after its timeout";
        closed.map_err(|_| Problem::new(Code::OutcomeUnknown, detail))
    }
}

impl Drop for SessionRequest {
    fn drop(&mut self) {
        let mut state = self.session.state.lock();
        state.http_requests -= 1;
        if state.is_promised {
            // Each promise was made before now, and for at most the time to live.
            state.alive_until = self.session.cluster.now() + self.session.ttl;
        }
        self.session.changed.notify_one();
    }
}
