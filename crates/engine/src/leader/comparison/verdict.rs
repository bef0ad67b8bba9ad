//! Finds out from the members' checksums which copies are wrong.

use std::collections::BTreeMap;

use atomix_protocol::comparison::ChecksumReport;
use atomix_protocol::{Index, ResourceId, ServerId};

/// Maximum number of differences of one member that a pass names. One cause can hit all resources.
const MAX_NAMED: usize = 4;

/// A member, the resource in which it differs, and whether a majority agrees on another copy.
type Finding = (ServerId, ResourceId, bool);

/// What the rounds of a pass have shown.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// The members that differ from a majority, each with its executable and the snapshot of its state.
    pub(super) wrong: BTreeMap<ServerId, (u64, Index)>,
    /// Whether some resource has no majority of equal copies. Then no member is known to be right.
    pub(super) is_undecided: bool,
    findings: Vec<Finding>,
    /// Number of findings for each member.
    named: BTreeMap<ServerId, usize>,
}

impl Verdict {
    /// Compares the pages of a round. Returns the resource at which the next round begins, if any is left.
    pub(super) fn add_round(
        &mut self,
        reports: &BTreeMap<ServerId, ChecksumReport>,
        leader: ServerId,
        is_majority: &dyn Fn(&[ServerId]) -> bool,
    ) -> Option<ResourceId> {
        self.is_undecided |= !is_majority(&Vec::from_iter(reports.keys().copied()));
        let pages = || reports.iter().filter_map(|(member, report)| Some((*member, report.page.as_ref()?)));
        // Pages may end at different resources. Only what all of them cover counts.
        let ends = pages().filter(|(_, page)| page.has_more);
        let last = ends.map(|(_, page)| page.checksums.last().map_or(ResourceId(0), |it| it.resource)).min();
        let program = reports.get(&leader).map_or(0, |report| report.program);
        let is_one_program = program != 0 && reports.values().all(|report| report.program == program);

        let mut copies = BTreeMap::<ResourceId, BTreeMap<ServerId, u32>>::new();
        for (member, page) in pages() {
            let covered = page.checksums.iter().filter(|it| last.is_none_or(|last| it.resource <= last));
            for checksum in covered.filter(|checksum| is_one_program || !checksum.is_own) {
                copies.entry(checksum.resource).or_default().insert(member, checksum.value);
            }
        }
        for (resource, values) in copies {
            if reports.keys().all(|member| values.get(member) == values.get(&leader)) {
                continue;
            }
            // The members that lack the resource form a group too.
            let mut groups = BTreeMap::<Option<&u32>, Vec<ServerId>>::new();
            reports.keys().for_each(|member| groups.entry(values.get(member)).or_default().push(*member));
            let majority = groups.iter().find(|(_, members)| is_majority(members)).map(|(value, _)| *value);
            self.is_undecided |= majority.is_none();
            let expected = majority.unwrap_or(values.get(&leader));
            for (member, report) in reports.iter().filter(|(member, _)| values.get(member) != expected) {
                if majority.is_some() {
                    self.wrong.insert(*member, (report.program, report.since));
                }
                let named = self.named.entry(*member).or_default();
                if *named < MAX_NAMED {
                    *named += 1;
                    self.findings.push((*member, resource, majority.is_some()));
                }
            }
        }
        last.map(|last| ResourceId(last.0.saturating_add(1)))
    }

    /// Takes the differences that were found since the last call.
    pub(super) fn take_findings(&mut self) -> Vec<Finding> {
        core::mem::take(&mut self.findings)
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::comparison::{Checksum, Page};

    use super::*;

    /// Resources from this one on are a program's own.
    const OWN: u64 = 100;

    fn report(copies: &[(u64, u32)]) -> ChecksumReport {
        let checksum = |&(id, value)| Checksum { resource: ResourceId(id), value, is_own: id >= OWN };
        let page = Page { checksums: copies.iter().map(checksum).collect(), has_more: false };
        ChecksumReport { program: 7, page: Some(page), ..ChecksumReport::default() }
    }

    /// Server 1 leads, and servers 1 to 3 vote. Returns the wrong servers, or `None` without a decision.
    fn judge(reports: Vec<ChecksumReport>) -> (Option<Vec<u64>>, Vec<Finding>, Option<ResourceId>) {
        let mut verdict = Verdict::default();
        let is_majority = |servers: &[ServerId]| servers.iter().filter(|server| server.0 <= 3).count() >= 2;
        let next = verdict.add_round(&(1..).map(ServerId).zip(reports).collect(), ServerId(1), &is_majority);
        let wrong = verdict.wrong.keys().map(|server| server.0).collect();
        ((!verdict.is_undecided).then_some(wrong), verdict.take_findings(), next)
    }

    #[test]
    fn m14_only_a_majority_of_the_voters_makes_a_copy_wrong() {
        let [right, other, third, none] = [&[(5, 1)][..], &[(5, 2)], &[(5, 3)], &[]];
        for (copies, wrong, named) in [
            (&[right, right, right][..], Some(vec![]), &[][..]),
            (&[right, right, other], Some(vec![3]), &[3]),
            (&[other, right, right], Some(vec![1]), &[1]),
            (&[right, none, right], Some(vec![2]), &[2]),
            (&[none, none, right], Some(vec![3]), &[3]),
            (&[right, right, right, other, other], Some(vec![4, 5]), &[4, 5]),
            (&[right, other, third], None, &[2, 3]),
            (&[right, other, third, right, right], None, &[2, 3]),
            (&[right, other], None, &[2]),
        ] {
            let finding = |server: &u64| (ServerId(*server), ResourceId(5), wrong.is_some());
            let expected = (wrong.clone(), named.iter().map(finding).collect(), None);
            assert_eq!(judge(copies.iter().map(|copies| report(copies)).collect()), expected, "{copies:?}");
        }
    }

    #[test]
    fn m14_only_what_all_pages_cover_is_compared() {
        let mut short = report(&[(5, 1)]);
        short.page.as_mut().unwrap().has_more = true;
        let reports = vec![report(&[(5, 1), (8, 1)]), report(&[(5, 1), (8, 2)]), short];
        assert_eq!(judge(reports), (Some(vec![]), vec![], Some(ResourceId(6))));
    }

    #[test]
    fn m14_a_programs_own_resources_are_compared_only_within_one_executable() {
        for (program, wrong) in [(7, vec![2, 3]), (8, vec![2])] {
            let third = ChecksumReport { program, ..report(&[(5, 1), (OWN, 2)]) };
            let reports = vec![report(&[(5, 1), (OWN, 1)]), report(&[(5, 2), (OWN, 1)]), third];
            assert_eq!(judge(reports).0, Some(wrong));
        }
    }
}
