//! A new leader announces itself on the spare connections of clients (S18).

use core::time::Duration;
use std::collections::BTreeSet;

use atomix_protocol::spares::Announcement;
use atomix_protocol::{LinkId, LocalTime};

use super::Leader;
use crate::connections::spares;
use crate::node::Node;
use crate::output::Output;

/// Maximum number of announcements in one turn. Each costs a system call, and heartbeats must not wait for thousands.
const PER_TURN: usize = 256;
/// Minimum time between two such turns.
const PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) struct Announcements {
    /// Spares that have had no announcement in this term.
    links: BTreeSet<LinkId>,
    next_at: LocalTime,
}

impl Announcements {
    pub(super) fn new(node: &Node) -> Self {
        Announcements { links: node.links.spares.ids().collect(), next_at: node.now }
    }

    pub(super) fn next_deadline(&self, node: &Node) -> Option<LocalTime> {
        (!self.links.is_empty() && node.is_established()).then_some(self.next_at)
    }
}

impl Leader {
    /// Notes a link that has become a spare since the election.
    pub(crate) fn on_spare(&mut self, id: LinkId) {
        self.announcements.links.insert(id);
    }

    /// Sends the announcements that are due.
    pub(super) fn announce(&mut self, node: &mut Node) {
        if self.announcements.next_deadline(node).is_none_or(|at| node.now < at) {
            return;
        }
        let Announcements { links, next_at } = &mut self.announcements;
        let frame = Announcement { term: self.term }.encode();
        for id in core::iter::from_fn(|| links.pop_first()).take(PER_TURN) {
            if spares::is_idle(node, id) {
                node.push(Output::Send(id, frame.clone()));
            }
        }
        *next_at = node.now + PAUSE;
    }
}
