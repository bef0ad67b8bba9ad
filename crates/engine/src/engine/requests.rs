//! Routes a client's requests to the engine's parts, after it checks their permission.
//!
//! A request that needs the replicated state is parked or postponed while a call has that state.

use atomix_protocol::LinkId;
use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, OpenSession};
use atomix_raft::Role;
use atomix_session::Action;

use super::Engine;
use super::runs::NO_SESSION;
use crate::admission::{access, sessions};
use crate::connections::{spares, voter_check};
use crate::leader::Leader;
use crate::node::Node;
use crate::reads::readers;
use crate::reports::{overview, setup};
use crate::snapshots::last_backup;

impl Engine {
    /// Handles any request other than a command or a query, which `on_run` handles instead.
    pub(super) fn on_request(&mut self, id: LinkId, request: ClientRequest) {
        let action = access::action_of(&request);
        let needs_rules = matches!(action, Action::Manage) || matches!(request, ClientRequest::Relay(_));
        if needs_rules && self.node.lacks_rules() {
            return self.postpone_request(id, request);
        }
        if !self.admit(id, 0, action) {
            return;
        }
        let node = &mut self.node;
        let Some(client) = node.links.client(id) else { return };
        let detached = client.detached;
        match (request, self.leader.as_mut().zip(client.session)) {
            (ClientRequest::KeepAlive(alive), Some((leader, session))) => {
                leader.keep_alive(node, session, alive)
            }
            (ClientRequest::Acknowledge { event }, Some((leader, session))) => {
                leader.acknowledge(node, session, event, None)
            }
            // Closing the session now would cut off the queries that are still waiting.
            (ClientRequest::Close, Some((leader, session))) => match node.has_state() {
                Some(state) if !self.reads.delays_close(node, id) => {
                    leader.close_session(node, state, id, session)
                }
                _ => node.park(id, ClientRequest::Close),
            },
            // Only the leader tracks when it last heard from a session, and only the leader logs
            // acknowledgments.
            (ClientRequest::KeepAlive(_) | ClientRequest::Acknowledge { .. }, None) => {}
            // The client sent this before it learned that its session was detached from the connection.
            (ClientRequest::Close, None) if detached => {}
            (ClientRequest::Command(_) | ClientRequest::Close | ClientRequest::Query(..), _) => {
                node.refuse_and_close(id, NO_SESSION);
            }
            (ClientRequest::Open(open), _) => self.open(id, open),
            (ClientRequest::Attach(attach), _) if attach.read_only => {
                readers::attach_to_read(node, id, attach)
            }
            (ClientRequest::Attach(attach), _) => self.attach(id, attach),
            (ClientRequest::Seen(seen), _) => {
                if let Some(client) = node.links.client_mut(id) {
                    client.seen = Some(seen);
                }
            }
            (ClientRequest::Introduction(client), _) => overview::on_introduction(node, id, client),
            (ClientRequest::Spare, _) => spares::on_mark(node, self.leader.as_mut(), id),
            (ClientRequest::Relay(to), _) => {
                self.connections.relays.on_request(node, id, &to, self.members.waiting_on(id) > 0)
            }
            (ClientRequest::Status, _) => self.send_status(id),
            (ClientRequest::Counters, _) => self.send_counters(id),
            (ClientRequest::Setup, _) => setup::on_request(node, &self.members.presences, id),
            (ClientRequest::Manage(manage), _) => self.members.on_manage(node, id, manage),
            (ClientRequest::Backup(request), _) if let Some(state) = node.has_state() => {
                self.snapshots.on_backup(node, state, self.leader.as_mut(), id, request)
            }
            (ClientRequest::BackupReport, _) if !node.is_lent() => last_backup::on_report(node, id),
            (ClientRequest::Upgrade(action), _) if !node.is_lent() => {
                self.as_leader(id, |leader, node| leader.on_upgrade_request(node, id, action))
            }
            (ClientRequest::Skip(past), _) if let Some(state) = node.has_state() => {
                self.as_leader(id, |leader, node| leader.on_skip_request(node, state, id, past))
            }
            (
                request @ (ClientRequest::Backup(_)
                | ClientRequest::BackupReport
                | ClientRequest::Upgrade(_)
                | ClientRequest::Skip(_)),
                _,
            ) => self.postpone_request(id, request),
        }
    }

    /// Passes a request to the leader, or redirects its client.
    fn as_leader(&mut self, id: LinkId, request: impl FnOnce(&mut Leader, &mut Node)) {
        let node = &mut self.node;
        match &mut self.leader {
            Some(leader) if node.is_established() => request(leader, node),
            _ => node.respond(id, node.not_leader()),
        }
    }

    fn send_status(&mut self, id: LinkId) {
        let mut status = Box::new(self.status(self.node.now));
        if self.node.links.is_unconfirmed(id) {
            *status = voter_check::own_identity(*status);
        }
        self.node.omit_foreign_addresses(id, &mut status);
        self.node.respond(id, ClientResponse::Status(status));
    }

    fn send_counters(&mut self, id: LinkId) {
        let counters = if self.node.links.is_unconfirmed(id) { Vec::new() } else { self.named_counters() };
        self.node.respond(id, ClientResponse::Counters(counters));
    }

    fn open(&mut self, id: LinkId, open: OpenSession) {
        let node = &mut self.node;
        match (&mut self.leader, node.has_state()) {
            (Some(leader), Some(state)) if node.is_established() => leader.open(node, state, id, open),
            _ => park_or_redirect(node, id, ClientRequest::Open(open)),
        }
    }

    pub(super) fn attach(&mut self, id: LinkId, attach: Attach) {
        let node = &mut self.node;
        if node.is_lent() && self.leader.is_some() {
            self.postponed.note_attempt(&attach);
        }
        match &mut self.leader {
            Some(leader)
                if node.is_established()
                    && let Some(state) = node.has_state() =>
            {
                if sessions::is_ahead(node, state, id) {
                    self.reads.confirm_before_attaching(node, id, attach);
                } else {
                    leader.attach(node, state, id, &attach);
                }
            }
            _ => park_or_redirect(node, id, ClientRequest::Attach(attach)),
        }
    }

    /// Retries all requests that were set aside (*parked*) because they couldn't be decided yet. Any that
    /// still can't be decided are parked again.
    pub(super) fn answer_parked(&mut self) {
        for id in core::mem::take(&mut self.node.links.parked) {
            if let Some(request) = self.node.links.client_mut(id).and_then(|client| client.parked.take()) {
                self.on_request(id, request);
                self.follow_up();
            }
        }
    }
}

/// Redirects a client to the leader. If this server is the leader but can't handle the request yet, because
/// it isn't established or a call is using its state, sets the request aside to retry later.
fn park_or_redirect(node: &mut Node, id: LinkId, request: ClientRequest) {
    if node.raft.as_ref().is_some_and(|raft| raft.role() == Role::Leader) {
        node.park(id, request);
    } else {
        node.respond(id, node.not_leader());
    }
}
