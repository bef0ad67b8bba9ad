//! The `Configure` message, which sends the committed configuration to reserve members because they don't
//! receive the log. It has no response.

use alloc::vec::Vec;

use atomix_protocol::peer::{Configure, PeerMessage};
use atomix_protocol::{Configuration, LocalTime, MemberKind, ServerId};

use crate::Raft;
use crate::log::later;
use crate::server::Server;

impl Server {
    /// Sends the committed configuration to all reserve members. Only the leader calls this.
    pub(crate) fn configure_reserves(&mut self) {
        let members = self.committed_configuration.members.iter().map(|member| member.id);
        let others: Vec<ServerId> = members.filter(|id| *id != self.id).collect();
        for to in others {
            self.send_configure(to);
        }
    }

    /// Sends the committed configuration to `to` if it is a reserve member. Only the leader calls this.
    pub(crate) fn send_configure(&mut self, to: ServerId) {
        let configuration = &self.committed_configuration;
        if configuration.member(to).is_some_and(|member| member.kind == MemberKind::Reserve) {
            let message = Configure { term: self.hard_state.term, configuration: configuration.clone() };
            self.send(to, PeerMessage::Configure(message));
        }
    }
}

impl Raft {
    /// Adopts a committed configuration from the leader. The receiver may still have a log, for example if it
    /// became a reserve member while it was down.
    pub(crate) fn on_configure(&mut self, now: LocalTime, message: Configure) {
        let Configure { term, configuration } = message;
        if !could_be_configuration(&configuration) {
            self.server.stats.hostile_refused += 1;
            return;
        }
        if term < self.server.hard_state.term || self.as_leader().is_some() {
            return;
        }
        // Keep the newer of the two committed configurations. If the log conflicts with that configuration,
        // any later configurations in the log were never committed, and `learn_committed` discards them.
        self.server.log.learn_committed(later(configuration, self.server.committed_configuration.clone()));
        // A candidate that is no longer a voter stops campaigning.
        if !self.server.is_eligible(now) {
            self.follow(now);
        }
    }
}

/// Checks the basic invariants of a configuration that was received from another server.
pub(super) fn could_be_configuration(configuration: &Configuration) -> bool {
    let ids = || configuration.members.iter().map(|member| member.id);
    let ascending = ids().zip(ids().skip(1)).all(|(id, next)| id < next);
    let given = ids().all(|id| id.0 < configuration.next_server_id);
    let has_voter = configuration.voters().next().is_some();
    ascending && given && has_voter && configuration.index.0 < u64::MAX
}
