//! Connecting to the other servers, and handing each received frame to the part that handles it.

use core::time::Duration;

use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::RefusalReason;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{GroupId, LinkId, LocalTime, ServerId};
use bytes::Bytes;

use crate::engine::Engine;
use crate::handshake::{CONTEST, refusal_frame};
use crate::links::{PROBE_EVERY, Stage};
use crate::membership::Membership;
use crate::output::{Notice, Output};

/// Number of unanswered probes after which a link counts as dead.
const PROBES_UNANSWERED: u32 = 3;

/// Time of silence after which an accepted link counts as dead. The server that dialled it sends probes more often.
const SILENCE: Duration = Duration::from_secs(10);

impl Engine {
    pub(crate) fn dial_due(&mut self, now: LocalTime) {
        while let Some((address, target)) = self.peers.take_due(now) {
            let link = self.links.next_id();
            target.link = Some(link);
            self.links.insert(link, Some(address.clone()), Stage::Dialing);
            self.push(Output::Dial(link, address));
        }
    }

    /// A dialled link is open. This end sends its handshake first.
    pub(crate) fn on_dialed(&mut self, now: LocalTime, id: LinkId) {
        let Some(link) = self.links.link_mut(id) else { return };
        if !matches!(link.stage, Stage::Dialing) {
            return;
        }
        link.stage = Stage::Greeting;
        self.links.set_deadline(id, Some(now + self.options.handshake_timeout));
        let hello = self.hello(atomix_protocol::handshake::Role::Peer);
        self.send(id, &Frame::Hello(hello));
    }

    /// A client or another server has connected. The other end sends its handshake first.
    pub(crate) fn on_accepted(&mut self, now: LocalTime, id: LinkId) {
        if self.is_full() {
            self.push(Output::Send(id, refusal_frame(RefusalReason::Busy, "too many connections")));
            self.push(Output::Close(id));
            return;
        }
        // Before its incarnation is durable, this server talks to no other one. The other end dials again.
        if matches!(self.membership, Membership::Fresh) {
            self.push(Output::Close(id));
            return;
        }
        self.links.insert(id, None, Stage::Greeting);
        self.links.set_deadline(id, Some(now + self.options.handshake_timeout));
    }

    /// Handles a frame according to the stage of its link. A frame that does not belong there ends the link, and has no other effect.
    pub(crate) fn on_frame(&mut self, now: LocalTime, id: LinkId, bytes: &Bytes) {
        let Some(link) = self.links.link_mut(id) else { return };
        link.unanswered = 0;
        if matches!(link.stage, Stage::Greeting) {
            self.on_first_frame(now, id, bytes);
            return;
        }
        let frame = match Frame::decode(bytes) {
            Ok(frame) => frame,
            Err(error) => {
                self.reject(now, id, format!("a frame that can't be read: {error}"));
                return;
            }
        };
        if matches!(link.stage, Stage::Peer(_)) && self.shows_anothers_id(id) {
            self.refuse_id(now, id);
            return;
        }
        let Some(link) = self.links.link(id) else { return };
        let accepted = link.dialed.is_none();
        match (&link.stage, frame) {
            // Until it is decided which process stays, no frame of this one counts.
            (Stage::Contested(_) | Stage::Dialing, _) => {}
            (_, Frame::Ping(token)) => self.send(id, &Frame::Pong(token)),
            (_, Frame::Pong(token)) => self.on_pong(now, id, token),
            (Stage::Peer(peer), Frame::Peer(message)) => {
                let from = peer.server;
                self.consensus(now, atomix_raft::Input::Received { from, message });
            }
            (Stage::Peer(peer), Frame::Kinds(kinds)) if accepted => {
                self.on_kinds(now, id, peer.server, kinds)
            }
            (Stage::Peer(peer), Frame::Traces(report)) if accepted => {
                self.on_traces(now, id, peer.server, report)
            }
            (Stage::Peer(peer), Frame::Replace) if accepted => self.on_replace(now, peer.server),
            // Any process can open a link. Only a server that this one dialled, or that has a record, may end the link by a refusal.
            (Stage::Peer(peer), Frame::Refusal(refusal))
                if !accepted || self.record(peer.server).is_some() =>
            {
                self.on_refusal(now, id, &refusal);
            }
            (Stage::Forming(_), Frame::Refusal(refusal)) if !accepted => self.on_refusal(now, id, &refusal),
            (Stage::Forming(_), Frame::Bootstrap(message)) => self.on_bootstrap(now, id, message),
            (Stage::Peer(_), Frame::Bootstrap(BootstrapMessage::Join(joining))) if accepted => {
                self.on_join(now, id, &joining);
            }
            (Stage::Client(_), Frame::Request(request)) => self.on_request(now, id, request),
            _ => self.reject(now, id, "a frame that does not belong on this link".into()),
        }
    }

    /// A link has closed, or could not be dialled.
    pub(crate) fn on_closed(&mut self, now: LocalTime, id: LinkId) {
        self.release_connection(id);
        let Some(link) = self.links.remove(id) else { return };
        if let Some(address) = &link.dialed {
            self.peers.lost(now, address, id, &mut self.random);
        }
        match link.stage {
            Stage::Peer(peer) => {
                self.levels.forget(peer.server, id);
                self.compare_levels_again();
                if self.peers.forget(peer.server, id) {
                    self.consensus(now, atomix_raft::Input::LinkClosed { from: peer.server });
                }
                self.settle_contests(now, peer.server);
            }
            Stage::Client(client) => {
                self.members.forget(id);
                self.on_client_gone(id, &client);
            }
            Stage::Contested(_) => self.peers.contests.retain(|_, contested| *contested != id),
            Stage::Dialing | Stage::Greeting | Stage::Forming(_) => {}
        }
    }

    pub(crate) fn on_link_deadline(&mut self, now: LocalTime, id: LinkId) {
        let Some(link) = self.links.link(id) else { return };
        let accepted = link.dialed.is_none();
        match &link.stage {
            Stage::Peer(_) | Stage::Forming(_) if accepted => self.watch(now, id),
            Stage::Greeting => self.reject(now, id, "no handshake in time".into()),
            Stage::Contested(_) => self.end_contest(now, id),
            Stage::Forming(_) => {
                if self.probe(now, id) {
                    self.send_bootstrap(now, id);
                }
            }
            Stage::Peer(_) => {
                if self.probe(now, id) {
                    self.links.set_deadline(id, Some(now + PROBE_EVERY));
                }
            }
            Stage::Client(_) => self.on_attach_deadline(id),
            Stage::Dialing => {}
        }
    }

    /// Probes a dialled link, or closes it after too many unanswered probes. Hardly anything else comes back on such a link, so
    /// only a probe shows that it is dead. Returns whether the link stays.
    fn probe(&mut self, now: LocalTime, id: LinkId) -> bool {
        let Some(link) = self.links.link_mut(id) else { return false };
        link.unanswered += 1;
        if link.unanswered > PROBES_UNANSWERED {
            self.give_up(now, id);
            return false;
        }
        let probe = self.peers.next_probe();
        self.send(id, &Frame::Ping(probe));
        true
    }

    /// Closes an accepted link if no frame has come since the last look. The other end sends probes. The look has a fixed
    /// interval, so that a frame does not have to move a deadline.
    pub(crate) fn watch(&mut self, now: LocalTime, id: LinkId) {
        let Some(link) = self.links.link_mut(id) else { return };
        link.unanswered += 1;
        if link.unanswered > 1 {
            self.give_up(now, id);
        } else {
            self.links.set_deadline(id, Some(now + SILENCE));
        }
    }

    /// Closes an accepted link soon, unless the other end answers a probe.
    pub(crate) fn challenge(&mut self, now: LocalTime, id: LinkId) {
        let Some(link) = self.links.link_mut(id) else { return };
        link.unanswered = link.unanswered.max(1);
        let probe = self.peers.next_probe();
        self.send(id, &Frame::Ping(probe));
        self.links.set_deadline(id, Some(now + CONTEST));
    }

    fn give_up(&mut self, now: LocalTime, id: LinkId) {
        self.notice(Notice::Refused { link: id, detail: "the other end is silent".into() });
        self.close(now, id);
    }

    pub(crate) fn send(&mut self, id: LinkId, frame: &Frame) {
        self.push(Output::Send(id, frame.encode(GroupId::DEFAULT)));
    }

    /// Sends a message of consensus, or drops it if the server is not connected: consensus repeats what matters. If this server's
    /// configuration is too old to name the other one's address, the answer goes back on the other one's link. Otherwise that one
    /// might never be elected.
    pub(crate) fn send_to(&mut self, to: ServerId, message: PeerMessage) {
        let links = [&self.peers.outgoing, &self.peers.incoming];
        if let Some(link) = links.iter().find_map(|links| links.get(&to)).copied() {
            self.send(link, &Frame::Peer(message));
        }
    }

    /// Closes a link from this end.
    pub(crate) fn close(&mut self, now: LocalTime, id: LinkId) {
        self.push(Output::Close(id));
        self.on_closed(now, id);
    }

    /// Closes a link whose other end violated the protocol.
    pub(crate) fn reject(&mut self, now: LocalTime, id: LinkId, detail: String) {
        self.counters.frames_refused += 1;
        self.notice(Notice::Refused { link: id, detail });
        self.close(now, id);
    }
}
