//! Bound sessions, which only the gateway that opened them can serve.
//!
//! Gateways open bound sessions until an upgrade from 0.1.2, the last release without delegated sessions, is
//! finished. This module is frozen, so new features belong in `delegated`.
//!
//! Each bound session is a dedicated Atomix client that holds the caller's guards. Until a promise expires,
//! the gateway only releases the grant or closes the session if the caller asks it to (L25).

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

/// The maximum time between two sweeps of a session.
const UPKEEP: Duration = Duration::from_secs(1);
/// How often to check whether a session has become valid again. Polling is necessary because there is no
/// event for that.
const VALIDITY_POLL: Duration = Duration::from_millis(10);

/// Identifies a request within a session. Requests with the same name are repetitions of each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Name {
    pub(super) kind: Kind,
    pub(super) path: String,
    /// The idempotency key, if the request takes an item or task.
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
    /// The client's session in the cluster. Its clock keeps running while the machine is suspended.
    cluster: Arc<dyn atomix::Session>,
    state: Mutex<State>,
    /// Wakes [`Session::keep`] when a deadline changes.
    changed: Notify,
    /// Tracks the running [`Request`] tasks. Each task holds a receiver until it exits, by which time it has
    /// released any grant that it didn't hand over.
    askers: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// When the session expires if no HTTP request is in progress. At such times, no promise lasts beyond
    /// this deadline.
    alive_until: LocalTime,
    /// The number of HTTP requests in progress. The session can't expire while there are any.
    http_requests: usize,
    /// Whether a response has promised the session. Until then, the caller doesn't know the session's ID.
    is_promised: bool,
    has_ended: bool,
    /// The requests whose grants haven't been promised to the caller yet.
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

    /// Locks and returns the state, or fails if the session has ended.
    fn open_state(&self) -> Result<MutexGuard<'_, State>> {
        let state = self.state.lock();
        if state.has_ended {
            return Err(refusals::gone());
        }
        self.cluster.end().map_or(Ok(state), |end| Err(ended(end)))
    }

    /// Runs the session's background work. Sweeps the session until it ends, and then closes it.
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

    /// Closes the session in the cluster. You must call [`Session::end`] first.
    async fn close(&self) {
        // Let the request tasks return their items first. An item that is still held when the session closes
        // would use up an attempt.
        self.askers.closed().await;
        // If closing fails, the session either has already ended or will expire after its timeout.
        let _ = self.client.atomix.close().await;
    }

    /// Ends the session if it expired, cancels abandoned requests, and releases lost grants whose promises
    /// expired. Returns the time of the next sweep, or `None` if the session has ended.
    fn sweep(&self) -> Option<LocalTime> {
        let mut state = self.state.lock();
        let now = self.cluster.now();
        if self.cluster.end().is_some() {
            // The caller may still rely on its grants. The cluster keeps them until the session times out, as
            // long as the client doesn't release them.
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

    /// Shuts the client down if it still has guards, so that dropping them doesn't send releases. The caller
    /// may outlive the gateway and continue to rely on its grants.
    fn leave_if_promised(&self, state: &State) {
        if state.grants.has_guards() {
            self.cluster.begin_closing();
        }
    }

    /// Ends the session and drops all of its requests and guards.
    ///
    /// This is only safe if the caller asked for it, all promises have expired, or the client has shut down.
    fn end(&self, state: &mut State) {
        state.has_ended = true;
        state.requests.clear();
        state.grants = Grants::default();
        self.cluster.set_outlived(false);
        self.changed.notify_one();
    }
}

impl Drop for Session {
    /// Prevents the guards, which are dropped after this method returns, from releasing their grants.
    fn drop(&mut self) {
        self.leave_if_promised(&self.state.lock());
    }
}

/// One HTTP request in a bound session. The session is kept alive during the request, and for one TTL
/// afterward.
pub(super) struct SessionRequest {
    session: Arc<Session>,
    shared: Arc<Shared>,
    /// When the gateway started handling the request, which is after the caller sent it.
    arrived: LocalTime,
}

impl SessionRequest {
    fn begin(session: Arc<Session>, shared: Arc<Shared>) -> Result<Self> {
        session.open_state()?.http_requests += 1;
        Ok(SessionRequest { arrived: session.cluster.now(), session, shared })
    }

    /// Returns the session's client, which has the caller's permissions.
    fn client(&self) -> Arc<Client> {
        self.session.client.clone()
    }

    /// Waits until the client is connected to the leader and its session is valid.
    ///
    /// This also checks the caller's access, because the leader disconnects a client that lost its
    /// permissions.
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

    /// Waits up to `operation_time` for the response to a write. A timeout doesn't cancel the write.
    async fn in_time<T>(&self, write: impl Future<Output = Result<T>>) -> Result<T> {
        match timeout(self.shared.limits.operation_time, write).await {
            Ok(answer) => answer.map_err(|problem| self.explain(problem)),
            Err(_) => Err(Problem::new(
                Code::OutcomeUnknown,
                "the cluster didn't respond in time: retry the request",
            )),
        }
    }

    /// Replaces a vague problem with `SessionEnded` if the session has ended, since that is the likely cause.
    fn explain(&self, problem: Problem) -> Problem {
        let is_vague = matches!(problem.code, Code::Unavailable | Code::Refused);
        self.session.open_state().err().filter(|_| is_vague).unwrap_or(problem)
    }

    /// Ends the session and releases everything that it holds.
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
            // Every promise was made before now and lasts at most one TTL, so none lasts beyond this
            // deadline.
            state.alive_until = self.session.cluster.now() + self.session.ttl;
        }
        self.session.changed.notify_one();
    }
}
