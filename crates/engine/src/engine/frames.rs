//! Routes incoming frames, connection deadlines and closed connections to the engine's parts.
//!
//! The matches in this file name every type of frame, so the compiler asks for an arm when you add one. An arm
//! that needs the replicated state must postpone its frame while a call has that state.

use atomix_protocol::autopilot::Message;
use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::client::ClientRequest;
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{LinkId, ServerId};
use bytes::Bytes;

use super::Engine;
use crate::admission::doubters;
use crate::autopilot;
use crate::connections::{address_checks, former_address, handshake, identity, probing, relay, survey};
use crate::copies::digests::DIGEST_INTERVAL;
use crate::forming::{bootstrap, joining};
use crate::input::Input;
use crate::members::fitness;
use crate::node::Node;
use crate::node::links::{LinkStage, PROBE_EVERY};
use crate::reads::readers;
use crate::reports::overview;

const NOT_ALLOWED: &str = "received a frame that is not allowed on this connection";

impl Engine {
    /// Handles a frame according to the stage of its connection. A frame that isn't valid in that stage
    /// closes the connection, and has no other effect.
    pub(super) fn on_frame(&mut self, id: LinkId, bytes: &Bytes) {
        let node = &mut self.node;
        let lacks_rules = node.lacks_rules();
        let Some(link) = node.links.link_mut(id) else { return };
        link.unanswered = 0;
        if !matches!(link.stage, LinkStage::Peer(_)) {
            node.quiet_until = None;
        }
        match link.stage {
            LinkStage::Surveying => survey::on_answer(node, id, bytes),
            LinkStage::CheckingFormerAddress => former_address::on_answer(node, &mut self.forming, id, bytes),
            LinkStage::CheckingAddress => address_checks::on_answer(node, id, bytes),
            LinkStage::Greeting | LinkStage::Relay(_) if lacks_rules => self.postpone_frame(id, bytes),
            LinkStage::Greeting => self.connections.on_first_frame(node, &mut self.forming, id, bytes),
            LinkStage::Relay(stage) => self.connections.relays.on_frame(node, id, stage, bytes),
            _ => match Frame::decode(bytes) {
                Ok(frame) => self.on_decoded_frame(id, frame, bytes),
                Err(error) => node.reject(id, format!("a frame that can't be read: {error}")),
            },
        }
    }

    fn on_decoded_frame(&mut self, id: LinkId, frame: Frame, bytes: &Bytes) {
        let node = &mut self.node;
        match &frame {
            Frame::Peer(PeerMessage::AppendEntries(append)) if !append.entries.is_empty() => {}
            Frame::Peer(PeerMessage::AppendEntriesReply(_)) => {}
            _ => node.end_quiet(),
        }
        if node.links.peer(id).is_some() && identity::shows_anothers_id(node, id) {
            return identity::refuse_id(node, id);
        }
        let Some(link) = node.links.link(id) else { return };
        let accepted = link.dialed.is_none();
        match (&link.stage, frame) {
            (LinkStage::Client(_), Frame::Request(request)) => self.on_request(id, request),
            (&LinkStage::Peer(peer), Frame::Peer(message)) => on_raft_message(node, peer.server, message),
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
            (LinkStage::Peer(_), Frame::Digests(_)) if node.is_lent() => self.postpone_frame(id, bytes),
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
                // The `Kinds` frame that a joining server sends first is never postponed, so the two stay in
                // order.
                let Some(state) = node.has_state() else { return self.postpone_frame(id, bytes) };
                self.members.on_join(node, state, id, joining);
            }
            (LinkStage::Forming(_), Frame::Bootstrap(message)) => {
                self.forming.on_bootstrap(node, id, message)
            }
            (_, Frame::Server(message)) => self.on_server_message(id, message, bytes),
            (
                _,
                Frame::Hello(_)
                | Frame::Refusal(_)
                | Frame::Token(_)
                | Frame::Nameplate(_)
                | Frame::RelayHello(_)
                | Frame::RelayedClient(_)
                | Frame::Bootstrap(_)
                | Frame::Kinds(_)
                | Frame::Digests(_)
                | Frame::Replace
                | Frame::Peer(_)
                | Frame::Request(_)
                | Frame::Response(_),
            ) => node.reject(id, NOT_ALLOWED.into()),
        }
    }

    fn on_server_message(&mut self, id: LinkId, message: ServerMessage, bytes: &Bytes) {
        let node = &mut self.node;
        match (message, node.links.peer(id).map(|peer| peer.server)) {
            (ServerMessage::Autopilot(message), _) => self.on_autopilot(id, message),
            (_, None) => node.reject(id, NOT_ALLOWED.into()),
            (ServerMessage::Resignation(resignation), _) => {
                node.elections.on_resignation(node.now, resignation)
            }
            (ServerMessage::ReadIndexRequest(request), _) => self.reads.on_index_request(id, request),
            (ServerMessage::ReadIndexReply(reply), _) => self.reads.on_index_reply(node, id, reply),
            (ServerMessage::QueryCount(count), _) => {
                overview::on_query_count(node, self.leader.as_mut(), count)
            }
            (ServerMessage::AddressReport(report), Some(from)) => {
                address_checks::on_report(node, from, report)
            }
            (ServerMessage::ChecksumRequest(request), Some(from)) if let Some(state) = node.has_state() => {
                self.checksums.on_request(node, state, from, request, self.digests.since)
            }
            (ServerMessage::ChecksumReport(report), Some(from)) if !node.is_lent() => {
                if let Some(leader) = &mut self.leader {
                    leader.on_checksums(from, report);
                }
            }
            (ServerMessage::ChecksumRequest(_) | ServerMessage::ChecksumReport(_), _) => {
                self.postpone_frame(id, bytes)
            }
        }
    }

    /// Handles a message from a server that was started from seeds.
    fn on_autopilot(&mut self, id: LinkId, message: Message) {
        let node = &mut self.node;
        let Some(link) = node.links.link_mut(id) else { return };
        match (&link.stage, link.dialed.is_some(), message) {
            (&LinkStage::Peer(peer), false, Message::Profile(profile, disks)) => {
                link.has_profile = true;
                node.note_disks(peer.server, disks);
                autopilot::on_profile(node, &mut self.members, id, peer.server, profile)
            }
            (LinkStage::Peer(_), true, Message::Release) => self.autopilot.on_release(),
            (LinkStage::Forming(_), false, Message::Profile(_, disks)) => {
                link.has_profile = true;
                link.avoids_persistent = disks.is_some_and(|it| it.is_ephemeral && !it.allows_mixed);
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
            _ => node.reject(id, NOT_ALLOWED.into()),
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
            LinkStage::Client(_) if node.links.is_unconfirmed(id) => node.close(id),
            LinkStage::Client(_) => readers::on_attach_deadline(node, id),
            &LinkStage::Relay(stage) => self.connections.relays.on_deadline(node, id, stage),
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

fn on_raft_message(node: &mut Node, from: ServerId, message: PeerMessage) {
    // A reserve member that is being sent a copy of the data doesn't learn of its new role until the copy is
    // complete. Until then, replication messages also show who the leader is.
    let is_copying = node.roster.arrival == autopilot::arrival::Arrival::WithoutCopy
        && matches!(message, PeerMessage::AppendEntries(_) | PeerMessage::InstallSnapshot(_));
    if is_copying || matches!(message, PeerMessage::Configure(_)) {
        node.roster.configured_by = Some((from, node.now));
    }
    if let PeerMessage::AppendEntries(append) = &message {
        crate::reports::interventions::note_late_entries(node, append);
    }
    node.consensus(atomix_raft::Input::Received { from, message });
}
