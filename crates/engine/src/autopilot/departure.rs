//! Stops this server gracefully (U3).
//!
//! The server tells all members that it is stopping, so that the leader can give its vote to another member.
//! It then waits for the leader to *release* it, which means allowing it to exit.

use atomix_protocol::autopilot::Intent;
use atomix_protocol::{Configuration, LinkId, LocalTime, ServerId};

use super::policy::Disk;
use super::{Autopilot, may_go};
use crate::members::Members;
use crate::node::Node;
use crate::node::membership::Membership;
use crate::output::Notice;

/// How long a stopping voter or a leaving member waits for a leader, as a multiple of the maximum election
/// timeout.
const ELECTIONS: u32 = 5;

/// Why a server is still a voter when it finishes stopping gracefully.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptVote {
    /// The only possible replacements have ephemeral disks, and promoting one would cost persistent disks
    /// their majority (U9).
    PersistentMajority,
    /// No other member could replace this server as a voter.
    NoSuccessor,
    /// There was no leader, the leader has a fixed role, or the handoff timed out.
    NotMoved,
}

/// A graceful stop that is waiting for the leader's permission to exit.
#[derive(Debug)]
pub(super) struct Departing {
    until: LocalTime,
    next_request: LocalTime,
    /// The last time that this server knew of a leader. Initially, this is the time when the stop started.
    led_at: LocalTime,
    is_released: bool,
    /// Whether this server already warned that it is the last voter and is waiting for a successor.
    has_warned: bool,
}

impl Autopilot {
    /// Starts a graceful stop. A server with a fixed role keeps its vote, and only transfers leadership.
    pub(crate) fn depart(&mut self, node: &mut Node, members: &mut Members, intent: Intent) {
        let Some(settings) = &node.options.autopilot else { return finish(node, members) };
        let now = node.now;
        let until = now + settings.hand_over_timeout;
        self.departing =
            Some(Departing { until, next_request: now, led_at: now, is_released: false, has_warned: false });
        node.roster.intent = if settings.has_ephemeral_disk { Intent::Leave } else { intent };
    }

    pub(crate) fn is_departing(&self) -> bool {
        self.departing.is_some()
    }

    pub(crate) fn on_release(&mut self) {
        self.departing.iter_mut().for_each(|departing| departing.is_released = true);
    }

    pub(crate) fn next_deadline(&self) -> Option<LocalTime> {
        self.departing.as_ref().map(|departing| departing.next_request)
    }

    // Implements U3 of protocol/membership.md.
    pub(super) fn continue_departure(&mut self, node: &mut Node, members: &mut Members) {
        let Some(departing) = &mut self.departing else { return };
        let now = node.now;
        if node.known_leader().is_some() {
            departing.led_at = now;
        }
        // A voter with an ephemeral disk is gone permanently once it exits, so it keeps waiting even if there
        // is no leader.
        let must_pass_vote = holds_ephemeral_vote(node);
        let awaits_successor = awaits_successor(node);
        if awaits_successor && !core::mem::replace(&mut departing.has_warned, true) {
            node.notice(Notice::AwaitsSuccessor(departing.until.since(now)));
        }
        if departing.next_request <= now {
            departing.next_request = now + node.options.raft.heartbeat;
            // Notify every member, because any of them could become the next leader.
            let links: Vec<LinkId> = node.peers.outgoing.values().copied().collect();
            links.into_iter().for_each(|link| node.send_profile(link));
            departing.is_released |=
                !awaits_successor && node.server().is_some_and(|own| may_go(node, members, own));
        }
        let is_member = matches!(node.membership, Membership::Member { .. });
        let keeps_vote = node.raft.as_ref().is_some_and(|raft| raft.configuration().is_voter(raft.server()));
        let elections = if keeps_vote || node.roster.intent == Intent::Leave { ELECTIONS } else { 1 };
        let lacks_leader = now.since(departing.led_at) >= node.options.raft.election_timeout.1 * elections;
        let is_in_vain = !is_member
            || (lacks_leader && !must_pass_vote)
            || node.has_fixed_leader()
            || departing.until <= now;
        if (departing.is_released && !has_newly_connected_voter(node)) || is_in_vain {
            let was_released = departing.is_released;
            self.departing = None;
            // A reserve member doesn't receive the log, so it may never see its own removal. A nonvoting
            // member therefore assumes that it was removed once the leader allows it to exit.
            let has_left = !is_member || (was_released && !keeps_vote);
            if node.roster.intent == Intent::Leave {
                let is_last = awaits_successor || (was_released && keeps_vote);
                node.notice(Notice::Leaving { has_left, is_last });
            } else if is_member && keeps_vote {
                report_kept_vote(node, was_released);
            }
            finish(node, members);
        }
    }
}

/// Returns whether this server is stopping as the last voter and has an ephemeral disk, so that the data
/// would be lost without a successor.
pub(crate) fn awaits_successor(node: &Node) -> bool {
    node.roster.intent != Intent::Stay && holds_ephemeral_vote(node) && node.is_majority_alone()
}

/// Returns whether this server has an ephemeral disk and an election may still need its vote.
fn holds_ephemeral_vote(node: &Node) -> bool {
    let (Some(settings), Some(raft)) = (&node.options.autopilot, &node.raft) else { return false };
    let own = raft.server();
    let votes_in = |configuration: &Configuration| {
        configuration.is_voter(own) || configuration.outgoing_voters.iter().flatten().any(|id| *id == own)
    };
    settings.has_ephemeral_disk
        && (votes_in(raft.configuration()) || votes_in(raft.committed_configuration()))
}

/// Returns whether this server is the leader and connected to a voter less than an election timeout ago.
///
/// A server that just started can't be elected for one election timeout. If it were chosen as the next
/// leader, writes would stall for that long.
fn has_newly_connected_voter(node: &Node) -> bool {
    let Some(raft) = node.raft.as_ref().filter(|_| node.leads()) else { return false };
    let voters = raft.configuration().voters().filter_map(|voter| node.record(voter));
    let mut connected = voters.filter_map(|voter| node.peers.open_since(&voter.peer_address));
    connected.any(|since| node.now.since(since) < node.options.raft.election_timeout.0)
}

fn keeps_running(node: &Node, server: ServerId) -> bool {
    node.peers.reaches(server) && node.intent_of(server) == Intent::Stay
}

/// Tells the operator why this stopping server is still a voter. The operator needs to know, because the
/// server counts toward the quorum size until it is removed.
fn report_kept_vote(node: &mut Node, was_released: bool) {
    // In a single-server cluster, there is no other member that could become the voter.
    let Some(raft) = node.raft.as_ref().filter(|raft| raft.configuration().members.len() > 1) else { return };
    let configuration = raft.configuration();
    let has_ephemeral_spare = configuration.members.iter().map(|member| member.id).any(|id| {
        !configuration.is_voter(id) && keeps_running(node, id) && node.disk_of(id) == Disk::Ephemeral
    });
    let cause = if !was_released {
        KeptVote::NotMoved
    } else if has_ephemeral_spare && node.margin(configuration).needs(Disk::Persistent) {
        KeptVote::PersistentMajority
    } else {
        KeptVote::NoSuccessor
    };
    let is_needed = !raft.is_majority(|server| keeps_running(node, server));
    node.notice(Notice::KeepsVote { cause, is_needed });
}

/// Finishes a graceful stop. Warns if the stop costs the cluster its quorum, and starts a leadership transfer
/// if this server is the leader.
fn finish(node: &mut Node, members: &mut Members) {
    if let Some(raft) = &node.raft {
        let has_majority = raft.is_majority(|server| server == raft.server() || node.peers.reaches(server));
        let keeps_majority = raft.is_majority(|server| keeps_running(node, server));
        // There is no need to warn that a single-server cluster becomes unavailable when its server stops.
        let is_one_of_several = raft.configuration().members.len() > 1;
        if has_majority
            && !keeps_majority
            && is_one_of_several
            && raft.configuration().is_voter(raft.server())
        {
            node.notice(Notice::StopTakesMajority);
        }
    }
    members.on_hand_over(node);
}
