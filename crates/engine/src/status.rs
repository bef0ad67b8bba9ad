//! The status of this server, with a notice for operators if something keeps it from its role.

use atomix_protocol::access::Limit;
use atomix_protocol::status::{Counters, Status};
use atomix_protocol::{Address, Configuration, Index, LocalTime, Member, MemberKind, ServerId, limits};

use crate::engine::Engine;
use crate::membership::Membership;

impl Engine {
    /// Returns the status that clients can request.
    #[must_use]
    pub fn status(&self, now: LocalTime) -> Status {
        if let Some(failed) = self.failed() {
            return (*failed.status).clone();
        }
        let configuration = self.configuration();
        let mut status = Status {
            server: self.server(),
            incarnation: self.identity.incarnation,
            cluster: configuration.map(|configuration| configuration.cluster),
            address: self.options.address.clone(),
            role: self.role_in_words().into(),
            notice: self.notice_in_words(),
            members: configuration.map_or_else(Vec::new, |configuration| configuration.members.clone()),
            configuration_index: configuration.map_or(Index::ZERO, |configuration| configuration.index),
            sessions: self.table.len() as u64,
            client_address: self.options.client_address.clone(),
            joint: configuration.is_some_and(|configuration| configuration.outgoing_voters.is_some()),
            committed_configuration: self.members.committed_index(),
            damage: self.disk.damage.clone(),
            full: self.disk.full,
            ..Status::default()
        };
        if let Some(raft) = &self.raft {
            status.abstains_until = raft.repair_until();
            status.votes = votes(raft.configuration(), raft.server()) && status.abstains_until.is_none();
            status.leader = raft.leader();
            status.term = raft.term();
            status.last_index = raft.last().index;
            status.durable_index = raft.durable_index();
            status.commit_index = raft.commit_index();
            status.applied_index = raft.applied_index();
            status.snapshot_index = raft.snapshot_index();
            status.time = raft.cluster_time(now);
        }
        status.counters = self.all_counters();
        if let Some(warning) = self.exposure() {
            status.notice += if status.notice.is_empty() { "" } else { "; " };
            status.notice += warning;
        }
        status
    }

    /// Returns the counters and gauges that [`Counters`] lacks. The name of a counter ends with `_total`.
    #[must_use]
    pub fn named_counters(&self) -> Vec<(String, u64)> {
        let own = [
            ("connections", self.links.len()),
            ("requests_denied_total", self.stats.denied),
            ("commands_refused_total", self.stats.not_logged),
        ];
        let limits = Limit::ALL.iter().map(|limit| {
            let refusals = self.accounts.refusals.get(limit).copied().unwrap_or(0);
            (format!("{}_refusals_total", limit.name().replace('-', "_")), refusals)
        });
        let own = own.into_iter().map(|(name, value)| (name.into(), value));
        own.chain(limits).chain(self.driver_counters.iter().cloned()).collect()
    }

    /// Sets the driver's part of [`Engine::named_counters`].
    pub fn set_driver_counters(&mut self, counters: Vec<(String, u64)>) {
        self.driver_counters = counters;
    }

    /// Returns the counters of consensus together with those of this crate.
    fn all_counters(&self) -> Counters {
        let raft = self.raft.as_ref().map(atomix_raft::Raft::counters).unwrap_or_default();
        Counters {
            commands_applied: self.counters.commands_applied,
            answered_from_table: self.counters.answered_from_table,
            queries_answered: self.counters.queries_answered,
            sessions_expired: self.counters.sessions_expired,
            snapshots_taken: self.counters.snapshots_taken,
            snapshots_installed: self.counters.snapshots_installed,
            frames_refused: self.counters.frames_refused,
            events_sent: self.stats.events_sent,
            events_resent: self.stats.events_resent,
            sessions_given_up: self.stats.overflows,
            ..raft
        }
    }

    fn role_in_words(&self) -> &'static str {
        match (&self.raft, &self.membership) {
            (_, Membership::NonMember(non_member)) if non_member.was_removed => "removed",
            (Some(raft), _) => raft.role().as_str(),
            (None, Membership::Empty { outside_of: Some(_) } | Membership::NonMember(_)) => "joiner",
            (None, Membership::Empty { .. }) if self.joins() => "joiner",
            (None, _) => "forming",
        }
    }

    fn notice_in_words(&self) -> String {
        match (&self.membership, &self.raft) {
            (Membership::Empty { .. }, _) if let Some((address, refused)) = self.peers.refusals().next() => {
                format!("no vote: {address} refuses this server: {refused}")
            }
            (Membership::Empty { outside_of: Some(cluster) }, _) if self.joins() => {
                format!("no vote yet: cluster {cluster} was asked to add this server")
            }
            (Membership::Empty { outside_of: None }, _) if self.joins() => {
                let asked: Vec<&str> = self.options.join.iter().map(Address::as_str).collect();
                format!("no vote yet: no cluster to join has answered at {}", asked.join(", "))
            }
            (Membership::Empty { outside_of: Some(cluster) }, _) => format!(
                "no vote: the listed servers belong to cluster {cluster}, which does not know this data directory; to join it as a new member, start this server with --join"
            ),
            (Membership::Empty { outside_of: None }, _) => self.what_forming_waits_for(),
            (Membership::Fresh, _) => "no vote: the data directory is being set up".into(),
            (Membership::Adopting(_), _) => "no vote yet: the first configuration is being written".into(),
            (Membership::NonMember(non_member), _) => non_member.notice.clone(),
            (Membership::Failed(failed), _) => failed.status.notice.clone(),
            (Membership::Member { .. }, _) => {
                let notices = [self.notice_of_disk().unwrap_or_default(), self.notice_of_member()];
                notices.into_iter().filter(|notice| !notice.is_empty()).collect::<Vec<_>>().join("; ")
            }
        }
    }

    fn notice_of_member(&self) -> String {
        let own = self.server().and_then(|own| self.configuration()?.member(own));
        let here = &self.options.address;
        if let Some(own) = own.filter(|own| own.peer_address != *here) {
            let there = &own.peer_address;
            return format!(
                "this server has moved from {there} to {here}: the leader updates the configuration once it reaches the new address"
            );
        }
        let reserve = own.is_some_and(|own| own.kind == MemberKind::Reserve);
        let heard = match &self.raft {
            // A reserve member does not know the leader.
            Some(_) if reserve => !self.peers.outgoing.is_empty(),
            Some(raft) => raft.leader().is_some(),
            None => true,
        };
        match own {
            _ if !heard => self.why_no_leader(reserve),
            Some(own) if self.lacks_wanted_role() => self.why_lower_role(own),
            _ => String::new(),
        }
    }

    fn why_no_leader(&self, reserve: bool) -> String {
        let strangers: Vec<&str> = self.peers.foreign().map(|address| address.as_str()).collect();
        if let Some((address, refused)) = self.peers.refusals().next() {
            format!("no leader is known; {address} refuses this server: {refused}")
        } else if !strangers.is_empty() {
            format!("no leader is known; these servers belong to another cluster: {}", strangers.join(", "))
        } else if reserve {
            "no other member is reached".into()
        } else {
            self.why_not_elected()
        }
    }

    /// Returns why no leader is elected, as far as this server can see. A voter does not send its reason for a refused vote, but
    /// its own status shows it.
    fn why_not_elected(&self) -> String {
        let Some(raft) = &self.raft else { return "no leader is known".into() };
        let reached = |server| server == raft.server() || self.peers.outgoing.contains_key(&server);
        if !raft.is_majority(reached) {
            return "no leader is known: a majority of the members must be reachable".into();
        }
        let refused = raft.refused_by().filter(|server| reached(*server));
        let refused = refused.filter_map(|server| Some(self.record(server)?.peer_address.as_str()));
        let refused = refused.collect::<Vec<_>>().join(", ");
        if refused.is_empty() {
            "no leader is known, though a majority of the members is reached: none is elected yet".into()
        } else {
            format!(
                "no leader is known; no vote for this server from {refused}: the log there is more up to date, or was damaged and has no vote until it is repaired"
            )
        }
    }

    /// Returns why a member that joined has a lower role than it wants.
    fn why_lower_role(&self, own: &Member) -> String {
        if self.members.next_join.is_none() {
            return "no vote: an operator may have taken it, so this server does not ask for it again; an operator may promote it".into();
        }
        // An older record at the same address does not count, since this server takes its place.
        let others = self.configuration().into_iter().flat_map(|configuration| &configuration.members);
        let others = others.filter(|m| m.kind == MemberKind::Voter && m.peer_address != own.peer_address);
        if self.options.kind == MemberKind::Voter && others.count() >= limits::VOTERS {
            return format!(
                "no vote: the cluster has {} voters already, and may not have more",
                limits::VOTERS
            );
        }
        "no vote yet: this server has joined, and still copies the log".into()
    }

    fn what_forming_waits_for(&self) -> String {
        let list = self.listed();
        if list.is_empty() {
            return "no vote: no servers are listed to form a cluster with".into();
        }
        if !list.contains(&self.options.address) {
            return format!(
                "no vote: the list of servers lacks this one's own address, {}",
                self.options.address
            );
        }
        let missing: Vec<&str> =
            list.iter().filter(|address| self.known_empty(address).is_none()).map(|a| a.as_str()).collect();
        if missing.is_empty() {
            return "no vote yet: all listed servers have answered; the one with the lowest address forms the cluster".into();
        }
        format!("no vote yet: a new cluster needs every listed server; missing: {}", missing.join(", "))
    }
}

/// Returns whether a server votes. During a change, a vote in the old or in the new configuration counts.
fn votes(configuration: &Configuration, server: ServerId) -> bool {
    let outgoing = configuration.outgoing_voters.as_ref();
    configuration.is_voter(server) || outgoing.is_some_and(|outgoing| outgoing.contains(&server))
}
