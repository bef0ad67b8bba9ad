//! Methods with which drivers and the simulator's checkers inspect a server.

use std::fmt;

use atomix_protocol::status::Status;
use atomix_protocol::{LinkId, LocalTime, ServerId};
use atomix_session::StateMachine;
use atomix_session::deliveries::Deliveries;
use atomix_session::table::Table;

use super::Engine;
use crate::leader::Leader;
use crate::reports::stats::Stats;
use crate::reports::status;

impl Engine {
    /// Returns the status that clients can request.
    #[must_use]
    pub fn status(&self, now: LocalTime) -> Status {
        status::status(&self.node, &self.forming, now)
    }

    /// Returns the counters and gauges that aren't part of the status. Counter names end in `_total`.
    #[must_use]
    pub fn named_counters(&self) -> Vec<(String, u64)> {
        [
            status::named_counters(&self.node),
            crate::admission::sizes::gauges(&self.node),
            self.driver_counters.clone(),
        ]
        .concat()
    }

    /// Returns the sizes of the state and the cluster time of the last applied entry. Returns `None` while
    /// the state is lent to a call, or if the state machine doesn't report sizes.
    #[must_use]
    pub fn sizes(&self) -> Option<(&dyn atomix_session::Sizes, atomix_protocol::ClusterTime)> {
        let state = self.node.has_state()?;
        Some((self.node.machine.get(state).sizes()?, self.node.table.get(state).applied().1))
    }

    /// Sets the driver's own counters, which [`Engine::named_counters`] includes in its result.
    pub fn set_driver_counters(&mut self, counters: Vec<(String, u64)>) {
        self.driver_counters = counters;
    }

    /// Returns whether this server is still handing off its vote or its leadership. The driver shouldn't shut
    /// it down until this returns `false`.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.autopilot.is_departing() || self.members.is_handing_over()
    }

    /// Returns whether this server should take a snapshot before it is shut down, because a resource
    /// panicked, the ACL changed or its files are corrupt.
    #[must_use]
    pub fn owes_snapshot(&mut self) -> bool {
        self.snapshots.is_owed(&mut self.node)
    }

    /// Returns whether this server can report that it is ready without having a copy of the state. If so, its
    /// state machine is out of date.
    #[must_use]
    pub fn lacks_copy(&self) -> bool {
        self.node.is_managed_reserve() || self.forming.leader_of_full_list(&self.node).is_some()
    }

    /// Returns the Raft instance, for checkers. Returns `None` if this server doesn't take part in consensus,
    /// for example because it has no configuration yet.
    #[must_use]
    pub fn raft(&self) -> Option<&atomix_raft::Raft> {
        self.node.raft.as_ref()
    }

    /// Returns the session table, for checkers. Panics while the state [is lent](Engine::is_lent).
    #[must_use]
    pub fn table(&self) -> &Table {
        self.node.table.get(self.node.has_state().expect("no call is running"))
    }

    /// Returns which events clients have acknowledged to this leader, for checkers. Returns `None` if this
    /// server isn't the leader.
    #[must_use]
    pub fn deliveries(&self) -> Option<&Deliveries> {
        self.leader.as_ref().map(Leader::deliveries)
    }

    /// Returns the state machine, for checkers and tests. Panics while the state is lent.
    #[must_use]
    pub fn machine(&self) -> &dyn StateMachine {
        self.node.machine.get(self.node.has_state().expect("no call is running"))
    }

    /// Returns whether a connection's handshake identified the other end as a cluster member.
    #[must_use]
    pub fn is_member_link(&self, link: LinkId) -> bool {
        self.node.links.peer(link).is_some()
    }

    /// Returns what a connection is used for, which determines how the driver must treat it.
    #[must_use]
    pub fn link_use(&self, link: LinkId) -> crate::LinkUse {
        self.node.links.link(link).map_or(crate::LinkUse::Other, |link| link.usage())
    }

    /// Returns the connections to and from a member, for checkers.
    #[must_use]
    pub fn links_with(&self, server: ServerId) -> Vec<LinkId> {
        self.node.peers.links_of(server)
    }

    /// Returns how often notable cases occurred, so that a simulator can check that a run covered them.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.node.stats
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("address", &self.node.options.address)
            .field("membership", &self.node.membership)
            .field("raft", &self.node.raft)
            .finish_non_exhaustive()
    }
}
