//! Compares the members' copies of all resources in the background, and reports any differences (M14).
//!
//! A *pass* covers all resources, and is divided into *rounds*. In each round, every member computes
//! checksums for one *page* of resources. All members do so after applying the same log entry, so the
//! comparison doesn't need to write to the log.
//!
//! The leader can't know which copy is right, so it never replaces a copy or transfers leadership.

mod verdict;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::comparison::{ChecksumReport, ChecksumRequest};
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{Index, LocalTime, MemberKind, ResourceId, ServerId};

use self::verdict::Verdict;
use super::Leader;
use crate::copies::checksums::Checksums;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::Notice;

/// The maximum delay between an election and the new leader's first pass.
const SHORT_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum pause between two passes, as a multiple of the time that the leader spent on the last pass.
const PASS_PAUSE_FACTOR: u32 = 100;
/// The minimum pause between two rounds, as a multiple of the time that the leader spent on the last round.
const ROUND_PAUSE_FACTOR: u32 = 10;
const MIN_ROUND_PAUSE: Duration = Duration::from_millis(50);
/// How long the leader waits for other members' reports after computing its own checksums. The time that its
/// own computation took is added to this. A member that misses the deadline is left out of the rest of the
/// pass.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The progress of the background comparison.
#[derive(Debug)]
pub(super) struct Comparison {
    /// The start time of the next round or, during a round, the deadline for the members' reports. `None`
    /// while the leader computes its own checksums, or if comparisons are disabled.
    pub(super) due: Option<LocalTime>,
    pass: Option<Pass>,
}

#[derive(Debug)]
struct Pass {
    begun: LocalTime,
    /// The members that took part in every round so far, including the leader.
    members: BTreeSet<ServerId>,
    /// The first resource of the current round, or of the next one if no round is in progress.
    first: ResourceId,
    /// The log index at which the current round compares the copies, and the reports received so far.
    round: Option<(Index, BTreeMap<ServerId, ChecksumReport>)>,
    /// The time that the leader spent on its latest page, and on all pages of this pass.
    work: (Duration, Duration),
    verdict: Verdict,
}

impl Comparison {
    pub(super) fn new(node: &Node) -> Self {
        let due = node.options.compare_interval.map(|interval| node.now + interval.min(SHORT_INTERVAL));
        Comparison { due, pass: None }
    }
}

impl Leader {
    /// Records a member's report if the current round is waiting for it. Returns whether the report was
    /// recorded.
    pub(crate) fn on_checksums(&mut self, from: ServerId, report: ChecksumReport) -> bool {
        let Some(Pass { members, first, round: Some((index, reports)), .. }) = &mut self.comparison.pass
        else {
            return false;
        };
        members.contains(&from)
            && (report.index, report.first) == (*index, *first)
            && reports.insert(from, report).is_none()
    }

    /// Starts or finishes a round if one is due. `since` is the index of the snapshot from which this server
    /// built its state.
    pub(crate) fn compare_copies(
        &mut self,
        node: &mut Node,
        state: HasState,
        checksums: &mut Checksums,
        since: Index,
    ) {
        if let Some(((report, took), own)) = checksums.own.take().zip(node.server())
            && self.on_checksums(own, report)
            && let Some(pass) = &mut self.comparison.pass
        {
            pass.work = (took, pass.work.1 + took);
            self.comparison.due = Some(node.now + REPORT_TIMEOUT + took);
        }
        let is_due = self.comparison.due.is_some_and(|due| due <= node.now);
        match &self.comparison.pass {
            Some(Pass { members, round: Some((_, reports)), .. })
                if is_due || reports.len() == members.len() =>
            {
                self.end_round(node, state);
            }
            _ if is_due => self.begin_round(node, state, checksums, since),
            _ => {}
        }
    }

    fn begin_round(&mut self, node: &mut Node, state: HasState, checksums: &mut Checksums, since: Index) {
        let Some(raft) = &node.raft else { return self.end_pass(node, Duration::ZERO) };
        let own = raft.server();
        let with_state =
            raft.configuration().members.iter().filter(|member| member.kind != MemberKind::Reserve);
        let pass = self.comparison.pass.get_or_insert_with(|| Pass {
            begun: node.now,
            members: with_state.map(|member| member.id).collect(),
            first: ResourceId(0),
            round: None,
            work: Default::default(),
            verdict: Verdict::default(),
        });
        pass.members.retain(|member| *member == own || node.peers.reaches(*member));
        if pass.members.len() < 2 || !pass.members.contains(&own) {
            return self.end_pass(node, Duration::ZERO);
        }
        // The request reaches each member before any entry after `index` does, so no member can have applied
        // past that index.
        let index = raft.last().index;
        let request = ChecksumRequest { index, first: pass.first, version: env!("CARGO_PKG_VERSION").into() };
        for link in
            Vec::from_iter(pass.members.iter().filter_map(|member| node.peers.outgoing.get(member).copied()))
        {
            node.send_message(link, ServerMessage::ChecksumRequest(request.clone()));
        }
        pass.round = Some((index, BTreeMap::new()));
        self.comparison.due = None;
        checksums.on_request(node, state, own, request, since);
    }

    fn end_round(&mut self, node: &mut Node, state: HasState) {
        let (Some(pass), Some(raft)) = (&mut self.comparison.pass, &node.raft) else {
            return self.end_pass(node, Duration::ZERO);
        };
        let own = raft.server();
        let mut reports = pass.round.take().map(|(_, reports)| reports).unwrap_or_default();
        reports.retain(|_, report| report.page.is_some());
        pass.members = reports.keys().copied().collect();
        let (latest, work) = pass.work;
        if pass.members.len() < 2 || !pass.members.contains(&own) {
            return self.end_pass(node, work);
        }
        let is_majority = |servers: &[ServerId]| raft.is_majority(|server| servers.contains(&server));
        let next = pass.verdict.add_round(&reports, own, &is_majority);
        for (resource, split) in pass.verdict.take_findings() {
            let path = node.machine.get_mut(state).digests().and_then(|digests| digests.path_of(resource));
            let path = path.unwrap_or_else(|| format!("resource {}, which the leader lacks", resource.0));
            if node.differences.record(node.now, &path, &split) {
                node.notice(Notice::CopyDiffers { path, split });
            }
        }
        match next {
            Some(next) if next > pass.first => {
                pass.first = next;
                self.comparison.due = Some(node.now + MIN_ROUND_PAUSE.max(latest * ROUND_PAUSE_FACTOR));
            }
            Some(_) => self.end_pass(node, work),
            None => self.conclude(node),
        }
    }

    /// Finishes a pass that covered all resources. An earlier difference is marked as resolved if this pass
    /// didn't find it again, provided that each member whose copy differed took part in the pass or left the
    /// cluster.
    fn conclude(&mut self, node: &mut Node) {
        let Some(Pass { begun, members, work: (_, work), .. }) = self.comparison.pass.take() else {
            return;
        };
        self.end_pass(node, work);
        node.stats.comparisons += 1;
        let Some(raft) = &node.raft else { return };
        let is_member = |server| raft.configuration().member(server).is_some();
        node.differences.settle(begun, |member| members.contains(&member) || !is_member(member));
    }

    /// Ends the current pass and schedules the next. `work` is the time that the leader spent on the pass.
    fn end_pass(&mut self, node: &Node, work: Duration) {
        let pause = node.options.compare_interval.map(|interval| interval.max(work * PASS_PAUSE_FACTOR));
        self.comparison.pass = None;
        self.comparison.due = pause.map(|pause| node.now + pause);
    }
}
