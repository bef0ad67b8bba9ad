//! What drivers and checkers can read of a server.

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

    /// Returns the counters and gauges that the status lacks. The name of a counter ends with `_total`.
    #[must_use]
    pub fn named_counters(&self) -> Vec<(String, u64)> {
        [
            status::named_counters(&self.node),
            crate::admission::sizes::gauges(&self.node),
            self.driver_counters.clone(),
        ]
        .concat()
    }

    /// Returns the sizes of the state, and the time of the last applied entry. `None` while the state is lent.
    #[must_use]
    pub fn sizes(&self) -> Option<(&dyn atomix_session::Sizes, atomix_protocol::ClusterTime)> {
        if self.node.is_lent() {
            return None;
        }
        Some((self.node.machine.sizes()?, self.node.table.applied().1))
    }

    /// Sets the driver's part of [`Engine::named_counters`].
    pub fn set_driver_counters(&mut self, counters: Vec<(String, u64)>) {
        self.driver_counters = counters;
    }

    /// Returns whether this server is still handing over its vote or its leadership, and should not be shut down yet.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.autopilot.is_departing() || self.members.is_handing_over()
    }

    /// Returns whether a snapshot is due after a panic, or to replace corrupt files. This server should not
    /// be shut down before that is done.
    #[must_use]
    pub fn owes_snapshot(&mut self) -> bool {
        self.snapshots.is_owed(&mut self.node)
    }

    /// Returns whether this server is ready without a copy of the state, so that its state machine is out of date.
    #[must_use]
    pub fn lacks_copy(&self) -> bool {
        self.node.is_managed_reserve() || self.forming.leader_of_full_list(&self.node).is_some()
    }

    /// Returns consensus, for checkers; `None` before the server has a configuration.
    #[must_use]
    pub fn raft(&self) -> Option<&atomix_raft::Raft> {
        self.node.raft.as_ref()
    }

    /// Returns the session table, for checkers. Panics while the state [is lent](Engine::is_lent).
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.node.table
    }

    /// Returns what clients have acknowledged to this leader, for checkers; `None` if this server does not
    /// lead.
    #[must_use]
    pub fn deliveries(&self) -> Option<&Deliveries> {
        self.leader.as_ref().map(Leader::deliveries)
    }

    /// Returns the state machine, for checkers and tests. Panics while the state is lent.
    #[must_use]
    pub fn machine(&self) -> &dyn StateMachine {
        &*self.node.machine
    }

    /// Returns whether the handshake of a link has shown a member at its other end.
    #[must_use]
    pub fn is_member_link(&self, link: LinkId) -> bool {
        self.node.links.peer(link).is_some()
    }

    /// Returns how a driver must treat a link.
    #[must_use]
    pub fn link_use(&self, link: LinkId) -> crate::LinkUse {
        self.node.links.link(link).map_or(crate::LinkUse::Other, |link| link.usage())
    }

    /// Returns the links to and from a member, for checkers.
    #[must_use]
    pub fn links_with(&self, server: ServerId) -> Vec<LinkId> {
        self.node.peers.links_of(server)
    }

    /// Returns how often interesting cases have occurred, so that a simulator can check that a run tested
    /// them.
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
