//! [`Invariant::FollowerFreshness`]: a follower serves a sequential or causal read only if it recently heard
//! from the leader and applied what the leader had committed.

use std::collections::{BTreeMap, BTreeSet};

use atomix_engine::Input as EngineInput;
use atomix_protocol::client::Consistency::Linearizable;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{Index, LinkId, LocalTime};
use atomix_raft::Role;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::history::History;
use crate::sim::nodes::server::{Input, Server};
use crate::sim::run::settings::{Settings, Time};

/// Number of heartbeat intervals for which a state is fresh.
const HEARTBEATS: u32 = 2;
/// Longer messages contain entries. They are ignored, because a heartbeat follows soon.
const HEARTBEAT_BYTES: usize = 128;

/// A query for a follower, by connection and ticket, with the follower's last contact at that time.
type FollowerQuery = ((LinkId, u64), LeaderContact);

/// The last contact of a server with its leader.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct LeaderContact {
    at: Option<LocalTime>,
    /// Commit index of the last heartbeat.
    commit: Index,
}

/// Contacts of a server with its leader, and the queries that it must not answer.
#[derive(Clone, Debug, Default)]
struct FollowerRecord {
    /// The process of the server.
    epoch: u32,
    last: LeaderContact,
    /// Queries that came when the state was too old, by connection and ticket.
    stale: BTreeSet<(LinkId, u64)>,
}

/// What each server has heard from its leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct FollowerFreshness {
    servers: BTreeMap<Node, FollowerRecord>,
}

impl FollowerFreshness {
    /// The record of a server's present process.
    fn record(&mut self, server: &Server) -> &mut FollowerRecord {
        let record = self.servers.entry(server.number).or_default();
        if record.epoch != server.epoch {
            *record = FollowerRecord { epoch: server.epoch, ..FollowerRecord::default() };
        }
        record
    }

    /// Reads the next inputs of a server. Returns the queries that a follower may answer.
    pub(crate) fn before_step(
        &mut self,
        history: &History,
        server: &Server,
        now: Time,
    ) -> Vec<FollowerQuery> {
        let committed = history.ledger.last();
        let record = self.record(server);
        let mut term = server.raft().map(atomix_raft::Raft::term).unwrap_or_default();
        let local = server.clock.read(now);
        let mut asked = Vec::new();
        // An invalid frame ends its connection, so the server ignores all later frames.
        let mut ended = BTreeSet::new();
        let batches = server.inbox.iter().filter_map(|input| match input {
            Input::Common(EngineInput::Frames(link, frames)) => Some((link, frames)),
            _ => None,
        });
        for (link, frame) in batches.flat_map(|(link, frames)| frames.iter().map(move |frame| (link, frame)))
        {
            match Frame::decode(frame) {
                _ if ended.contains(link) || server.relays_on(*link) => {}
                Err(_) => _ = ended.insert(*link),
                Ok(Frame::Peer(PeerMessage::AppendEntries(append))) => {
                    record.last.at = Some(local);
                    // Messages of a leader with an earlier term don't count.
                    term = term.max(append.term);
                    // A higher commit index comes from an invalid message, which the server rejects.
                    if frame.len() <= HEARTBEAT_BYTES
                        && append.term == term
                        && append.leader_commit <= committed
                    {
                        record.last.commit = append.leader_commit;
                    }
                }
                Ok(Frame::Request(ClientRequest::Query(query, _))) if query.consistency != Linearizable => {
                    asked.push(((*link, query.ticket), record.last));
                }
                _ => {}
            }
        }
        asked
    }

    /// Records which of the queries the server must not answer.
    pub(crate) fn after_step(
        &mut self,
        history: &History,
        server: &Server,
        asked: Vec<FollowerQuery>,
        now: Time,
        settings: &Settings,
    ) {
        let record = self.record(server);
        let Some((role, applied)) = server.raft().map(|raft| (raft.role(), raft.applied_index())) else {
            return;
        };
        let is_leader = role == Role::Leader || history.views[server.number].role == Some(Role::Leader);
        let local = server.clock.read(now);
        let age = settings.heartbeat * HEARTBEATS;
        for (query, heard) in asked {
            let hears = heard.at.is_some_and(|heard| local.since(heard) <= age);
            if is_leader || hears && applied >= heard.commit {
                record.stale.remove(&query);
            } else {
                record.stale.insert(query);
            }
        }
    }

    /// Checks a response of a server to a client.
    pub(crate) fn check_response(
        &mut self,
        server: &Server,
        link: LinkId,
        response: &ClientResponse,
    ) -> Check {
        let FollowerRecord { last, stale, .. } = self.record(server);
        let ClientResponse::Answer(answer, _) = response else { return Ok(()) };
        check!(
            Invariant::FollowerFreshness,
            !stale.contains(&(link, answer.ticket)),
            "sends {answer:?} after {last:?}"
        )
    }
}
