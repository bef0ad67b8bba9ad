//! Configure: the committed configuration, for reserve members, which hold no log. It has no reply.

use alloc::vec::Vec;

use atomix_protocol::peer::{Configure, PeerMessage};
use atomix_protocol::{Configuration, LocalTime, MemberKind, ServerId};

use crate::Raft;
use crate::log::later;
use crate::server::Server;

impl Server {
    /// Leader: sends the committed configuration to all reserve members.
    pub(crate) fn configure_reserves(&mut self) {
        let members = self.committed_configuration.members.iter().map(|member| member.id);
        let others: Vec<ServerId> = members.filter(|id| *id != self.id).collect();
        for to in others {
            self.send_configure(to);
        }
    }

    /// Leader: sends a server the committed configuration, if it is a reserve member.
    pub(crate) fn send_configure(&mut self, to: ServerId) {
        let configuration = &self.committed_configuration;
        if configuration.member(to).is_some_and(|member| member.kind == MemberKind::Reserve) {
            let message = Configure { term: self.hard_state.term, configuration: configuration.clone() };
            self.send(to, PeerMessage::Configure(message));
        }
    }
}

impl Raft {
    /// Learns a committed configuration. A server that holds a log gets one too, if it became a reserve
    /// member while it was away.
    pub(crate) fn on_configure(&mut self, now: LocalTime, message: Configure) {
        let Configure { term, configuration } = message;
        if !could_be_configuration(&configuration) {
            self.server.stats.hostile_refused += 1;
            return;
        }
        if term < self.server.hard_state.term || self.as_leader().is_some() {
            return;
        }
        // The newer of the two ends every change after it that the log contradicts and that was never
        // committed.
        self.server.log.learn_committed(later(configuration, self.server.committed_configuration.clone()));
        // A candidate that has lost its vote ends its campaign.
        if !self.server.is_eligible(now) {
            self.follow(now);
        }
    }
}

/// Whether it could be a configuration of this cluster.
pub(super) fn could_be_configuration(configuration: &Configuration) -> bool {
    let ids = || configuration.members.iter().map(|member| member.id);
    let ascending = ids().zip(ids().skip(1)).all(|(id, next)| id < next);
    let given = ids().all(|id| id.0 < configuration.next_server_id);
    let has_voter = configuration.voters().next().is_some();
    ascending && given && has_voter && configuration.index.0 < u64::MAX
}
