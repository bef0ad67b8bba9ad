//! Permissions. [`Engine::authorize`] makes every decision: about handshakes, requests, events and joining servers.

use atomix_protocol::access::{ANONYMOUS, AccessToken, Denial};
use atomix_protocol::change::NewMember;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::handshake::{RefusalReason, Role};
use atomix_protocol::{ClientId, Incarnation, LinkId, LocalTime, ServerId};
use atomix_session::{Access, Action};

use crate::engine::Engine;
use crate::links::{Compared, Stage};
use crate::origin::Proof;
use crate::output::Notice;

/// Warning of a server that other machines can reach without TLS and without rules.
const OPEN: &str = "warning: no TLS and no rules, so every process that reaches this server can read, change and remove everything: set up TLS, or listen on loopback";
/// The same with rules.
const UNENCRYPTED: &str = "warning: no TLS, so tokens travel in the clear, and every process that reaches this server can act as a server: set up TLS";

/// Returns what a request needs before the server looks at it. Commands, queries and attachments need a second decision, which depends on
/// their resources.
pub(crate) fn action_of(request: &ClientRequest) -> Action<'static> {
    match request {
        ClientRequest::Manage(_) | ClientRequest::Backup(_) => Action::Manage,
        ClientRequest::Seen(_)
        | ClientRequest::Open(_)
        | ClientRequest::Attach(_)
        | ClientRequest::Command(_)
        | ClientRequest::Query(..)
        | ClientRequest::KeepAlive(_)
        | ClientRequest::Acknowledge { .. }
        | ClientRequest::Close
        | ClientRequest::Status
        | ClientRequest::Counters => Action::Connect,
    }
}

impl Engine {
    /// Returns the rules, if the applied state has any.
    pub(crate) fn rules(&self) -> Option<&dyn Access> {
        self.machine.access().filter(|access| access.has_rules())
    }

    /// Decides whether the other end of a link may do something, and counts a refusal.
    pub(crate) fn authorize(&mut self, id: LinkId, action: Action<'_>) -> Result<(), Denial> {
        let origin = &self.links.link(id).ok_or(Denial::Anonymous)?.origin;
        let allows = |name: &str| {
            self.rules().is_none_or(|rules| rules.allows(name, action))
                || self.options.superusers.iter().any(|superuser| superuser == name)
        };
        let denial = match (&origin.proof, origin.name()) {
            // A server has a copy of all data, and a vote.
            (Proof::Server(_), _) => return Ok(()),
            (_, Some(name)) if allows(name) => return Ok(()),
            (_, Some(_)) => Denial::Forbidden,
            (_, None) if origin.token.is_some() => Denial::UnknownToken,
            (Proof::Plain, None) if allows(ANONYMOUS) => return Ok(()),
            (_, None) => Denial::Anonymous,
        };
        self.stats.denied += 1;
        self.report_denial(id, denial);
        Err(denial)
    }

    pub(crate) fn report_denial(&mut self, id: LinkId, denial: Denial) {
        let Some(origin) = self.links.link(id).map(|link| &link.origin) else { return };
        let (client, host) =
            (origin.name().unwrap_or(ANONYMOUS).into(), origin.host.trim_start_matches('@').into());
        self.notice(Notice::Denied { client, host, denial });
    }

    /// Decides whether a link may use or replace the session of a client id. A session belongs to the name under which it was opened.
    /// For one without a name, its key is enough: the client may have got its name since.
    pub(crate) fn authorize_owner(
        &mut self,
        id: LinkId,
        client: ClientId,
        has_key: bool,
    ) -> Result<(), Denial> {
        let name = self.links.link(id).and_then(|link| link.origin.name());
        let is_own = self.table.principal(client).is_none_or(|owner| {
            if owner.is_empty() || owner.starts_with('@') {
                has_key || name.is_none()
            } else {
                name == Some(owner)
            }
        });
        self.authorize(id, if is_own { Action::Connect } else { Action::Manage })
    }

    /// Returns why the certificate of a link does not fit what its handshake claims.
    pub(crate) fn misfit(
        &self,
        id: LinkId,
        role: Role,
        server: Option<ServerId>,
        directory: Incarnation,
    ) -> Option<String> {
        let origin = &self.links.link(id)?.origin;
        if origin.cluster.zip(self.configuration()).is_some_and(|(named, ours)| named != ours.cluster) {
            return Some("the certificate names the id of another cluster".into());
        }
        let record =
            server.and_then(|server| self.record(server)).filter(|record| record.incarnation == directory);
        // Only a server that is behind accepts an id that it does not know. It needs that server to catch up.
        let is_unassigned =
            server.zip(self.configuration()).is_some_and(|(server, ours)| server.0 >= ours.next_server_id);
        if is_unassigned && origin.has_role() && self.is_current(self.now) {
            return Some("the configuration has given that server id to no server yet".into());
        }
        let address = record.map(|record| &record.peer_address);
        if role == Role::Client || origin.fits(server, address) {
            return None;
        }
        Some(match (&origin.proof, server) {
            (Proof::Server(_), Some(server)) => format!(
                "the certificate is not that of server {server}: it must name that id, or the address in the configuration; after a move, the new address too"
            ),
            _ => "a server needs the certificate of a server".into(),
        })
    }

    pub(crate) fn refuse_certificate(&mut self, now: LocalTime, id: LinkId, detail: &str) {
        self.stats.denied += 1;
        self.refuse(now, id, RefusalReason::NotAMember, detail);
    }

    /// Returns whether a server may join, or report a new address. Otherwise its link is closed. `server` is its id, if it has one.
    pub(crate) fn admits_joiner(
        &mut self,
        now: LocalTime,
        id: LinkId,
        server: Option<ServerId>,
        joining: &NewMember,
    ) -> bool {
        // Only the leader changes the configuration. Other servers may have old rules and ids.
        let Some(configuration) = self.configuration().filter(|_| self.is_established()) else { return true };
        let added = configuration.member_by_incarnation(joining.incarnation).map(|member| member.id);
        let (next, address) =
            (server.or(added).unwrap_or(ServerId(configuration.next_server_id)), &joining.peer_address);
        if self.links.link(id).is_none_or(|link| !link.origin.fits(Some(next), Some(address))) {
            self.refuse_certificate(
                now,
                id,
                &format!("the certificate names neither {address} nor the server id {next}"),
            );
            return false;
        }
        if server.is_none()
            && let Err(denial) = self.authorize(id, Action::Manage)
        {
            self.refuse(now, id, RefusalReason::NotAMember, &denial.to_string());
            return false;
        }
        true
    }

    /// Takes the token that precedes a handshake.
    pub(crate) fn on_token(&mut self, now: LocalTime, id: LinkId, token: AccessToken) {
        let Some(link) = self.links.link_mut(id) else { return };
        if link.origin.token.is_some() || token.expose().len() > AccessToken::LONGEST {
            return self.refuse(now, id, RefusalReason::WrongRole, "the token is too long, or there are two");
        }
        let name = self.machine.access().and_then(|access| access.client_of(&token)).map(Into::into);
        link.origin.token = Some((token, name));
    }

    /// Sends a client the reason why it is not served, and closes its link.
    ///
    /// A client gives up after a denial. So a server whose rules may be old sends a plain refusal, and the client tries again.
    pub(crate) fn deny(&mut self, now: LocalTime, id: LinkId, denial: Denial) {
        let Some(link) = self.links.link(id) else { return };
        let is_greeting = matches!(link.stage, Stage::Greeting);
        let is_sure = matches!(denial, Denial::Limit(_)) || self.is_current(now);
        let is_typed = is_sure && link.knows_access;
        let detail = format!("{denial}{}", if is_sure { "" } else { "; this server may have old rules" });
        if is_typed {
            self.respond(id, ClientResponse::Denied(denial));
            self.close(now, id);
        } else if is_greeting {
            self.refuse(now, id, RefusalReason::Busy, &detail);
        } else {
            self.turn_away(now, id, &detail);
        }
    }

    /// Returns whether this server has applied what the present leader had committed a moment ago.
    pub(crate) fn is_current(&self, now: LocalTime) -> bool {
        self.is_established()
            || self.raft.as_ref().is_some_and(|raft| {
                raft.is_fresh(now, self.options.raft.election_timeout.0)
                    && raft.entry_term(raft.applied_index()) == Some(raft.term())
            })
    }

    /// Closes the links of clients that have lost their token, or the right to read what their session has open.
    ///
    /// Such a session gets no more events, can't attach again, and expires. An earlier end would free its locks while its client may
    /// still rely on them.
    pub(crate) fn follow_rules(&mut self, now: LocalTime) {
        let Some(access) = self.machine.access() else { return };
        let (version, (applied, _)) = (access.version(), self.table.applied());
        if version != self.compared.version {
            let last = self.raft.as_ref().map(|raft| raft.last().index);
            self.compared = Compared { version, again_at: last.filter(|last| *last > applied) };
        } else if self.compared.again_at.take_if(|at| *at <= applied).is_none() {
            return;
        }
        let mut clients = Vec::new();
        for (id, link) in self.links.iter_mut() {
            if let Some((token, name)) = &mut link.origin.token {
                name.take_if(|name| access.client_of(token) != Some(name));
            }
            // A change of members that has begun goes on, so its operator must not get a denial instead of the outcome.
            if let Stage::Client(client) = &link.stage
                && (client.session.is_some() || self.members.waiting_on(id) == 0)
            {
                clients.push((id, client.session.map_or(Action::Connect, Action::Events)));
            }
        }
        for (id, action) in clients {
            if let Err(denial) = self.authorize(id, action) {
                self.deny(now, id, denial);
            }
        }
    }

    /// Returns a warning if other machines can reach this server without TLS.
    pub(crate) fn exposure(&self) -> Option<&'static str> {
        self.options.exposed.then(|| if self.rules().is_some() { UNENCRYPTED } else { OPEN })
    }
}
