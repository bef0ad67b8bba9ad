//! Invites clients to keep spare connections to the other voters when the cluster has many sessions (S18).

use std::collections::BTreeSet;

use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use atomix_protocol::spares::Invitation;
use atomix_protocol::{Address, GroupId, MemberKind, ServerId, SessionId};
use bytes::Bytes;

use super::Leader;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::node::links::LinkStage;
use crate::output::Output;

/// Clients start keeping spare connections once the cluster has this many sessions. With fewer clients,
/// reconnecting takes only about as long as an election.
///
/// Clients keep their spares until the number of sessions falls below half of this threshold.
const MIN_SESSIONS_FOR_SPARES: usize = 64;

/// The current invitation to keep spare connections, which the leader sends to every client that can use it.
#[derive(Debug, Default)]
pub(super) struct Invitations {
    /// The sessions whose clients connect to the cluster. This excludes the delegated sessions that a gateway
    /// opens for its callers.
    pub(super) sessions: BTreeSet<SessionId>,
    current: Invitation,
    frame: Bytes,
    /// The number of times that the invitation changed in this term.
    version: u64,
}

impl Invitations {
    pub(super) fn new(node: &Node, state: HasState) -> Self {
        let all = node.table.get(state).sessions().map(|(session, _)| session);
        let sessions = all
            .filter(|session| node.machine.get(state).last_delegated_request(*session).is_none())
            .collect();
        Invitations { sessions, ..Invitations::default() }
    }
}

impl Leader {
    /// Updates the invitation if the voters to connect to changed, or if the number of sessions changed by
    /// more than a quarter.
    pub(super) fn update_invitation(&mut self, node: &Node) {
        let sessions = self.invitations.sessions.len();
        let current = &self.invitations.current;
        let is_crowd = sessions
            >= if current.voters.is_empty() { MIN_SESSIONS_FOR_SPARES } else { MIN_SESSIONS_FOR_SPARES / 2 };
        let voters =
            is_crowd.then(|| reachable_voters(node)).filter(|voters| voters.len() > 1).unwrap_or_default();
        let sessions = u32::try_from(sessions).unwrap_or(u32::MAX);
        let has_other_size = !voters.is_empty() && sessions.abs_diff(current.sessions) > current.sessions / 4;
        if has_other_size || voters != current.voters {
            let invitations = &mut self.invitations;
            invitations.current = Invitation { term: self.term, sessions, voters };
            let response = ClientResponse::Invitation(invitations.current.clone());
            invitations.frame = Frame::Response(response).encode(GroupId::DEFAULT);
            invitations.version += 1;
        }
    }

    /// Sends the current invitation to a session's client, unless it was already sent on this connection.
    /// Skips relayed clients, which can't reach the voters directly.
    pub(super) fn invite(&mut self, node: &mut Node, session: SessionId) {
        let Invitations { frame, version, .. } = &self.invitations;
        if let Some(attachment) = self.attachments.get_mut(&session)
            && attachment.invitation != *version
            && let Some(id) = attachment.link
            && node.links.link(id).is_some_and(|link| link.relayed.is_none())
        {
            attachment.invitation = *version;
            node.push(Output::Send(id, frame.clone()));
        }
    }
}

/// Returns this server and the voters that it is connected to.
fn reachable_voters(node: &Node) -> Vec<(ServerId, Address)> {
    let mut voters = Vec::new();
    let members = node.configuration().into_iter().flat_map(|configuration| &configuration.members);
    for voter in members.filter(|member| member.kind == MemberKind::Voter) {
        let link = node.peers.outgoing.get(&voter.id).and_then(|id| node.links.link(*id));
        let is_connected = link.is_some_and(|link| matches!(link.stage, LinkStage::Peer(_)));
        if is_connected || Some(voter.id) == node.server() {
            voters.extend(node.referral_to(voter).map(|address| (voter.id, address)));
        }
    }
    voters
}
