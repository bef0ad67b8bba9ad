//! Sending frames, and closing links.

use std::sync::Arc;

use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::{Frame, FrameBuffer};
use atomix_protocol::handshake::{Refusal, RefusalReason};
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{LinkId, ServerId, SessionId};
use bytes::Bytes;

use super::Node;
use super::accounts::Amounts;
use super::links::{CONTEST, LinkStage};
use crate::output::{Notice, Output};

/// What the frames of one turn share.
#[derive(Default)]
pub(super) struct Outgoing {
    buffer: FrameBuffer,
    /// The last message of consensus with its bytes. The next follower usually gets the same.
    last_message: Option<(Frame, Bytes)>,
}

impl Node {
    /// Ends a turn.
    pub(crate) fn take_outputs(&mut self) -> Vec<Output> {
        self.outgoing = Outgoing::default();
        // The next turn seldom has to grow its list, whose items are large.
        let next = Vec::with_capacity(self.outputs.capacity().min(2 * self.outputs.len()));
        core::mem::replace(&mut self.outputs, next)
    }

    pub(crate) fn encode(&mut self, id: LinkId, frame: &Frame) -> Bytes {
        self.outgoing.buffer.encode(id, frame)
    }

    pub(crate) fn send(&mut self, id: LinkId, frame: &Frame) {
        let bytes = self.encode(id, frame);
        self.push(Output::Send(id, bytes));
    }

    /// Sends a message of consensus, or drops it if the server is not connected: consensus repeats what
    /// matters. If this server's configuration is too old to name the other one's address, the answer goes
    /// back on the other one's link. Otherwise that one might never be elected.
    pub(crate) fn send_to(&mut self, to: ServerId, message: PeerMessage) {
        let links = [&self.peers.outgoing, &self.peers.incoming];
        let Some(link) = links.iter().find_map(|links| links.get(&to)).copied() else { return };
        let frame = Frame::Peer(message);
        let bytes = match self.outgoing.last_message.take() {
            Some((last, bytes)) if last == frame => bytes,
            _ => self.encode(link, &frame),
        };
        self.push(Output::Send(link, bytes.clone()));
        self.outgoing.last_message = Some((frame, bytes));
    }

    pub(crate) fn respond(&mut self, id: LinkId, response: ClientResponse) {
        let bytes = self.outgoing.buffer.response(id, &response);
        self.push(Output::Send(id, bytes));
    }

    /// Keeps a request that can't be decided yet. The engine handles it again after each batch of inputs.
    pub(crate) fn park(&mut self, id: LinkId, request: ClientRequest) {
        if let Some(client) = self.links.client_mut(id) {
            client.parked = Some(request);
            self.links.parked.insert(id);
        }
    }

    /// Closes an accepted link soon, unless the other end answers a probe.
    pub(crate) fn challenge(&mut self, id: LinkId) {
        let Some(link) = self.links.link_mut(id) else { return };
        // With this count, the next look closes the link. Any frame resets it.
        link.unanswered = link.unanswered.max(1);
        let probe = self.peers.next_probe();
        self.send(id, &Frame::Ping(probe));
        self.links.set_deadline(id, Some(self.now + CONTEST));
    }

    /// Refuses a request that no correct client sends, and closes the link.
    pub(crate) fn refuse_and_close(&mut self, id: LinkId, detail: &str) {
        self.respond(id, ClientResponse::Refused { detail: detail.into() });
        self.reject(id, detail.into());
    }

    /// Ends a handshake from this end.
    pub(crate) fn refuse(&mut self, id: LinkId, reason: RefusalReason, detail: &str) {
        self.send(id, &Frame::Refusal(Refusal { reason, detail: detail.into() }));
        if let Some(address) = self.links.link(id).and_then(|link| link.dialed.clone()) {
            self.peers.slow_down(&address);
        }
        self.reject(id, detail.into());
    }

    /// Closes a link whose other end violated the protocol.
    pub(crate) fn reject(&mut self, id: LinkId, mut detail: String) {
        let session = self.links.client(id).and_then(|client| client.session.or(client.reads_as));
        if let Some(client) = session.and_then(|session| self.client_of(session, Some(id))) {
            detail = format!("{detail}; the link has session {} of {client}", client.session);
        }
        self.stats.frames_refused += 1;
        self.notice(Notice::Refused { link: id, detail });
        self.close(id);
    }

    /// Returns the client of a session. While the state is lent, only the session's link tells.
    pub(crate) fn client_of(&self, session: SessionId, link: Option<LinkId>) -> Option<ClientInfo> {
        if !self.is_lent() {
            return self.table.client(session);
        }
        let mut client = self.client_at(link?)?;
        client.session = session;
        Some(client)
    }

    /// Returns what a link shows of its other end, without a session.
    pub(crate) fn client_at(&self, link: LinkId) -> Option<ClientInfo> {
        let origin = &self.links.link(link)?.origin;
        let mut client = ClientInfo::default();
        client.name = origin.name().map(Into::into);
        client.address = Some(origin.host.trim_start_matches('@').into());
        client.reported = self.links.client(link).and_then(|client| client.introduction.as_deref().cloned());
        Some(client)
    }

    /// Closes a link from this end.
    pub(crate) fn close(&mut self, id: LinkId) {
        self.push(Output::Close(id));
        self.on_closed(id);
    }

    /// Removes a link that has closed, or could not be dialled.
    pub(crate) fn on_closed(&mut self, id: LinkId) {
        self.release_connection(id);
        let Some(link) = self.links.remove(id) else { return };
        if let Some(address) = &link.dialed {
            self.peers.lost(self.now, address, id);
        }
        if let LinkStage::Peer(peer) = link.stage {
            self.levels.forget(peer.server, id);
            self.levels.changed();
            if self.peers.forget(peer.server, id) {
                self.consensus(atomix_raft::Input::LinkClosed { from: peer.server });
            }
        }
        self.links.closed.push_back((id, link.stage));
    }

    pub(crate) fn account_of(&self, id: LinkId) -> Arc<str> {
        self.links.link(id).and_then(|link| link.account.clone()).unwrap_or_default()
    }

    /// Counts a link and its waiting queries no more.
    pub(crate) fn release_connection(&mut self, id: LinkId) {
        let bytes = self.links.client(id).map_or(0, |client| client.charged_bytes as u64);
        if let Some(account) = self.links.link_mut(id).and_then(|link| link.account.take()) {
            self.accounts.release(&account, Amounts { bytes, ..Amounts::connection() });
            self.links.spares.forget(account, id);
        }
    }
}
