//! Tracks, on the leader, how long each member has been responding or unresponsive.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::{LocalTime, MemberKind, ServerId};
use atomix_raft::Role;

use crate::node::Node;
use crate::output::Notice;

/// How long the leader waits before it reports an unresponsive voter, and a member before it reports that it
/// has no leader.
pub(crate) const REPORT_AFTER: Duration = Duration::from_secs(5);

/// Whether a member is responding to the leader. The durations include only the time since this leader was
/// elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The member has been responding for this long, with no gap as long as the maximum election timeout.
    Up(Duration),
    /// The member has been unresponsive, or its disk has been hung, for this long.
    Gone(Duration),
}

impl Presence {
    pub(crate) fn is_up(self) -> bool {
        matches!(self, Presence::Up(_))
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Observation {
    up: Duration,
    silent: Duration,
    is_reported: bool,
    /// How long the member's disk has been full.
    full: Option<Duration>,
    /// Whether a new server joined during the member's current absence.
    has_replacement: bool,
}

/// What the leader has observed of each member. Reset when this server is no longer the leader.
#[derive(Debug, Default)]
pub(crate) struct Presences {
    members: BTreeMap<ServerId, Observation>,
    last_look: Option<LocalTime>,
    /// The configuration's `next_server_id` at the last observation. An increase means that a server joined.
    next_server_id: Option<u64>,
}

impl Presences {
    /// Updates the observations about once per heartbeat while this server is the leader. Returns whether it
    /// updated them (U2).
    pub(crate) fn observe(&mut self, node: &mut Node) -> bool {
        let Some(raft) = node.raft.as_ref().filter(|_| node.leads()) else {
            *self = Presences::default();
            return false;
        };
        let config = &node.options.raft;
        let configuration = raft.configuration();
        let first_new_id = *self.next_server_id.get_or_insert(configuration.next_server_id);
        let elapsed = node.now.since(*self.last_look.get_or_insert(node.now));
        if elapsed < config.heartbeat {
            return false;
        }
        self.last_look = Some(node.now);
        // If this process was paused, don't count the whole pause against the members.
        let elapsed = elapsed.min(config.election_timeout.1);
        self.next_server_id = Some(configuration.next_server_id);
        self.members.retain(|id, _| configuration.member(*id).is_some());
        let mut notices = Vec::new();
        for member in &configuration.members {
            let seen = self.members.entry(member.id).or_default();
            seen.silent = if answers(node, member.id) { Duration::ZERO } else { seen.silent + elapsed };
            seen.up =
                if seen.silent < config.election_timeout.1 { seen.up + elapsed } else { Duration::ZERO };
            let is_leader = member.id == raft.server();
            let is_full = if is_leader { node.disk.full } else { raft.reports_full_disk(member.id) };
            seen.full = is_full.then_some(seen.full.map_or(Duration::ZERO, |time| time + elapsed));
            let is_present = is_leader || (seen.silent.is_zero() && node.peers.reaches(member.id));
            let has_newcomer = member.id.0 < first_new_id && first_new_id < configuration.next_server_id;
            seen.has_replacement = !is_present && (seen.has_replacement || has_newcomer);
            let is_lost = seen.silent >= REPORT_AFTER;
            if core::mem::replace(&mut seen.is_reported, is_lost) != is_lost
                && member.kind == MemberKind::Voter
            {
                let (server, address) = (member.id, member.peer_address.clone());
                notices.push(Notice::Voter { server, address, is_lost, tolerance: failure_tolerance(node) });
            }
        }
        notices.into_iter().for_each(|notice| node.notice(notice));
        true
    }

    /// Resets the unresponsive time of a member that restarted after a graceful stop. The leader hasn't
    /// reconnected to it yet, and the downtime must not count as a failure in the meantime.
    pub(crate) fn note_return(&mut self, server: ServerId) {
        if let Some(seen) = self.members.get_mut(&server) {
            seen.silent = Duration::ZERO;
        }
    }

    /// Returns how long a member's disk has been full.
    pub(crate) fn full_for(&self, server: ServerId) -> Option<Duration> {
        self.members.get(&server)?.full
    }

    /// Returns whether a member is absent and a new server joined during that absence.
    pub(crate) fn has_replacement(&self, server: ServerId) -> bool {
        self.members.get(&server).is_some_and(|seen| seen.has_replacement)
    }

    /// Returns a member's presence. A member that the leader hasn't observed yet counts as up, but not as
    /// stable.
    pub(crate) fn of(&self, node: &Node, server: ServerId) -> Presence {
        let seen = self.members.get(&server).copied().unwrap_or_default();
        if seen.silent < node.options.raft.election_timeout.1 {
            Presence::Up(seen.up)
        } else {
            Presence::Gone(seen.silent)
        }
    }
}

/// Returns whether a member is working, as far as this server can tell.
///
/// Only the leader gets Raft responses, and only from members that have a log. In all other cases, an open
/// connection has to suffice.
fn answers(node: &Node, server: ServerId) -> bool {
    let Some(raft) = &node.raft else { return false };
    let has_log =
        raft.configuration().member(server).is_some_and(|member| member.kind != MemberKind::Reserve);
    if raft.role() == Role::Leader && has_log {
        raft.is_working(node.now, server)
    } else {
        server == raft.server() || node.peers.reaches(server)
    }
}

/// Returns how many more voters can fail before the cluster loses its quorum.
pub(crate) fn failure_tolerance(node: &Node) -> u64 {
    let Some(configuration) = node.configuration() else { return 0 };
    let spare = |voters: &[ServerId]| {
        voters.iter().filter(|voter| answers(node, **voter)).count().saturating_sub(voters.len() / 2 + 1)
    };
    let voters: Vec<ServerId> = configuration.voters().collect();
    spare(&voters).min(spare(configuration.outgoing_voters.as_ref().unwrap_or(&voters))) as u64
}

/// Returns how many voters aren't responding to this server.
pub(crate) fn missing_voters(node: &Node) -> u64 {
    let voters = node.configuration().into_iter().flat_map(|configuration| configuration.voters());
    voters.filter(|voter| !answers(node, *voter)).count() as u64
}
