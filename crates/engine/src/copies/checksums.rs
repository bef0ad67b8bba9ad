//! Computes checksums of this server's resources for the leader's background comparison (M14).
//!
//! The leader's request specifies a log index. Immediately after applying that entry, this server takes a
//! cheap copy of some of its resources, and another thread hashes them. The resulting checksums are called a
//! *page*.

use core::time::Duration;

use atomix_protocol::comparison::{ChecksumReport, ChecksumRequest, Page};
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{Index, LocalTime, ServerId};

use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::Output;

/// The checksum requests that this server is working on.
#[derive(Debug, Default)]
pub(crate) struct Checksums {
    /// A request that is waiting for its entry to be applied, and the leader that sent it.
    waiting: Option<(ServerId, ChecksumRequest)>,
    /// The computation in progress: the leader that requested it, the report that will carry the checksums,
    /// and the start time.
    running: Option<(ServerId, ChecksumReport, LocalTime)>,
    /// A finished report that this server requested from itself as the leader, and how long it took to
    /// compute.
    pub(crate) own: Option<(ChecksumReport, Duration)>,
}

impl Checksums {
    /// Handles a request, replacing any request that is still waiting. `since` is the index of the snapshot
    /// from which this server built its state.
    pub(crate) fn on_request(
        &mut self,
        node: &mut Node,
        state: HasState,
        from: ServerId,
        request: ChecksumRequest,
        since: Index,
    ) {
        let is_leader = node.raft.as_ref().is_some_and(|raft| raft.leader() == Some(from));
        if !is_leader || request.version != env!("CARGO_PKG_VERSION") {
            return self.answer(node, from, report(node, &request, since), Duration::ZERO);
        }
        self.waiting = Some((from, request));
        self.on_applied(node, state, since);
    }

    /// Starts computing the checksums if the requested entry was just applied. If the state is already past
    /// that entry, or another computation is running, responds with a report that has no checksums.
    pub(crate) fn on_applied(&mut self, node: &mut Node, state: HasState, since: Index) {
        let is_due =
            |(_, request): &mut (_, ChecksumRequest)| request.index <= node.table.get(state).applied().0;
        let Some((leader, request)) = self.waiting.take_if(is_due) else { return };
        let report = report(node, &request, since);
        let is_possible = request.index == node.table.get(state).applied().0 && self.running.is_none();
        match node
            .machine
            .get_mut(state)
            .digests()
            .filter(|_| is_possible)
            .and_then(|digests| digests.checksums(request.first))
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
            node.send_message(link, ServerMessage::ChecksumReport(report));
        }
    }
}

/// Returns a report for `request` that doesn't contain a page.
fn report(node: &Node, request: &ChecksumRequest, since: Index) -> ChecksumReport {
    let ChecksumRequest { index, first, .. } = *request;
    ChecksumReport { index, first, program: node.options.program, since, page: None }
}
