//! Delegated sessions, which the cluster stores so that any gateway can serve them (L31).
//!
//! The gateway translates each HTTP request into [`delegation`] commands. It sends them through the caller's
//! *holding client*, which all sessions with the same credentials share.

mod acquiring;
mod id;
mod kinds;
mod legacy;
mod listening;
mod shards;

use std::sync::Arc;
use std::time::Duration;

use atomix::queue::Queue;
use atomix::queue::op::{Complete, Done, Extend};
use atomix::resource::LocalTime;
use atomix::resource::delegation::{
    self, Action, Answer, Call, Command, Name, Origin, Promise, REQUEST, Shortage, Terms, reply_of,
};
use atomix::{Index, ResourceError, Session, SessionState};
use tokio::time::timeout;

use self::id::Id;
use super::grant::{Ending, Grant, Kind, Renewal, shorten_for_drift};
use super::opening::{Connection, Opened};
use super::refusals;
use super::rejection::Rejection;
use crate::callers::{Caller, Client};
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::queues::TaskQueue;

/// The minimum timeout for connecting to the leader, and for reconnecting during a long poll. It is long
/// enough to cover an election.
const RECONNECTION: Duration = Duration::from_secs(2);

/// Turns a connection's session into a delegated session, and drops the connection.
pub(super) async fn open(caller: &Caller, connection: Connection) -> Result<Opened> {
    let Connection { cluster, ttl, account, .. } = &connection;
    let (sessions, identity) = (&caller.shared.sessions, caller.identity());
    // Connect the client that will carry this session's requests first. Otherwise, a caller at its session
    // limit could open this session but never be able to use it.
    let holding_client = caller.holding_client().await?;
    // Look this up now, so that the session's first request for a lock doesn't have to.
    holding_client.can_contend().await?;
    let id = Id::make(cluster.id(), *ttl)?;
    let Id { key, .. } = Id::read(&id, &identity).expect("a newly created session ID should be valid");
    let cluster_id = cluster.cluster().map(|id| id.to_string());
    let max = caller.shared.limits.sessions;
    let share = account.share_of(max);
    let terms = Terms {
        secret: key.secret,
        caller: key.caller,
        ttl_ms: milliseconds(*ttl),
        origin: Origin { gateway: sessions.gateway, caller: account.number },
        gateway_sessions: max as u64,
        caller_sessions: share as u64,
    };
    match delegation::send(&**cluster, &Command::Delegate(terms)).await?.1 {
        Answer::Renewed(renewal) => {
            // Shut the client down but keep the session open. `set_outlived` keeps the client from asking the
            // cluster to close the session.
            cluster.set_outlived(true);
            cluster.begin_closing();
            let valid_for_ms = milliseconds(shorten_for_drift(Duration::from_millis(renewal.valid_ms)));
            Ok(Opened { id, number: key.session.0, valid_for_ms, cluster: cluster_id })
        }
        Answer::Full(Shortage::CallerSessions) => Err(refusals::too_many_own_sessions(share, max)),
        Answer::Full(_) => Err(refusals::too_many_sessions(max)),
        _ => Err(refusals::unconfirmed()),
    }
}

/// One HTTP request in the session that its `Atomix-Session` header identifies.
pub(in crate::holding) struct SessionRequest {
    caller: Caller,
    id: Id,
}

/// The connection to the cluster that one HTTP request uses.
struct Contact<'a> {
    session_request: &'a SessionRequest,
    client: Arc<Client>,
    /// The session of the client from `Caller::holding_client`, through which the commands for the delegated
    /// session are sent.
    session: Arc<dyn Session>,
    /// The time when the gateway started handling the request. The caller must have sent the request before
    /// this time.
    arrived: LocalTime,
}

/// The cluster's response to a command.
struct Reply {
    answer: Answer,
    index: Index,
    /// The time when the gateway sent the command. The leader must have logged the command after this time.
    sent: LocalTime,
}

/// Returns the problem for a response that doesn't match its command.
fn unexpected() -> Problem {
    ResourceError::Undecodable.into()
}

/// Turns `Unavailable` into `OutcomeUnknown` for a request that closes a session, stops waiting or releases a
/// grant. An earlier attempt at the same request may have succeeded through another gateway.
fn in_doubt(problem: Problem) -> Problem {
    if problem.code == Code::Unavailable {
        Problem { code: Code::OutcomeUnknown, ..problem }
    } else {
        problem
    }
}

impl SessionRequest {
    /// Starts a request in the session `id`, or returns `None` if that isn't a valid ID.
    pub(super) fn of(id: &str, caller: Caller) -> Option<Self> {
        Some(SessionRequest { id: Id::read(id, &caller.identity())?, caller })
    }

    /// Returns how long to wait for a leader. Failing early gives the caller time to try another gateway
    /// before its session expires.
    fn leader_timeout(&self) -> Duration {
        self.id.ttl / 4
    }

    async fn contact(&self) -> Result<Contact<'_>> {
        let client = timeout(self.leader_timeout().max(RECONNECTION), self.caller.holding_client()).await;
        let client = client.map_err(|_| refusals::unconfirmed())??;
        let session = client.atomix.session().await?;
        Ok(Contact { session_request: self, arrived: session.now(), client, session })
    }

    /// Sends an action that closes the session, stops waiting or releases a grant. Only the `Answer` is
    /// returned, because these actions have no validity period to calculate.
    async fn send(&self, path: &str, action: Action) -> Result<Answer> {
        let sent = async { self.contact().await?.send(path, action).await };
        Ok(sent.await.map_err(in_doubt)?.answer)
    }

    /// Renews the session and everything that it holds.
    pub(super) async fn renew(&self) -> Result<Renewal> {
        let contact = self.contact().await?;
        let Reply { answer, sent, .. } = tokio::select! {
            biased;
            reply = contact.send("", Action::Renew) => reply.map_err(Problem::of_read)?,
            () = contact.is_lost(self.leader_timeout()) => return Err(refusals::unconfirmed()),
        };
        let Answer::Renewed(delegation::Renewal { valid_ms, grants, lost }) = answer else {
            return Err(unexpected());
        };
        let known = grants.iter().filter_map(|promise| Some((kinds::kind_of(&promise.name)?, promise)));
        Ok(Renewal {
            valid_for_ms: contact.validity(sent, valid_ms)?,
            grants: known.map(|(kind, promise)| contact.grant(kind, promise, sent)).collect::<Result<_>>()?,
            lost: lost.into_iter().filter_map(kinds::describe_loss).collect(),
        })
    }

    /// Ends the session and releases everything that it holds.
    pub(super) async fn close(&self) -> Result<()> {
        self.send("", Action::Close).await.map(drop)
    }

    /// Cancels a request that is still waiting.
    pub(super) async fn withdraw(&self, kind: Kind, path: &str) -> Result<(), Rejection> {
        match self.send(path, Action::Withdraw(kinds::name(kind, path, None))).await? {
            Answer::StillHeld(number) => Err(refusals::held(number, path).into()),
            _ => Ok(()),
        }
    }

    /// Releases a grant, or reports the result of an item or task. A release succeeds even if the grant is
    /// already gone.
    pub(super) async fn end(
        &self,
        kind: Kind,
        path: &str,
        number: u64,
        ending: &Ending,
    ) -> Result<(), Rejection> {
        let name = kinds::name(kind, path, None);
        let is_release = matches!(ending, Ending::Release | Ending::Return);
        let problem = match self.send_ending(path, number, ending, name).await? {
            Answer::Done => return Ok(()),
            Answer::Lost | Answer::Forgotten if is_release => return Ok(()),
            Answer::Forgotten => return Err(refusals::forgotten(number)),
            Answer::StillHeld(newest) => refusals::renumbered(newest, path),
            Answer::Lost => refusals::lost(number),
            Answer::NoSuchGrant => refusals::no_such_grant(number, path),
            Answer::EndedOtherwise(how) => {
                refusals::reported_before(number, Ending::NAMES.get(usize::from(how)).unwrap_or(&"ended"))
            }
            // The resource has stopped. All resource types encode that reply in the same way, so it can be
            // decoded as a queue's.
            Answer::Refused(reply) => {
                reply_of::<Queue, Done>(&reply).err().map_or_else(unexpected, Problem::from)
            }
            _ => unexpected(),
        };
        Err(problem.into())
    }

    /// Sends a release or a report. If the cluster rejects a task's result, completes the task without it,
    /// because the task would otherwise run again.
    async fn send_ending(&self, path: &str, number: u64, ending: &Ending, name: Name) -> Result<Answer> {
        let mut simpler = None;
        loop {
            let ending = simpler.as_ref().unwrap_or(ending);
            let (how, call) = (ending.code(), kinds::report(ending));
            match self.send(path, Action::End { name: name.clone(), number, how, call }).await {
                Err(problem) => simpler = Some(ending.without_result(problem.code).ok_or(problem)?),
                // Servers that don't know results reject one only when they apply it.
                Ok(Answer::Refused(_)) if matches!(ending, Ending::Complete(_)) => {
                    simpler = Some(Ending::Done)
                }
                answer => return answer,
            }
        }
    }

    /// Tells a task queue that this session takes no more tasks.
    pub(super) async fn note_stopping(&self, path: &str) -> Result<()> {
        // The command only names the session, so first check that it is open and belongs to this caller.
        self.renew().await?;
        let worker = self.id.key.session;
        let note = |tasks: TaskQueue| async move { Ok(tasks.note_caller_stopping(worker).await?) };
        self.caller.create(path, note).await
    }

    /// Returns how long a task had been due when the attempt with this token began. The caller already holds
    /// the task, so this method gives up quickly, and never fails.
    pub(super) async fn waited_ms(&self, path: &str, token: Index) -> Option<u64> {
        const LIMIT: Duration = Duration::from_millis(250);
        let ask = |tasks: TaskQueue| async move { Ok(tasks.waited_ms(token).await?) };
        let asking = async { self.caller.client().await?.find(path, ask).await };
        timeout(LIMIT, asking).await.ok()?.ok()??
    }

    /// Extends a task's visibility timeout.
    pub(super) async fn extend(&self, path: &str, number: u64, by: Duration) -> Result<Grant> {
        let contact = self.contact().await?;
        let call = Call::of(&Extend { request: REQUEST, by_ms: milliseconds(by) });
        let action = Action::Extend(kinds::name(Kind::Task, path, None), number, call);
        let Reply { answer, sent, .. } = contact.send(path, action).await?;
        match answer {
            Answer::Granted(promise, Some(reply)) => {
                reply_of::<Queue, Extend>(&reply)?;
                contact.grant_with_data(Kind::Task, &promise, sent).await
            }
            Answer::NoSuchGrant => Err(refusals::no_such_grant(number, path)),
            _ => Err(refusals::lost(number)),
        }
    }
}

impl Contact<'_> {
    /// Sends an action for the resource at `path`. Fails if the delegated session has ended or belongs to
    /// another client.
    async fn send(&self, path: &str, action: Action) -> Result<Reply> {
        let sent = self.session.now();
        let has_result = matches!(&action, Action::End { call: Some(call), .. } if call.is::<Complete>());
        let command = Command::Act(self.session_request.id.key, action);
        let reply = if has_result {
            delegation::send_storing(&*self.session, &command).await
        } else {
            delegation::send(&*self.session, &command).await
        };
        match reply.map_err(|error| self.client.explain(path, error.into()))? {
            (_, Answer::Ended) => Err(refusals::gone()),
            (_, Answer::Foreign) => Err(refusals::foreign()),
            (index, answer) => Ok(Reply { answer, index, sent }),
        }
    }

    /// Completes once the gateway has been disconnected from the leader for `max_wait` without interruption.
    async fn is_lost(&self, max_wait: Duration) {
        let mut states = self.session.states();
        while states.wait_for(|state| *state != SessionState::Connected).await.is_ok() {
            let returns = async { states.wait_for(|state| *state == SessionState::Connected).await.is_ok() };
            // The gateway's session is also suspended during the waiting period after a restore (S13).
            let waiting_period = self.session.settled_at().since(self.session.now());
            if timeout(waiting_period + max_wait, returns).await != Ok(true) {
                return;
            }
        }
    }

    /// Calculates the caller's `valid_for_ms` from `valid_ms`, the time for which the cluster guarantees a
    /// session or grant.
    ///
    /// The caller counts from before `arrived`, and the cluster counts from after `sent`. With the allowance
    /// for drift, the caller's validity therefore expires first, even if its clock is slow.
    fn validity(&self, sent: LocalTime, valid_ms: u64) -> Result<u64> {
        // Shortly after a restore, a client may still be relying on the same grant, having acquired it in log
        // entries that the restore lost (S13).
        if sent < self.session.settled_at() {
            let left = self.session.settled_at().since(self.session.now());
            // A caller that paused its renewals for the whole period would lose its session.
            let retry_after = Some(left.min(self.session_request.id.ttl / 3));
            return Err(Problem { retry_after, ..refusals::waiting_period(left) });
        }
        Ok(milliseconds(shorten_for_drift(sent.since(self.arrived) + Duration::from_millis(valid_ms))))
    }

    fn grant(&self, kind: Kind, promise: &Promise, sent: LocalTime) -> Result<Grant> {
        Ok(Grant { valid_for_ms: self.validity(sent, promise.valid_ms)?, ..kinds::describe(kind, promise)? })
    }
}
