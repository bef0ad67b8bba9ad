//! Followers answer queries only if their state is fresh.

use std::collections::BTreeSet;

use atomix_engine::Input as EngineInput;
use atomix_protocol::LinkId;
use atomix_protocol::client::{ClientRequest, ClientResponse, Consistency};
use atomix_protocol::codec::{self, Frame};
use atomix_protocol::peer::PeerMessage;
use atomix_raft::Role;
use bytes::Bytes;

use super::check::Check;
use super::faults::Class;
use super::network::Node;
use super::server::{Heard, Hearing, Input};
use super::world::World;

/// Kinds of frames: the first byte.
const APPEND: u8 = 20;
const QUERY: u8 = 35;
const ANSWER: u8 = 53;
/// Position of the header. Messages between servers begin it with their term.
const HEADER: usize = 9;
/// Number of heartbeat intervals for which a state is fresh.
const HEARTBEATS: u32 = 2;
/// Longer messages contain entries. They are ignored, because a heartbeat follows soon.
const HEARTBEAT_BYTES: usize = 128;

/// A query for a follower, by connection and ticket, with the follower's last contact at that time.
type Asked = ((LinkId, u64), Heard);

impl World {
    /// Reads the next inputs of a server. Returns the queries that a follower may answer.
    pub(super) fn listen(&mut self, server: Node) -> Vec<Asked> {
        let (committed, harmed) = (self.checker.ledger.last(), self.swarm.has(Class::X2));
        let at = &mut self.servers[server];
        let mut term = at.raft().map(atomix_raft::Raft::term).unwrap_or_default();
        let local = at.clock.read(self.now);
        let mut asked = Vec::new();
        // An invalid frame ends its connection, so the server ignores all later frames.
        let mut ended = BTreeSet::new();
        for input in &at.inbox {
            let Input::Common(EngineInput::Frame(link, frame)) = input else { continue };
            if ended.contains(link) || (harmed && Frame::decode(frame).is_err()) {
                ended.insert(*link);
                continue;
            }
            match frame.first() {
                Some(&APPEND) => {
                    at.hearing.last.at = Some(local);
                    // Messages of a leader with an earlier term don't count.
                    let header = frame.slice(HEADER.min(frame.len())..);
                    term = codec::take_from_bytes(&header).map_or(term, |(sent_in, _)| term.max(sent_in));
                    if frame.len() <= HEARTBEAT_BYTES
                        && let Ok(Frame::Peer(PeerMessage::AppendEntries(heartbeat))) = Frame::decode(frame)
                        && heartbeat.term >= term
                        // A higher commit index comes from an invalid message, which the server rejects.
                        && heartbeat.leader_commit <= committed
                    {
                        at.hearing.last.commit = heartbeat.leader_commit;
                    }
                }
                Some(&QUERY) => {
                    if let Ok(Frame::Request(ClientRequest::Query(header, _))) = Frame::decode(frame)
                        && header.consistency != Consistency::Linearizable
                    {
                        asked.push(((*link, header.ticket), at.hearing.last));
                    }
                }
                _ => {}
            }
        }
        asked
    }

    /// Records which of the queries the server must not answer.
    pub(super) fn note_stale(&mut self, server: Node, asked: Vec<Asked>) {
        let at = &mut self.servers[server];
        let Some((role, applied)) = at.raft().map(|raft| (raft.role(), raft.applied_index())) else { return };
        let is_leader = role == Role::Leader || self.checker.seen[server].role == Some(Role::Leader);
        let (local, age) = (at.clock.read(self.now), self.settings.heartbeat * HEARTBEATS);
        for (query, heard) in asked {
            let hears = heard.at.is_some_and(|heard| local.since(heard) <= age);
            if is_leader || hears && applied >= heard.commit {
                at.hearing.stale.remove(&query);
            } else {
                at.hearing.stale.insert(query);
            }
        }
    }

    /// Checks a frame from a server to a client.
    pub(super) fn check_fresh(&self, server: Node, link: LinkId, frame: &Bytes) -> Check {
        let Hearing { last, stale } = &self.servers[server].hearing;
        if frame.first() == Some(&ANSWER)
            && !stale.is_empty()
            && let Ok(Frame::Response(ClientResponse::Answer(answer, _))) = Frame::decode(frame)
        {
            check!("I23", !stale.contains(&(link, answer.ticket)), "sends {answer:?} after {last:?}")?;
        }
        Ok(())
    }
}
