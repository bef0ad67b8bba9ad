//! Followers answer queries only if their state is fresh.

use std::collections::BTreeSet;

use atomix_engine::Input as EngineInput;
use atomix_protocol::LinkId;
use atomix_protocol::client::Consistency::Linearizable;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::PeerMessage;
use atomix_raft::Role;

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::nodes::server::{Heard, Hearing, Input};
use crate::sim::run::world::World;

/// Number of heartbeat intervals for which a state is fresh.
const HEARTBEATS: u32 = 2;
/// Longer messages contain entries. They are ignored, because a heartbeat follows soon.
const HEARTBEAT_BYTES: usize = 128;

/// A query for a follower, by connection and ticket, with the follower's last contact at that time.
type Asked = ((LinkId, u64), Heard);

impl World {
    /// Reads the next inputs of a server. Returns the queries that a follower may answer.
    pub(crate) fn listen(&mut self, server: Node) -> Vec<Asked> {
        let committed = self.checker.ledger.last();
        let at = &mut self.servers[server];
        let mut term = at.raft().map(atomix_raft::Raft::term).unwrap_or_default();
        let local = at.clock.read(self.now);
        let mut asked = Vec::new();
        // An invalid frame ends its connection, so the server ignores all later frames.
        let mut ended = BTreeSet::new();
        for input in &at.inbox {
            let Input::Common(EngineInput::Frame(link, frame)) = input else { continue };
            match Frame::decode(frame) {
                _ if ended.contains(link) => {}
                Err(_) => _ = ended.insert(*link),
                Ok(Frame::Peer(PeerMessage::AppendEntries(append))) => {
                    at.hearing.last.at = Some(local);
                    // Messages of a leader with an earlier term don't count.
                    term = term.max(append.term);
                    // A higher commit index comes from an invalid message, which the server rejects.
                    if frame.len() <= HEARTBEAT_BYTES
                        && append.term == term
                        && append.leader_commit <= committed
                    {
                        at.hearing.last.commit = append.leader_commit;
                    }
                }
                Ok(Frame::Request(ClientRequest::Query(query, _))) if query.consistency != Linearizable => {
                    asked.push(((*link, query.ticket), at.hearing.last));
                }
                _ => {}
            }
        }
        asked
    }

    /// Records which of the queries the server must not answer.
    pub(crate) fn note_stale(&mut self, server: Node, asked: Vec<Asked>) {
        let at = &mut self.servers[server];
        let Some((role, applied)) = at.raft().map(|raft| (raft.role(), raft.applied_index())) else { return };
        let is_leader = role == Role::Leader || self.checker.seen[server].role == Some(Role::Leader);
        let local = at.clock.read(self.now);
        let age = self.settings.heartbeat * HEARTBEATS;
        for (query, heard) in asked {
            let hears = heard.at.is_some_and(|heard| local.since(heard) <= age);
            if is_leader || hears && applied >= heard.commit {
                at.hearing.stale.remove(&query);
            } else {
                at.hearing.stale.insert(query);
            }
        }
    }

    /// Checks a response of a server to a client.
    pub(crate) fn check_fresh(&self, server: Node, link: LinkId, response: &ClientResponse) -> Check {
        let Hearing { last, stale } = &self.servers[server].hearing;
        let ClientResponse::Answer(answer, _) = response else { return Ok(()) };
        check!("I23", !stale.contains(&(link, answer.ticket)), "sends {answer:?} after {last:?}")
    }
}
