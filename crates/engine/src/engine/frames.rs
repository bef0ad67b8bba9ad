//! Routes incoming frames, connection deadlines and closed connections to the engine's parts.

use atomix_protocol::address_report::AddressReport;
use atomix_protocol::autopilot::{Disks, Message};
use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::client::{Attach, ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::comparison::{ChecksumReport, ChecksumRequest};
use atomix_protocol::introduction::{Introduction, QueryCount};
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::read_index::{ReadIndexReply, ReadIndexRequest};
use atomix_protocol::relay::RelayFrame;
use atomix_protocol::setup::Setup;
use atomix_protocol::upgrade::UpgradeAction;
use atomix_protocol::{LinkId, backup_report, skip};
use atomix_raft::Role;
use atomix_session::Action;
use bytes::Bytes;

use super::Engine;
use super::postponing::waits_for_state;
use super::runs::NO_SESSION;
use crate::admission::{access, doubters, sessions};
use crate::autopilot;
use crate::connections::{
    address_checks, former_address, handshake, identity, probing, relay, spares, survey,
};
use crate::copies::digests::DIGEST_INTERVAL;
use crate::forming::{bootstrap, joining};
use crate::input::Input;
use crate::leader::Leader;
use crate::members::fitness;
use crate::node::Node;
use crate::node::links::{LinkStage, PROBE_EVERY};
use crate::reads::readers;
use crate::reports::{overview, setup};
use crate::snapshots::last_backup;

impl Engine {
    /// Handles a frame according to the stage of its connection. A frame that isn't valid in that stage
    /// closes the connection, and has no other effect.
    pub(super) fn on_frame(&mut self, id: LinkId, bytes: &Bytes) {
        let node = &mut self.node;
        let Some(link) = node.links.link_mut(id) else { return };
        link.unanswered = 0;
        let (is_greeting, relay) = match link.stage {
            LinkStage::Surveying => return survey::on_answer(node, id, bytes),
            LinkStage::CheckingFormerAddress => {
                return former_address::on_answer(node, &mut self.forming, id, bytes);
            }
            LinkStage::CheckingAddress => return address_checks::on_answer(node, id, bytes),
            LinkStage::Greeting => (true, None),
            LinkStage::Relay(stage) => (false, Some(stage)),
            _ => (false, None),
        };
        if node.is_lent() && waits_for_state(node, id, bytes) {
            self.postpone_frame(id, bytes);
        } else if is_greeting {
            self.connections.on_first_frame(node, &mut self.forming, id, bytes);
        } else if let Some(stage) = relay {
            self.connections.relays.on_frame(node, id, stage, bytes);
        } else {
            match Frame::decode(bytes) {
                Ok(frame) => self.on_released_frame(id, frame, bytes),
                Err(_) if self.on_later_frame(id, bytes) => {}
                Err(error) => self.node.reject(id, format!("a frame that can't be read: {error}")),
            }
        }
    }

    fn on_released_frame(&mut self, id: LinkId, frame: Frame, bytes: &Bytes) {
        let node = &mut self.node;
        if node.links.peer(id).is_some() && identity::shows_anothers_id(node, id) {
            return identity::refuse_id(node, id);
        }
        let Some(link) = node.links.link(id) else { return };
        let accepted = link.dialed.is_none();
        match (&link.stage, frame) {
            (LinkStage::Client(_), Frame::Request(request)) => self.on_request(id, request),
            (&LinkStage::Peer(peer), Frame::Peer(message)) => {
                // A reserve member that is being sent a copy of the data doesn't learn of its new role until
                // the copy is complete. Until then, replication messages also show who the leader is.
                let is_copying = node.roster.arrival == autopilot::arrival::Arrival::WithoutCopy
                    && matches!(message, PeerMessage::AppendEntries(_) | PeerMessage::InstallSnapshot(_));
                if is_copying || matches!(message, PeerMessage::Configure(_)) {
                    node.roster.configured_by = Some((peer.server, node.now));
                }
                if let PeerMessage::AppendEntries(append) = &message {
                    crate::reports::interventions::note_late_entries(node, append);
                }
                node.consensus(atomix_raft::Input::Received { from: peer.server, message });
            }
            // While two processes claim the same server ID, ignore the newer one's frames until it is decided
            // which process keeps the ID.
            (LinkStage::Contested(_) | LinkStage::Dialing, _) => {}
            (_, Frame::Ping(token)) => node.send(id, &Frame::Pong(token)),
            // The client has read the results that were sent before the ping, so more can be sent.
            (LinkStage::Client(_), Frame::Pong(count)) => {
                node.confirm_results(id, count);
                self.reads.serve_link(id);
            }
            (_, Frame::Pong(token)) => self.connections.on_pong(node, id, token),
            (LinkStage::Peer(peer), Frame::Kinds(kinds)) if accepted => {
                handshake::on_kinds(node, id, peer.server, kinds)
            }
            (&LinkStage::Peer(peer), Frame::Kinds(kinds)) => doubters::hear(node, peer.server, &kinds),
            (LinkStage::Forming(_), Frame::Kinds(kinds)) if accepted => fitness::on_kinds(node, id, kinds),
            (LinkStage::Peer(peer), Frame::Digests(report)) if accepted => {
                if let Some(leader) = &mut self.leader {
                    leader.on_digest_report(id, peer.server, report);
                    self.digests.next.get_or_insert(node.now + DIGEST_INTERVAL);
                }
            }
            // Any process can open a connection, so act on a rejection only if this server dialed the sender
            // or has a member record for it.
            (LinkStage::Peer(peer), Frame::Refusal(refusal))
                if !accepted || node.record(peer.server).is_some() =>
            {
                handshake::on_refusal(node, &mut self.forming, id, &refusal);
            }
            (LinkStage::Forming(_), Frame::Refusal(refusal)) if !accepted => {
                handshake::on_refusal(node, &mut self.forming, id, &refusal)
            }
            (
                LinkStage::Forming(_) | LinkStage::Peer(_),
                Frame::Bootstrap(BootstrapMessage::Join(joining)),
            ) if accepted => {
                let Some(state) = node.has_state() else { return self.postpone_frame(id, bytes) };
                self.members.on_join(node, state, id, joining);
            }
            (LinkStage::Forming(_), Frame::Bootstrap(message)) => {
                self.forming.on_bootstrap(node, id, message)
            }
            _ => node.reject(id, "received a frame that is not allowed on this connection".into()),
        }
    }

    /// Handles a type of frame that was added after the [`Frame`] enum was released, and so has no variant in
    /// it. Returns `false` if the frame is unknown or isn't valid on this connection.
    fn on_later_frame(&mut self, id: LinkId, bytes: &Bytes) -> bool {
        let node = &mut self.node;
        let Some(link) = node.links.link(id) else { return false };
        let is_client = matches!(link.stage, LinkStage::Client(_));
        let peer = node.links.peer(id).map(|peer| peer.server);
        if peer.is_some()
            && let Some(request) = ReadIndexRequest::decode(bytes)
        {
            self.reads.on_index_request(id, request);
        } else if peer.is_some()
            && let Some(reply) = ReadIndexReply::decode(bytes)
        {
            self.reads.on_index_reply(node, id, reply);
        } else if is_client && Setup::is_request(bytes) {
            setup::on_request(node, &self.members.presences, id);
        } else if is_client && let Some(action) = UpgradeAction::decode(bytes) {
            self.as_administrator(id, |leader, node| leader.on_upgrade_request(node, id, action));
        } else if is_client && let Some(past) = skip::decode(bytes) {
            match node.has_state() {
                Some(state) => {
                    self.as_administrator(id, |leader, node| leader.on_skip_request(node, state, id, past))
                }
                None => self.postpone_frame(id, bytes),
            }
        } else if is_client && atomix_protocol::spares::is_mark(bytes) {
            spares::on_mark(node, self.leader.as_mut(), id);
        } else if is_client && backup_report::is_frame(bytes) {
            last_backup::on_report(node, id);
        } else if is_client && let Some(introduction) = Introduction::decode(bytes) {
            overview::on_introduction(node, id, introduction);
        } else if is_client && let Some(RelayFrame::Request(to)) = RelayFrame::decode(bytes) {
            self.connections.relays.on_request(node, id, &to, self.members.waiting_on(id) > 0);
        } else if peer.is_some()
            && let Some(count) = QueryCount::decode(bytes)
        {
            overview::on_query_count(node, self.leader.as_mut(), count);
        } else if let Some(from) = peer
            && let Some(request) = ChecksumRequest::decode(bytes)
        {
            match node.has_state() {
                Some(state) => self.checksums.on_request(node, state, from, request, self.digests.since),
                None => self.postpone_frame(id, bytes),
            }
        } else if let Some(from) = peer
            && let Some(report) = ChecksumReport::decode(bytes)
        {
            if let Some(leader) = &mut self.leader {
                leader.on_checksums(from, report);
            }
        } else if let Some(from) = peer
            && let Some(report) = AddressReport::decode(bytes)
        {
            address_checks::on_report(node, from, report);
        } else if let Some(message) = Message::decode(bytes) {
            return self.on_autopilot(id, message, bytes);
        } else {
            return crate::reports::elections::on_frame(node, id, bytes);
        }
        true
    }

    /// Passes a request that needs the `manage` permission at `/` to the leader, or redirects its client.
    fn as_administrator(&mut self, id: LinkId, request: impl FnOnce(&mut Leader, &mut Node)) {
        let node = &mut self.node;
        match (access::authorize(node, id, Action::Manage), &mut self.leader) {
            (Err(denial), _) => access::deny(node, id, denial),
            (Ok(()), Some(leader)) if node.is_established() => request(leader, node),
            (Ok(()), _) => node.respond(id, node.not_leader()),
        }
    }

    /// Handles a message from a server that was started from seeds. Returns `false` if the message isn't
    /// valid on this connection.
    fn on_autopilot(&mut self, id: LinkId, message: Message, frame: &Bytes) -> bool {
        let node = &mut self.node;
        let Some(link) = node.links.link_mut(id) else { return false };
        match (&link.stage, link.dialed.is_some(), message) {
            (&LinkStage::Peer(peer), false, Message::Profile(profile)) => {
                link.has_profile = true;
                node.note_disks(peer.server, Disks::decode(frame));
                autopilot::on_profile(node, &mut self.members, id, peer.server, profile)
            }
            (LinkStage::Peer(_), true, Message::Release) => self.autopilot.on_release(),
            (LinkStage::Forming(_), false, Message::Profile(_)) => {
                link.has_profile = true;
                let disks = Disks::decode(frame);
                link.avoids_persistent =
                    disks.is_some_and(|it| it.is_ephemeral && it.allows_mixed == Some(false));
            }
            (LinkStage::Forming(_), true, Message::AllPersistent) => self.forming.on_all_persistent(node),
            (LinkStage::Forming(_), false, Message::Discover(requester)) => {
                self.forming.on_discover(node, id, requester)
            }
            (LinkStage::Forming(_), true, Message::Discovered(answer)) => {
                self.forming.on_discovered(node, id, answer)
            }
            (LinkStage::Forming(_), true, Message::ListIsFull(leader)) => {
                self.forming.on_full_list(node, leader)
            }
            (LinkStage::Contested(_), ..) => {}
            _ => return false,
        }
        true
    }

    /// Handles any request other than a command or a query, which `on_run` handles instead.
    fn on_request(&mut self, id: LinkId, request: ClientRequest) {
        if !self.admit(id, 0, access::action_of(&request)) {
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
            (ClientRequest::Open(open), _) => match &mut self.leader {
                Some(leader)
                    if node.is_established()
                        && let Some(state) = node.has_state() =>
                {
                    leader.open(node, state, id, open)
                }
                _ => park_or_redirect(node, id, ClientRequest::Open(open)),
            },
            (ClientRequest::Attach(attach), _) if attach.read_only => {
                readers::attach_to_read(node, id, attach)
            }
            (ClientRequest::Attach(attach), _) => self.attach(id, attach),
            (ClientRequest::Seen(seen), _) => {
                if let Some(client) = node.links.client_mut(id) {
                    client.seen = Some(seen);
                }
            }
            (ClientRequest::Manage(manage), _) => self.members.on_manage(node, id, manage),
            (ClientRequest::Backup(request), _) => match node.has_state() {
                Some(state) => self.snapshots.on_backup(node, state, self.leader.as_mut(), id, request),
                None => {
                    let frame = node.encode(id, &Frame::Request(ClientRequest::Backup(request)));
                    self.postpone_frame(id, &frame)
                }
            },
            (ClientRequest::Status, _) => {
                let mut status = Box::new(self.status(self.node.now));
                self.node.omit_foreign_addresses(id, &mut status);
                self.node.respond(id, ClientResponse::Status(status));
            }
            (ClientRequest::Counters, _) => {
                self.node.respond(id, ClientResponse::Counters(self.named_counters()))
            }
        }
    }

    /// Handles a closed connection, and closes its session if a `Close` request was still waiting.
    ///
    /// An exiting application sends its last commands and `Close` without waiting for them to be logged.
    pub(super) fn on_closed(&mut self, id: LinkId) {
        let node = &mut self.node;
        let closing =
            node.links.client(id).filter(|client| matches!(client.parked, Some(ClientRequest::Close)));
        if let Some((leader, session)) = self.leader.as_mut().zip(closing.and_then(|client| client.session)) {
            let Some(state) = node.has_state() else { return self.postponed.push(Input::Closed(id)) };
            leader.close_session(node, state, id, session);
        }
        node.on_closed(id);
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

    pub(super) fn on_link_deadline(&mut self, id: LinkId) {
        let node = &mut self.node;
        let Some(link) = node.links.link(id) else { return };
        let accepted = link.dialed.is_none();
        match &link.stage {
            LinkStage::Peer(_) | LinkStage::Forming(_) if accepted => probing::watch(node, id),
            LinkStage::Greeting => node.reject(id, "no handshake in time".into()),
            LinkStage::Contested(_) => self.connections.end_contest(node, id),
            LinkStage::Forming(_) if joining::has_join_stalled(node, id) => node.close(id),
            LinkStage::Forming(_) => {
                if probing::probe(node, id) {
                    bootstrap::send_messages(node, id);
                }
            }
            LinkStage::Peer(_) => {
                if probing::probe(node, id) {
                    node.links.set_deadline(id, Some(node.now + PROBE_EVERY));
                }
            }
            LinkStage::Client(_) => readers::on_attach_deadline(node, id),
            LinkStage::Relay(stage) => relay::on_deadline(node, id, *stage),
            LinkStage::Surveying | LinkStage::CheckingAddress => node.close(id),
            LinkStage::CheckingFormerAddress => former_address::on_deadline(node, id),
            LinkStage::Dialing => {}
        }
    }

    /// Completes the work that one part of the engine left for the others. This cleans up after closed
    /// connections, and resumes the queries that were waiting for event acknowledgments.
    pub(super) fn follow_up(&mut self) {
        while let Some((id, stage)) = self.node.links.closed.pop_front() {
            self.connections.forget(&mut self.node, id, &stage);
            former_address::on_closed(&mut self.node, &mut self.forming, id);
            if matches!(stage, LinkStage::CheckingAddress) {
                address_checks::on_closed(&mut self.node, id);
            }
            if matches!(stage, LinkStage::Peer(_)) {
                self.reads.abandon_index_requests(&mut self.node, Some(id));
            }
            let LinkStage::Client(client) = stage else { continue };
            self.members.forget(id);
            if let Some(leader) = &mut self.leader
                && let Some(session) = client.session
            {
                leader.detach(id, session);
            }
            if client.reads > 0 {
                self.reads.forget(&mut self.node, id);
            }
        }
        while let Some(read) = self.leader.as_mut().and_then(|leader| leader.take_released_read()) {
            self.reads.release(read);
        }
    }

    /// Closes all connections to servers, and all client connections that a session depends on. Those clients
    /// are redirected to the leader first.
    pub(super) fn disconnect_all(&mut self) {
        let node = &mut self.node;
        let response = node.not_leader();
        for id in node.links.ids() {
            if let Some(client) = node.links.client(id) {
                if !client.is_served() {
                    continue;
                }
                self.reads.redirect_link(node, id);
                node.respond(id, response.clone());
            } else if relay::close_soon(node, id) {
                continue;
            }
            node.close(id);
        }
        self.follow_up();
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
