//! Limits of clients: which requests exceed them.

use std::sync::Arc;

use atomix_protocol::access::{ANONYMOUS, Denial, Limit};
use atomix_protocol::handshake::RefusalReason;
use atomix_protocol::{ClientId, LinkId, LocalTime, SessionId};
use bytes::Bytes;

use crate::accounts::{Amounts, Rate};
use crate::engine::Engine;
use crate::origin::{Origin, Proof};

/// Links kept free for servers. Many clients must not separate the servers from each other.
const LINKS_OF_SERVERS: u64 = 64;
/// Bytes that an entry takes in the log beside the body of its command, roughly.
const ENTRY_BYTES: usize = 64;
/// Longest command that gives something back.
const RELEASE_BYTES: usize = 32;

impl Engine {
    fn most_links(&self) -> u64 {
        let limit = Limit::AllConnections;
        self.options.limits.get(&limit).copied().unwrap_or(limit.default_value())
    }

    /// Returns whether the defaults limit the client at a link. Without TLS and rules they don't, as in the first release.
    fn has_default_limits(&self, id: LinkId) -> bool {
        self.rules().is_some() || self.links.link(id).is_some_and(|link| link.origin.has_role())
    }

    /// Returns a limit for the client at a link, if it has one.
    fn most(&self, id: LinkId, limit: Limit) -> Option<u64> {
        let default = || match limit {
            Limit::Connections => limit.default_value().min(self.most_links() / 2),
            _ => limit.default_value(),
        };
        self.options.limits.get(&limit).copied().or_else(|| self.has_default_limits(id).then(default))
    }

    /// Refuses an amount above a limit.
    fn within(&mut self, id: LinkId, limit: Limit, amount: u64) -> Result<(), Limit> {
        let checked = self.accounts.check(limit, self.most(id, limit).is_some_and(|most| amount > most));
        checked.inspect_err(|limit| self.report_denial(id, Denial::Limit(*limit)))
    }

    pub(crate) fn account_of(&self, id: LinkId) -> Arc<str> {
        self.links.link(id).and_then(|link| link.account.clone()).unwrap_or_default()
    }

    /// Returns whether the server has no room for one more link.
    pub(crate) fn is_full(&mut self) -> bool {
        self.accounts.check(Limit::AllConnections, self.links.len() >= self.most_links()).is_err()
    }

    /// Returns whether clients use links that servers may need.
    pub(crate) fn is_crowded(&mut self) -> bool {
        let for_clients = self.most_links() - LINKS_OF_SERVERS.min(self.most_links() / 4);
        self.accounts.check(Limit::AllConnections, self.links.len() > for_clients).is_err()
    }

    /// Notes the other end of a link. Until its handshake, it may be a server on the host of a client that has reached its limit.
    pub(crate) fn on_identified(&mut self, now: LocalTime, id: LinkId, origin: Origin) {
        let Some(link) = self.links.link_mut(id) else { return };
        let is_client = matches!(origin.proof, Proof::Client(_) | Proof::Missing);
        let is_accepted = link.dialed.is_none();
        link.origin = origin;
        if is_client && self.is_crowded() {
            self.refuse(now, id, RefusalReason::Busy, "too many clients");
        } else if is_accepted && self.count_connection(now, id, LINKS_OF_SERVERS).is_err() {
            self.refuse(now, id, RefusalReason::Busy, "too many connections from this client");
        }
    }

    /// Counts a link for the name of its client, or else for its host. The client may exceed its limit by `spare`.
    pub(crate) fn count_connection(&mut self, now: LocalTime, id: LinkId, spare: u64) -> Result<(), Limit> {
        self.release_connection(id);
        let Some(link) = self.links.link_mut(id) else { return Ok(()) };
        let account = link.origin.name().map_or_else(|| link.origin.host.clone(), Arc::from);
        self.accounts.add(&account, Amounts::connection());
        self.accounts.sweep(now);
        let connections = self.accounts.used(&account).connections;
        link.account = Some(account);
        self.within(id, Limit::Connections, connections.saturating_sub(spare))
    }

    /// Counts a link and its waiting queries no more.
    pub(crate) fn release_connection(&mut self, id: LinkId) {
        let bytes = self.links.client(id).map_or(0, |client| client.read_bytes as u64);
        if let Some(account) = self.links.link_mut(id).and_then(|link| link.account.take()) {
            self.accounts.release(&account, Amounts { bytes, ..Amounts::connection() });
        }
    }

    /// Refuses bytes that would exceed those in flight. One request alone always passes.
    pub(crate) fn limit_bytes(&mut self, id: LinkId, bytes: usize) -> Result<(), Limit> {
        match self.accounts.used(&self.account_of(id)).bytes {
            0 => Ok(()),
            used => self.within(id, Limit::BytesInFlight, used + bytes as u64),
        }
    }

    fn limit_rate(&mut self, now: LocalTime, id: LinkId, rate: Rate, bytes: usize) -> Result<(), Limit> {
        let Some(per_second) = self.most(id, Limit::LogRate) else { return Ok(()) };
        let is_paid = self.accounts.pay(now, &self.account_of(id), rate, bytes as u64, per_second);
        self.accounts
            .check(Limit::LogRate, !is_paid)
            .inspect_err(|limit| self.report_denial(id, Denial::Limit(*limit)))
    }

    /// Checks the opening of a session. Returns the name for its entry.
    pub(crate) fn limit_session(
        &mut self,
        now: LocalTime,
        id: LinkId,
        client: ClientId,
    ) -> Result<String, Limit> {
        let account = self.account_of(id);
        let most = self.most(id, Limit::Sessions);
        let adds = self.table.principal(client) != Some(&*account);
        let more = self.accounts.used(&account).sessions + u64::from(adds);
        if most.is_some_and(|most| self.table.len() as u64 + more > most) {
            self.within(id, Limit::Sessions, self.table.count_of(&account) as u64 + more)?;
        }
        self.limit_rate(now, id, Rate::Overhead, 2 * ENTRY_BYTES)?;
        Ok(if most.is_none() && account.starts_with('@') { String::new() } else { account.to_string() })
    }

    /// Checks a command, or a skip if there is no body. Returns what it uses until it is applied, if the client has limits.
    pub(crate) fn limit_command(
        &mut self,
        now: LocalTime,
        id: LinkId,
        session: SessionId,
        body: Option<&Bytes>,
    ) -> Result<Option<Amounts>, Limit> {
        if self.options.limits.keys().all(|limit| *limit == Limit::AllConnections)
            && !self.has_default_limits(id)
        {
            return Ok(None);
        }
        let Some(body) = body else {
            return self.limit_rate(now, id, Rate::Overhead, ENTRY_BYTES).map(|()| None);
        };
        let bytes = ENTRY_BYTES + body.len();
        // Heavy writes of a client must not delay its release of a lock.
        if body.len() <= RELEASE_BYTES
            && self.machine.access().is_some_and(|access| access.is_for_readers(session, body))
        {
            return self.limit_rate(now, id, Rate::Overhead, bytes).map(|()| None);
        }
        let mut amounts = Amounts::bytes(bytes);
        let name = self.links.link(id).and_then(|link| link.origin.name()).unwrap_or(ANONYMOUS);
        if let Some(usage) = self.machine.access().and_then(|access| access.usage(name, session, body)) {
            let logged = self.accounts.used(&self.account_of(id));
            if let Some(handles) = usage.handles {
                self.within(id, Limit::Handles, handles + logged.handles + 1)?;
                amounts.handles = 1;
            }
            if let Some(resources) = usage.resources {
                self.within(id, Limit::Resources, resources + logged.resources + 1)?;
                amounts.resources = 1;
            }
        }
        self.limit_bytes(id, bytes)?;
        self.limit_rate(now, id, Rate::Commands, bytes)?;
        Ok(Some(amounts))
    }

    /// Counts the entry that was just proposed for the client at a link.
    pub(crate) fn count_entry(&mut self, id: LinkId, amounts: Amounts) {
        if let Some(raft) = &self.raft {
            self.accounts.log(raft.last().index, self.account_of(id), amounts);
        }
    }
}
