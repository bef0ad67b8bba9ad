//! Compares the members' copies of all resources, in the background, and reports those that differ (M14).
//!
//! A *pass* covers all resources, in *rounds* of one page each. All members compute the page of a round at the
//! same entry, so the comparison logs nothing.
//!
//! The leader neither replaces a copy nor hands over, because it can't know which copy is right.

mod verdict;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::comparison::{ChecksumReport, ChecksumRequest};
use atomix_protocol::handshake::UPGRADES;
use atomix_protocol::{Index, LinkId, LocalTime, MemberKind, ResourceId, ServerId};

use self::verdict::Verdict;
use super::Leader;
use crate::copies::checksums::Checksums;
use crate::node::Node;
use crate::output::{Notice, Output};

/// Maximum pause before the first pass of a leader.
const SHORT_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between two passes lasts at least this many times as long as the work of one.
const PASS_PAUSE_FACTOR: u32 = 100;
/// The same for the pause between two rounds.
const ROUND_PAUSE_FACTOR: u32 = 10;
const MIN_ROUND_PAUSE: Duration = Duration::from_millis(50);
/// How much longer than the leader a member may take for a page. A slower one misses the rest of the pass.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// What a leader keeps of its comparisons.
#[derive(Debug)]
pub(super) struct Comparison {
    /// When the next round begins, or when the current one ends without the missing reports.
    pub(super) due: Option<LocalTime>,
    pass: Option<Pass>,
}

#[derive(Debug)]
struct Pass {
    begun: LocalTime,
    /// The members that have taken part in each round, with the leader.
    members: BTreeSet<ServerId>,
    /// The resource at which the next or the current round begins.
    first: ResourceId,
    /// The entry of the current round, and its reports so far.
    round: Option<(Index, BTreeMap<ServerId, ChecksumReport>)>,
    /// The leader's time for its latest page, and for all.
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
    /// Takes a member's report. Returns whether the current round has waited for it.
    pub(crate) fn on_checksums(&mut self, from: ServerId, report: ChecksumReport) -> bool {
        let Some(Pass { members, first, round: Some((index, reports)), .. }) = &mut self.comparison.pass
        else {
            return false;
        };
        members.contains(&from)
            && (report.index, report.first) == (*index, *first)
            && reports.insert(from, report).is_none()
    }

    /// Begins or ends a round, if that is due. `since` is the index of the snapshot with which this state began.
    pub(crate) fn compare_copies(&mut self, node: &mut Node, checksums: &mut Checksums, since: Index) {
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
                self.end_round(node);
            }
            _ if is_due => self.begin_round(node, checksums, since),
            _ => {}
        }
    }

    fn begin_round(&mut self, node: &mut Node, checksums: &mut Checksums, since: Index) {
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
        pass.members.retain(|member| *member == own || link_to(node, *member).is_some());
        if pass.members.len() < 2 || !pass.members.contains(&own) {
            return self.end_pass(node, Duration::ZERO);
        }
        // The request reaches each member before any later entry does.
        let index = raft.last().index;
        let request = ChecksumRequest { index, first: pass.first, version: env!("CARGO_PKG_VERSION").into() };
        for link in Vec::from_iter(pass.members.iter().filter_map(|member| link_to(node, *member))) {
            node.push(Output::Send(link, request.encode()));
        }
        pass.round = Some((index, BTreeMap::new()));
        self.comparison.due = None;
        checksums.on_request(node, own, request, since);
    }

    fn end_round(&mut self, node: &mut Node) {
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
            let path = node.machine.traced().and_then(|traced| traced.path_of(resource));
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

    /// Ends a complete pass, and with it the differences that it has not found again.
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

    /// Plans the next pass, after one that has taken the leader this much `work`.
    fn end_pass(&mut self, node: &Node, work: Duration) {
        let pause = node.options.compare_interval.map(|interval| interval.max(work * PASS_PAUSE_FACTOR));
        self.comparison.pass = None;
        self.comparison.due = pause.map(|pause| node.now + pause);
    }
}

/// Returns the link on which a member gets this leader's entries, if it understands the request.
fn link_to(node: &Node, member: ServerId) -> Option<LinkId> {
    let link = *node.peers.outgoing.get(&member)?;
    (node.links.link(link)?.feature_level >= UPGRADES).then_some(link)
}
