//! Tells clients that this server won the election, using their spare connections (S18).

use core::time::Duration;
use std::collections::BTreeSet;

use atomix_protocol::client::ClientResponse;
use atomix_protocol::spares::Announcement;
use atomix_protocol::{LinkId, LocalTime};

use super::Leader;
use crate::connections::spares;
use crate::node::Node;

/// The maximum number of announcements in one batch. Each costs a system call, and sending thousands at once
/// would delay heartbeats.
const PER_ITERATION: usize = 256;
/// The minimum time between two batches of announcements.
const PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) struct Announcements {
    /// The spare connections that haven't been sent an announcement in this term.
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
    /// Schedules an announcement for a connection that became a spare after the election.
    pub(crate) fn on_spare(&mut self, id: LinkId) {
        self.announcements.links.insert(id);
    }

    /// Sends the next batch of announcements, if one is due.
    pub(super) fn announce(&mut self, node: &mut Node) {
        if self.announcements.next_deadline(node).is_none_or(|at| node.now < at) {
            return;
        }
        let Announcements { links, next_at } = &mut self.announcements;
        for id in core::iter::from_fn(|| links.pop_first()).take(PER_ITERATION) {
            if spares::is_idle(node, id) {
                node.respond(id, ClientResponse::Announcement(Announcement { term: self.term }));
            }
        }
        *next_at = node.now + PAUSE;
    }
}
