//! Starts a round between heartbeats when a keep-alive would otherwise wait too long for one (S6).
//!
//! Clients don't know the heartbeat interval. If a long interval delayed their confirmations, they would
//! mistake a healthy leader for a frozen one, and their sessions' validity could run out.
//!
//! A session's first keep-alive doesn't wait at all, because the client can't use a lock until that keep-alive is
//! confirmed. This costs one round per session.

use core::time::Duration;

use atomix_protocol::{LocalTime, Round};

use super::Leader;
use crate::node::Node;

/// The longest time that a keep-alive waits for a round to start. This is half of the client's shortest
/// response timeout, which leaves the other half for the network. It is longer than the default heartbeat
/// interval, so with the default settings, only new sessions need an extra round.
const MAX_WAIT: Duration = Duration::from_millis(100);
/// The number of a session's first keep-alive.
const FIRST_CONTACT: u64 = 1;

/// A scheduled round, which all keep-alives that arrive before it starts will share.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExtraRound {
    at: LocalTime,
    /// The latest round when the newest keep-alive arrived. Only a later round can confirm that keep-alive.
    after: Round,
}

impl Leader {
    /// Schedules a round for a keep-alive that just arrived, unless the next heartbeat is due soon enough.
    pub(super) fn schedule_extra_round(&mut self, node: &Node, contact: u64) {
        let Some(raft) = &node.raft else { return };
        let at = match contact {
            FIRST_CONTACT => node.now,
            _ => self.next_extra_round().unwrap_or(node.now + MAX_WAIT),
        };
        // A leader's only Raft timer is the one for its next heartbeat.
        if raft.next_deadline().is_some_and(|heartbeat| heartbeat > at) {
            self.extra_round = Some(ExtraRound { at, after: raft.round() });
        }
    }

    /// Starts the scheduled round if it is due.
    pub(super) fn begin_extra_round(&mut self, node: &mut Node) {
        let Some(extra) = self.extra_round.take_if(|extra| extra.at <= node.now) else { return };
        let Some(raft) = &mut node.raft else { return };
        // Raft reuses a round that it hasn't sent yet. If that round started before the newest keep-alive
        // arrived, it can't confirm the keep-alive, so try again once it has been sent.
        if raft.begin_round(node.now).is_ok_and(|round| round == extra.after) {
            self.extra_round = Some(extra);
        }
    }

    /// Returns when the scheduled round is due. Unlike the leader's other deadlines, this one also applies
    /// during a state machine call (W1).
    pub(crate) fn next_extra_round(&self) -> Option<LocalTime> {
        self.extra_round.map(|extra| extra.at)
    }
}
