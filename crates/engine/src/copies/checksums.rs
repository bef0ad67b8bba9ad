//! Checksums of this server's copies of all resources, for the leader's comparison (M14).
//!
//! The leader names an entry. Right after it, this server takes a cheap copy of some resources, and another
//! thread encodes them.

use core::time::Duration;

use atomix_protocol::comparison::{ChecksumReport, ChecksumRequest, Page};
use atomix_protocol::{Index, LocalTime, ServerId};

use crate::node::Node;
use crate::output::Output;

/// The requests that this server works on.
#[derive(Debug, Default)]
pub(crate) struct Checksums {
    /// The request that waits for its entry, with its leader.
    waiting: Option<(ServerId, ChecksumRequest)>,
    /// The report whose page another thread computes, with its leader and the start of that work.
    running: Option<(ServerId, ChecksumReport, LocalTime)>,
    /// The report for this server's own leadership, with the time that it has taken.
    pub(crate) own: Option<(ChecksumReport, Duration)>,
}

impl Checksums {
    /// Takes a request, in place of one that still waits. `since` is the index of the snapshot from which this
    /// server has built its state.
    pub(crate) fn on_request(
        &mut self,
        node: &mut Node,
        from: ServerId,
        request: ChecksumRequest,
        since: Index,
    ) {
        let is_leader = node.raft.as_ref().is_some_and(|raft| raft.leader() == Some(from));
        if !is_leader || request.version != env!("CARGO_PKG_VERSION") {
            return self.answer(node, from, report(node, &request, since), Duration::ZERO);
        }
        self.waiting = Some((from, request));
        self.on_applied(node, since);
    }

    /// Begins the work, if the state has reached the entry of the request.
    pub(crate) fn on_applied(&mut self, node: &mut Node, since: Index) {
        let is_due = |(_, request): &mut (_, ChecksumRequest)| request.index <= node.table.applied().0;
        let Some((leader, request)) = self.waiting.take_if(is_due) else { return };
        let report = report(node, &request, since);
        let is_possible = request.index == node.table.applied().0 && self.running.is_none();
        match node.machine.traced().filter(|_| is_possible).and_then(|traced| traced.checksums(request.first))
        {
            Some(work) => {
                self.running = Some((leader, report, node.now));
                node.push(Output::Checksums(work));
            }
            None => self.answer(node, leader, report, Duration::ZERO),
        }
    }

    pub(crate) fn on_computed(&mut self, node: &mut Node, page: Page) {
        if let Some((leader, report, begun)) = self.running.take() {
            self.answer(node, leader, ChecksumReport { page: Some(page), ..report }, node.now.since(begun));
        }
    }

    fn answer(&mut self, node: &mut Node, leader: ServerId, report: ChecksumReport, took: Duration) {
        if node.server() == Some(leader) {
            self.own = Some((report, took));
        } else if let Some(&link) = node.peers.outgoing.get(&leader) {
            node.push(Output::Send(link, report.encode()));
        }
    }
}

/// Returns a report without a page.
fn report(node: &Node, request: &ChecksumRequest, since: Index) -> ChecksumReport {
    let ChecksumRequest { index, first, .. } = *request;
    ChecksumReport { index, first, program: node.options.program, since, page: None }
}
