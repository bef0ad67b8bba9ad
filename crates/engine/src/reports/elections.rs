//! Records recent elections and their causes, so that operators can see why the leader changed (D8).
//!
//! Only the leader knows why it steps down, so it sends the reason to the other members in a *resignation*.
//! If a leader is replaced without a resignation or a transfer, the members assume that it became
//! unresponsive.

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::election::{ElectionCause, Resignation};
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{LinkId, LocalTime, ServerId, Term};
use atomix_raft::Raft;

use crate::node::Node;

/// How long an election counts as recent.
const RECENT: Duration = Duration::from_mins(10);
/// The maximum number of elections to remember.
const MAX_KEPT: usize = 1_024;
/// A leadership transfer that hasn't succeeded within this time has certainly failed. After that, the
/// leader's resignation is no longer treated as the cause of an election.
const HAND_OVER: Duration = Duration::from_secs(30);

/// The elections that this server has seen.
#[derive(Debug)]
pub(crate) struct Elections {
    /// The highest term seen so far.
    term: Term,
    /// Whether this server knew of a leader in `term`.
    had_leader: bool,
    /// Whether this server has yet to see a leader or a new term since it started. While this is `true`, a
    /// new term isn't counted as an election.
    is_starting: bool,
    /// The most recent resignation, and when this server learned of it.
    resignation: Option<(Resignation, LocalTime)>,
    /// The recorded elections, oldest first.
    recent: VecDeque<Election>,
}

#[derive(Debug)]
struct Election {
    at: LocalTime,
    term: Term,
    cause: ElectionCause,
}

impl Elections {
    pub(crate) fn new(term: Term) -> Self {
        Elections { term, had_leader: false, is_starting: true, resignation: None, recent: VecDeque::new() }
    }

    /// Returns gauges for the number of recent unplanned elections, in total and by cause.
    pub(crate) fn gauges(&self, now: LocalTime) -> impl Iterator<Item = (String, u64)> {
        let recent = self.recent.iter().filter(move |election| now.since(election.at) < RECENT);
        let causes = recent.map(|election| election.cause);
        let all = causes.clone().filter(|cause| *cause != ElectionCause::Planned).count();
        let by_cause = ElectionCause::FAULTS.iter().map(move |(fault, name)| {
            (format!("recent_elections_{name}"), causes.clone().filter(|cause| cause == fault).count() as u64)
        });
        [("recent_elections".into(), all as u64)].into_iter().chain(by_cause)
    }

    pub(crate) fn on_resignation(&mut self, now: LocalTime, resignation: Resignation) {
        self.resignation = Some((resignation, now));
        // The successor's vote request uses another connection, so it may have arrived before the
        // resignation. If so, correct the cause that was recorded.
        if let Some(election) = self.recent.back_mut().filter(|last| last.term == resignation.term.next()) {
            election.cause = resignation.cause;
        }
    }

    /// Returns the reason that the leader of the latest term gave for resigning, if it still applies.
    fn announced_cause(&self, now: LocalTime) -> Option<ElectionCause> {
        let (Resignation { term, cause, .. }, at) = self.resignation?;
        // A resignation because of a lost quorum never expires, because a leader that stepped down for that
        // reason may not learn of the next term until much later.
        let is_current = cause == ElectionCause::QuorumLost || now.since(at) < HAND_OVER;
        (term == self.term && is_current).then_some(cause)
    }
}

/// Records the term and leader that Raft reported, and counts an election if the term is new.
pub(crate) fn on_role_changed(node: &mut Node, term: Term, leader: Option<ServerId>) {
    if term > node.elections.term {
        let election = Election { at: node.now, term, cause: cause_of_new_term(node) };
        let elections = &mut node.elections;
        if !core::mem::take(&mut elections.is_starting) {
            if elections.recent.len() == MAX_KEPT {
                elections.recent.pop_front();
            }
            elections.recent.push_back(election);
        }
        elections.term = term;
        elections.had_leader = false;
    }
    if leader.is_some() {
        node.elections.had_leader = true;
        node.elections.is_starting = false;
    }
}

fn cause_of_new_term(node: &Node) -> ElectionCause {
    if let Some(cause) = node.elections.announced_cause(node.now) {
        return cause;
    }
    let Some(raft) = &node.raft else { return ElectionCause::Other };
    if raft.began_by_transfer() {
        // The leader transferred leadership, but its reason didn't arrive.
        ElectionCause::Planned
    } else if node.elections.had_leader {
        ElectionCause::LeaderSilent
    } else if raft.last_write_time() > node.options.raft.election_timeout.0 {
        ElectionCause::SlowDisk
    } else {
        ElectionCause::NoWinner
    }
}

/// Tells the other members why this server is giving up leadership, if Raft just decided to do so.
pub(crate) fn announce_resignation(node: &mut Node) {
    if let Some(resignation) = node.raft.as_mut().and_then(Raft::take_resignation) {
        announce(node, resignation);
    }
}

/// Tells the other members that this server's disk failed, if this server is the leader.
pub(crate) fn on_disk_failed(node: &mut Node) {
    if let Some(term) = node.leads_in {
        announce(node, Resignation::new(term, ElectionCause::FailedDisk));
    }
}

fn announce(node: &mut Node, resignation: Resignation) {
    node.elections.on_resignation(node.now, resignation);
    let links: Vec<LinkId> = node.peers.outgoing.values().copied().collect();
    for link in links {
        node.send_message(link, ServerMessage::Resignation(resignation));
    }
}
