//! The server side of delegated sessions: applies their commands, and handles their events, deadlines and
//! cleanup.
//!
//! A *caller* is a process that uses Atomix through a gateway, for example over HTTP. These terms describe
//! its session:
//!
//! - A *holding* is a grant, such as a lock or a task, or a request for one.
//! - A *take* is a holding for a task or queue item. Its name includes a key that can be used only once.
//! - A *poll* is a gateway's wait for a grant on the caller's behalf. A request with no poll is *absent*.
//! - A *promise* tells the caller how long it may rely on a grant.
//!
//! | Module | Purpose |
//! |---|---|
//! | `session`, `table` | Hold the replicated state. |
//! | `agent` | Calls resources on behalf of one session. |
//! | `notices` | Tells callers about losses. |
//! | `stalls` | Postpones deadlines after the leader stalled. |
//! | `admission` | Checks a command before the leader logs it. |
//! | `legacy` | Preserves the rules for log entries from older releases. |

mod admission;
mod agent;
mod legacy;
mod notices;
mod session;
mod stalls;
pub(crate) mod table;

use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::client::EndReason;
use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, InstanceId, SessionId, limits};
use atomix_session::{Context as EntryContext, TimerId};

use self::agent::Agent;
use self::session::{Delegate, LINGER, Stage};
use crate::server::registry::Registry;
use crate::state::context::Caller;
use crate::wire::delegation::{Action, Answer, Command, DONE, Key, Shortage, Terms};
use crate::wire::millis;
use crate::wire::revocation::noticed_instance;

/// The maximum number of sessions whose deadlines are handled in one log entry.
const SWEEPS_PER_ENTRY: usize = 128;

impl Registry {
    /// Returns whether the features that a command needs are enabled. If they aren't, the command must be
    /// treated as malformed, because that is what servers without those features do.
    pub(crate) fn offers_delegation(&self, cx: &EntryContext<'_>, command: &Command) -> bool {
        command.features().iter().all(|feature| self.is_on(cx, *feature))
    }

    pub(crate) fn apply_delegation(
        &mut self,
        cx: &mut EntryContext<'_>,
        sender: SessionId,
        command: Command,
    ) -> Answer {
        let (id, action) = match command {
            Command::Delegate(terms) => match self.delegate(cx, sender, terms) {
                Ok(()) => (sender, Action::Renew),
                Err(refusal) => return refusal,
            },
            Command::Act(key, action) => match self.check_key(cx, sender, key, &action) {
                Ok(()) => (key.session, action),
                Err(refusal) => return refusal,
            },
        };
        let answer = self.with_agent(cx, id, |agent| agent.act(sender, action));
        self.state.delegations.set_timer(cx);
        answer.unwrap_or(Answer::Ended)
    }

    /// Turns the session `id` into a delegated session.
    fn delegate(&mut self, cx: &EntryContext<'_>, id: SessionId, terms: Terms) -> Result<(), Answer> {
        let Terms { secret, caller, ttl_ms, origin, gateway_sessions, caller_sessions } = terms;
        let is_fit = self.state.delegations.get(id).is_none() && !self.state.revocations.is_expelled(id);
        let timeout = cx.timeout_of(id).filter(|_| is_fit).ok_or(Answer::Ended)?;
        let (of_gateway, of_caller) = self.state.delegations.count(origin);
        if of_caller >= caller_sessions {
            return Err(Answer::Full(Shortage::CallerSessions));
        }
        if of_gateway >= gateway_sessions {
            return Err(Answer::Full(Shortage::GatewaySessions));
        }
        let ttl_ms = ttl_ms.min(millis(limits::SESSION_TIMEOUT_MAX));
        let delegate = Delegate {
            secret,
            caller,
            origin,
            ttl_ms,
            // Limit promises to the session timeout. A restored cluster waits only for the longest session
            // timeout before new grants become valid (S13). With a longer promise, the caller could still be
            // relying on a grant that has a new holder.
            promise_ms: ttl_ms.min(millis(timeout)),
            last_request: cx.time(),
            kept_until: ClusterTime::ZERO,
            is_cut_off: false,
            last_number: 0,
            holdings: BTreeMap::new(),
            ended: VecDeque::new(),
            empty: VecDeque::new(),
        };
        self.state.delegations.put(id, delegate);
        Ok(())
    }

    /// Rejects a request that doesn't come from the session's caller, or that arrives after the session ended
    /// (L31).
    fn check_key(
        &self,
        cx: &EntryContext<'_>,
        sender: SessionId,
        key: Key,
        action: &Action,
    ) -> Result<(), Answer> {
        let found = self.state.delegations.get(key.session);
        let session =
            found.filter(|it| it.secret == key.secret && key.session != sender).ok_or(Answer::Ended)?;
        // Also compare the client names. The key is computed by the gateway, whereas the sender's name is
        // known to the cluster itself.
        let name = |session| cx.client_of(session).and_then(|client| client.name);
        let owner = name(key.session);
        // If the client has a name, the name is enough to identify it. Its access tokens may have changed
        // since it opened the session.
        let is_name_enough = owner.is_some() && self.is_on(cx, Feature::AbsentCallers);
        let has_credentials = is_name_enough || session.caller == key.caller;
        if !has_credentials || owner != name(sender) {
            return Err(Answer::Foreign);
        }
        let has_ended = session.is_cut_off || session.end() <= cx.time();
        // A caller may always close its session, because doing so means that it no longer relies on its
        // grants.
        if has_ended && *action != Action::Close { Err(Answer::Ended) } else { Ok(()) }
    }

    /// Removes a delegated session's record of a task, after a transaction completed that task.
    pub(crate) fn retire_completed(&mut self, cx: &mut EntryContext<'_>, take: Caller) {
        self.state.remove_instance(take.instance);
        self.state
            .delegations
            .change(take.session, |session| session.retire(take.instance, Some((DONE, true))));
        self.state.delegations.set_timer(cx);
    }

    fn with_agent<T>(
        &mut self,
        cx: &mut EntryContext<'_>,
        id: SessionId,
        act: impl FnOnce(&mut Agent<'_, '_>) -> T,
    ) -> Option<T> {
        let mut session = self.state.delegations.take(id)?;
        let result = Agent { registry: self, cx, id, session: &mut session }.noticing_losses(act);
        self.state.delegations.put(id, session);
        Some(result)
    }

    /// Handles expired deadlines if `timer` is the timer for delegated sessions.
    ///
    /// One log entry does a bounded amount of work and ends at most one session. If expired deadlines remain,
    /// the timer fires again in the next entry.
    pub(crate) fn sweep_delegations(&mut self, cx: &mut EntryContext<'_>, timer: TimerId) {
        if !self.state.delegations.take_timer(timer) {
            return;
        }
        let now = cx.time();
        for _ in 0..SWEEPS_PER_ENTRY {
            let Some(id) = self.state.delegations.first_due(now) else { break };
            if self.state.delegations.get(id).is_some_and(|session| session.end() <= now) {
                self.state.delegations.end(id, EndReason::Expired);
                break;
            }
            let sweep = |agent: &mut Agent<'_, '_>| {
                agent.sweep();
                agent.has_event_capacity()
            };
            if self.with_agent(cx, id, sweep) != Some(true) {
                break;
            }
        }
        self.state.delegations.set_timer(cx);
    }

    /// Postpones deadlines at a new leader's first log entry, to give gateways time to reconnect.
    pub(crate) fn postpone_delegations(&mut self, cx: &mut EntryContext<'_>) {
        let postpone =
            if self.is_on(cx, Feature::AbsentCallers) { Delegate::postpone } else { legacy::postpone };
        self.state.delegations.excuse_stall(cx.time());
        self.state.delegations.postpone_deadlines(cx, postpone);
    }

    /// Removes an ended session from the table if it was delegated. This runs before the ordinary session
    /// cleanup.
    pub(crate) fn end_delegation(&mut self, cx: &mut EntryContext<'_>, id: SessionId) {
        if let Some(mut session) = self.state.delegations.take(id) {
            Agent { registry: self, cx, id, session: &mut session }.end_holdings_before_cleanup();
            self.state.delegations.note_absences(id, &session);
            self.state.delegations.listeners.wake(cx, id);
            self.state.delegations.set_timer(cx);
        }
    }

    /// Intercepts and handles the events that the current call published to delegated sessions. An event's
    /// contents are ignored: it only signals that a holding's status may have changed.
    #[inline]
    pub(crate) fn follow_events(&mut self, cx: &mut EntryContext<'_>) {
        if !self.state.delegations.is_empty() {
            self.follow_diverted_events(cx);
        }
    }

    fn follow_diverted_events(&mut self, cx: &mut EntryContext<'_>) {
        let mut addresses: BTreeMap<SessionId, Vec<InstanceId>> = BTreeMap::new();
        for (session, address) in cx.divert_events(|session| self.state.delegations.get(session).is_some()) {
            addresses.entry(session).or_default().push(address);
        }
        for (id, addresses) in addresses {
            self.with_agent(cx, id, |agent| {
                addresses.into_iter().for_each(|address| agent.follow(address));
                agent.wake_watchers();
            });
            self.state.delegations.set_timer(cx);
        }
    }
}

impl Agent<'_, '_> {
    /// Handles an event that was sent to `address`. When an operator revokes a grant, the revocation notice
    /// arrives before the resource's own event.
    fn follow(&mut self, address: InstanceId) {
        let (now, revoked) = (self.cx.time(), noticed_instance(address));
        let Some(holding) = self.session.holdings.get_mut(&revoked.unwrap_or(address)) else { return };
        if revoked.is_some() {
            holding.lose(now, true);
        } else if let Stage::Asked(asked) = &mut holding.stage {
            // The gateway that is polling may have crashed. Limit how long the grant can block other clients
            // if no gateway comes to collect it.
            asked.until = asked.until.min(now.plus(LINGER));
            holding.wake(self.cx);
        } else {
            self.check(address);
        }
    }
}
