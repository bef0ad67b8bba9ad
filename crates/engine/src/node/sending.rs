//! Sends frames and closes connections.

use std::sync::Arc;

use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::{Frame, FrameBuffer};
use atomix_protocol::handshake::{Refusal, RefusalReason};
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{LinkId, ServerId, SessionId};
use bytes::Bytes;

use super::Node;
use super::accounts::Amounts;
use super::links::{CONTEST, LinkStage};
use crate::output::{Notice, Output};

/// The encoding state that is shared by all frames of one event loop iteration.
#[derive(Default)]
pub(super) struct Outgoing {
    buffer: FrameBuffer,
    /// The last Raft message and its encoding. The next follower usually gets the same message, so the
    /// encoding can be reused.
    last_message: Option<(Frame, Bytes)>,
}

impl Node {
    /// Returns the queued outputs at the end of an event loop iteration.
    pub(crate) fn take_outputs(&mut self) -> Vec<Output> {
        self.outgoing = Outgoing::default();
        // Outputs are large, so allocate enough that the next iteration rarely has to grow the vector.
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

    /// Sends a Raft message, or drops it if the server isn't connected. Raft resends anything important.
    ///
    /// If there is no outgoing connection, the message is sent on the incoming one. This server's
    /// configuration may be too old to contain the other server's address, and without a response, that
    /// server might never be elected.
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

    /// Sends a message that isn't part of Raft to the server on a connection.
    pub(crate) fn send_message(&mut self, id: LinkId, message: ServerMessage) {
        self.send(id, &Frame::Server(message));
    }

    pub(crate) fn respond(&mut self, id: LinkId, response: ClientResponse) {
        let bytes = self.outgoing.buffer.response(id, &response);
        self.push(Output::Send(id, bytes));
    }

    /// Sets aside, or *parks*, a request that can't be decided yet. The engine retries it after each batch of
    /// inputs.
    pub(crate) fn park(&mut self, id: LinkId, request: ClientRequest) {
        if let Some(client) = self.links.client_mut(id) {
            client.parked = Some(request);
            self.links.parked.insert(id);
        }
    }

    /// Pings the other end of an accepted connection, and closes the connection if nothing arrives within
    /// `CONTEST`.
    pub(crate) fn challenge(&mut self, id: LinkId) {
        let Some(link) = self.links.link_mut(id) else { return };
        // Make the count nonzero, so that the next liveness check closes the connection unless a frame
        // arrives first and resets the count.
        link.unanswered = link.unanswered.max(1);
        let probe = self.peers.next_probe();
        self.send(id, &Frame::Ping(probe));
        self.links.set_deadline(id, Some(self.now + CONTEST));
    }

    /// Rejects a request that a well-behaved client would never send, and closes the connection.
    pub(crate) fn refuse_and_close(&mut self, id: LinkId, detail: &str) {
        self.respond(id, ClientResponse::Refused { detail: detail.into() });
        self.reject(id, detail.into());
    }

    /// Rejects the other end's handshake, tells it why, and closes the connection.
    pub(crate) fn refuse(&mut self, id: LinkId, reason: RefusalReason, detail: &str) {
        self.send(id, &Frame::Refusal(Refusal { reason, detail: detail.into() }));
        if let Some(address) = self.links.link(id).and_then(|link| link.dialed.clone()) {
            self.peers.slow_down(&address);
        }
        self.reject(id, detail.into());
    }

    /// Closes a connection whose other end was rejected or violated the protocol, and reports the reason.
    pub(crate) fn reject(&mut self, id: LinkId, mut detail: String) {
        let session = self.links.client(id).and_then(|client| client.session.or(client.reads_as));
        if let Some(client) = session.and_then(|session| self.client_of(session, Some(id))) {
            detail = format!("{detail}; the link has session {} of {client}", client.session);
        }
        self.stats.frames_refused += 1;
        self.notice(Notice::Refused { link: id, detail });
        self.close(id);
    }

    /// Describes the client of a session. While the state is lent, the description can only come from the
    /// session's connection.
    pub(crate) fn client_of(&self, session: SessionId, link: Option<LinkId>) -> Option<ClientInfo> {
        if let Some(state) = self.has_state() {
            return self.table.get(state).client(session);
        }
        let mut client = self.client_at(link?)?;
        client.session = session;
        Some(client)
    }

    /// Describes the client on a connection, without any information about its session.
    pub(crate) fn client_at(&self, link: LinkId) -> Option<ClientInfo> {
        let origin = &self.links.link(link)?.origin;
        let mut client = ClientInfo::default();
        client.name = origin.name().map(Into::into);
        client.address = Some(origin.host.trim_start_matches('@').into());
        client.reported = self.links.client(link).and_then(|client| client.introduction.as_deref().cloned());
        Some(client)
    }

    /// Closes a connection from this end.
    pub(crate) fn close(&mut self, id: LinkId) {
        self.push(Output::Close(id));
        self.on_closed(id);
    }

    /// Removes a connection that closed or couldn't be established.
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

    /// Stops charging a connection and its waiting queries to the client's account.
    pub(crate) fn release_connection(&mut self, id: LinkId) {
        let bytes = self.links.client(id).map_or(0, |client| client.charged_bytes as u64);
        if let Some(account) = self.links.link_mut(id).and_then(|link| link.account.take()) {
            self.accounts.release(&account, Amounts { bytes, ..Amounts::connection() });
            self.links.spares.forget(account, id);
        }
    }
}
