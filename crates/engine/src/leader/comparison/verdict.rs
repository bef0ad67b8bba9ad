//! Compares the members' checksums to find out whose copies of a resource differ.

use std::collections::BTreeMap;

use atomix_protocol::comparison::ChecksumReport;
use atomix_protocol::{ResourceId, ServerId};

use crate::node::differences::Split;

/// The maximum number of differences that a pass reports for one member, because a single fault can affect
/// every resource.
const MAX_NAMED: usize = 4;

/// A resource whose copies differ, and which members agree with each other.
type Finding = (ResourceId, Split);

/// The differences found during one pass.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    findings: Vec<Finding>,
    /// The number of findings so far for each member whose copy differs.
    named: BTreeMap<ServerId, usize>,
}

impl Verdict {
    /// Compares the pages of one round (M14). Returns the first resource of the next round, or `None` if the
    /// pass is complete.
    pub(super) fn add_round(
        &mut self,
        reports: &BTreeMap<ServerId, ChecksumReport>,
        leader: ServerId,
        is_majority: &dyn Fn(&[ServerId]) -> bool,
    ) -> Option<ResourceId> {
        let pages = || reports.iter().filter_map(|(member, report)| Some((*member, report.page.as_ref()?)));
        // The members' pages may end at different resources, so compare only the range that all of them
        // cover.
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
            // Members that don't have the resource at all are grouped together, as if they had the same hash.
            let hashes = BTreeMap::from_iter(reports.keys().map(|member| (*member, values.get(member))));
            let split = Split::of(&hashes, leader, is_majority);
            if split.odd.iter().any(|member| self.named.get(member).is_none_or(|named| *named < MAX_NAMED)) {
                split.odd.iter().for_each(|member| *self.named.entry(*member).or_default() += 1);
                self.findings.push((resource, split));
            }
        }
        last.map(|last| ResourceId(last.0.saturating_add(1)))
    }

    /// Removes and returns the differences found since the last call.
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

    /// Server 1 leads, and servers 1 to 3 vote.
    fn judge(reports: Vec<ChecksumReport>) -> (Vec<Finding>, Option<ResourceId>) {
        let mut verdict = Verdict::default();
        let is_majority = |servers: &[ServerId]| servers.iter().filter(|server| server.0 <= 3).count() >= 2;
        let next = verdict.add_round(&(1..).map(ServerId).zip(reports).collect(), ServerId(1), &is_majority);
        (verdict.take_findings(), next)
    }

    #[test]
    fn m14_a_difference_names_all_sides() {
        let [one, other, third, none] = [&[(5, 1)][..], &[(5, 2)], &[(5, 3)], &[]];
        let ids = |servers: Vec<u64>| Vec::from_iter(servers.into_iter().map(ServerId));
        for (copies, sides, odd, has_majority) in [
            (&[one, one, other][..], vec![vec![1, 2], vec![3]], vec![3], true),
            (&[other, one, one], vec![vec![1], vec![2, 3]], vec![1], true),
            (&[one, none, one], vec![vec![1, 3], vec![2]], vec![2], true),
            (&[none, none, one], vec![vec![1, 2], vec![3]], vec![3], true),
            (&[one, one, one, other, other], vec![vec![1, 2, 3], vec![4, 5]], vec![4, 5], true),
            (&[one, other, third, one, one], vec![vec![1, 4, 5], vec![2], vec![3]], vec![2, 3], false),
            (&[one, other], vec![vec![1], vec![2]], vec![2], false),
        ] {
            let split = Split { sides: sides.into_iter().map(ids).collect(), odd: ids(odd), has_majority };
            let expected = (vec![(ResourceId(5), split)], None);
            assert_eq!(judge(copies.iter().map(|copies| report(copies)).collect()), expected, "{copies:?}");
        }
    }

    #[test]
    fn m14_only_what_all_pages_cover_is_compared() {
        let mut short = report(&[(5, 1)]);
        short.page.as_mut().unwrap().has_more = true;
        let reports = vec![report(&[(5, 1), (8, 1)]), report(&[(5, 1), (8, 2)]), short];
        assert_eq!(judge(reports), (vec![], Some(ResourceId(6))));
    }

    #[test]
    fn m14_a_programs_own_resources_are_compared_only_within_one_executable() {
        for (program, differences) in [(7, 2), (8, 1)] {
            let third = ChecksumReport { program, ..report(&[(5, 1), (OWN, 2)]) };
            let reports = vec![report(&[(5, 1), (OWN, 1)]), report(&[(5, 2), (OWN, 1)]), third];
            assert_eq!(judge(reports).0.len(), differences);
        }
    }
}
