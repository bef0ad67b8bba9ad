//! Detects diverging copies of custom resources by comparing the followers' hashes with the leader's (M6).
//!
//! Each server hashes the effects and the state of a custom resource as it applies entries. When the hashes
//! differ, the servers that agree with each other form a *side*. The sides determine whether the leader only
//! reports the divergence or also stops the resource.
//!
//! In this module, `program` is the hash of a server's executable.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::digest::{DigestKey, DigestReport, Part};
use atomix_protocol::{EntryNumber, Index, LinkId, LocalTime, ResourceId, ServerId};

use crate::copies::digests::{DigestMap, bound};
use crate::node::differences::Split;

/// How long the leader waits for the remaining voters' hashes before it reports a divergence without them.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of differing hashes that the leader examines for one resource in one check.
const MAX_DIFFERENCES: usize = 1_000;
/// The minimum number of different hashes, or *sides*, before the leader stops a resource. Two aren't enough,
/// because a single faulty member can split the cluster in two if its snapshot was copied to other members.
const SIDES_FOR_STOP: usize = 3;

/// The hashes that the leader received from its followers, and the differences that it found in them.
#[derive(Debug, Default)]
pub(crate) struct DivergenceDetector {
    others: BTreeMap<ServerId, FollowerDigests>,
    /// For each resource with a difference that the leader hasn't acted on yet, the time when that difference
    /// was first found.
    found: BTreeMap<ResourceId, LocalTime>,
    /// The index of the last entry that this leader proposed to stop a diverged resource.
    pub(crate) last_stop: Index,
    /// The resources that [`DivergenceDetector::compare_releases`] already reported.
    reported: BTreeSet<ResourceId>,
}

/// The hashes received from one follower.
#[derive(Debug, Default)]
struct FollowerDigests {
    link: LinkId,
    program: u64,
    since: Index,
    digests: DigestMap,
    /// The hashes that haven't been compared with the leader's yet.
    new: BTreeSet<DigestKey>,
    /// The hashes that differ from the leader's, and that the leader hasn't acted on yet.
    differ: BTreeSet<DigestKey>,
    /// The resources for which the leader has already reported that this follower's copy differs from its
    /// own.
    named: BTreeSet<ResourceId>,
}

/// The leader's own hashes and the other inputs for comparing them with the followers'.
pub(crate) struct LeaderView<'a> {
    pub(crate) server: ServerId,
    pub(crate) program: u64,
    pub(crate) applied: EntryNumber,
    pub(crate) hashes: &'a DigestMap,
    pub(crate) voters: &'a [ServerId],
}

/// A difference between the copies of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Divergence {
    /// The first hash that differs.
    pub(crate) key: DigestKey,
    pub(crate) split: Split,
    /// Whether the resource must be stopped. This is the case if the servers have so many different copies
    /// that the resource's code is the likely cause.
    pub(crate) must_stop: bool,
    /// Whether the divergence involves a follower that wasn't reported for this resource before.
    pub(crate) is_new: bool,
}

impl LeaderView<'_> {
    /// Returns whether the servers in `side`, plus `more` additional voters, would be a majority of the
    /// voters.
    fn is_majority(&self, side: &[ServerId], more: usize) -> bool {
        self.voters.iter().filter(|voter| side.contains(voter)).count() + more > self.voters.len() / 2
    }

    /// Returns the number of voters that are missing from `split` because the leader has no comparable hash
    /// from them.
    fn silent(&self, split: &Split) -> usize {
        self.voters.iter().filter(|voter| !split.sides.iter().any(|side| side.contains(voter))).count()
    }

    /// Returns whether the resource must be stopped. That requires at least `SIDES_FOR_STOP` different
    /// hashes, none of which could be shared by a majority even if all remaining voters reported it.
    fn must_stop(&self, split: &Split) -> bool {
        let silent = self.silent(split);
        split.sides.len() >= SIDES_FOR_STOP && !split.sides.iter().any(|side| self.is_majority(side, silent))
    }
}

impl DivergenceDetector {
    /// Records the hashes in a follower's report.
    ///
    /// Discards the follower's earlier hashes if it now has a different executable or restored its state from
    /// another snapshot. Also discards them if it reconnected, because it then resends them all.
    pub(crate) fn hear(&mut self, from: ServerId, link: LinkId, report: DigestReport) {
        let DigestReport { program, since, digests, .. } = report;
        let follower = self.others.entry(from).or_default();
        if (follower.link, follower.program, follower.since) != (link, program, since) {
            *follower = FollowerDigests { link, program, since, ..FollowerDigests::default() };
        }
        follower.new.extend(digests.iter().map(|(key, _)| *key));
        follower.digests.extend(digests);
        bound(&mut follower.digests);
    }

    /// Compares the followers' new hashes with the leader's, and returns the divergences that are new or that
    /// require a stop. Ignores hashes for which `matters` returns `false`.
    ///
    /// Only followers that run the leader's executable are compared, because the others may differ
    /// legitimately (M6).
    pub(crate) fn judge(
        &mut self,
        now: LocalTime,
        view: &LeaderView<'_>,
        matters: &dyn Fn(&DigestKey) -> bool,
    ) -> Vec<Divergence> {
        let mut differing = BTreeMap::<ResourceId, BTreeSet<DigestKey>>::new();
        for follower in self.others.values_mut().filter(|follower| follower.program == view.program) {
            follower.compare(view.hashes, view.applied);
            let FollowerDigests { digests, differ, .. } = follower;
            differ.retain(|key| view.hashes.contains_key(key) && digests.contains_key(key) && matters(key));
            for key in differ.iter() {
                differing.entry(key.resource).or_default().insert(*key);
            }
        }
        self.found.retain(|resource, _| differing.contains_key(resource));
        differing.values().filter_map(|keys| self.judge_resource(now, view, keys)).collect()
    }

    /// Decides what to do about the differing hashes of one resource. Returns `None` if there is nothing new
    /// to report, or if the leader should keep waiting for hashes that could change the outcome.
    fn judge_resource(
        &mut self,
        now: LocalTime,
        view: &LeaderView<'_>,
        keys: &BTreeSet<DigestKey>,
    ) -> Option<Divergence> {
        let key = *keys.first()?;
        let is_late = now.since(*self.found.entry(key.resource).or_insert(now)) >= REPORT_TIMEOUT;
        // A later entry may be more conclusive than the first one that differs, so use the best evidence.
        let splits = keys.iter().take(MAX_DIFFERENCES).map(|key| self.split(view, key));
        let is_decided = |split: &Split| split.has_majority || view.silent(split) == 0;
        let split = splits.max_by_key(|split| (view.must_stop(split), is_decided(split)))?;
        let must_stop = view.must_stop(&split);
        if !(must_stop || is_decided(&split) || is_late) {
            return None;
        }
        self.found.remove(&key.resource);
        let mut is_new = false;
        for follower in self.others.values_mut() {
            for key in keys {
                is_new |= follower.differ.remove(key) && follower.named.insert(key.resource);
            }
        }
        (must_stop || is_new).then_some(Divergence { key, split, must_stop, is_new })
    }

    /// Groups the servers by their hash for `key`. Includes only the leader and the followers that are
    /// running the same executable as the leader.
    fn split(&self, view: &LeaderView<'_>, key: &DigestKey) -> Split {
        let followers = self.others.iter().filter(|(_, follower)| follower.program == view.program);
        let all = followers
            .map(|(server, follower)| (*server, &follower.digests))
            .chain([(view.server, view.hashes)]);
        let hashes =
            BTreeMap::from_iter(all.filter_map(|(server, digests)| Some((server, *digests.get(key)?))));
        Split::of(&hashes, view.server, &|side| view.is_majority(side, 0))
    }

    /// Discards the hashes of servers that left the cluster.
    pub(crate) fn retain_members(&mut self, is_member: impl Fn(ServerId) -> bool) {
        self.others.retain(|server, _| is_member(*server));
    }

    /// For followers that are running a different executable, compares their responses, events and timers
    /// with the leader's (M10). Returns only the first difference for each resource, and never returns it
    /// twice.
    ///
    /// States aren't compared, because another release may have different fields.
    pub(crate) fn compare_releases(
        &mut self,
        hashes: &DigestMap,
        program: u64,
        applied: EntryNumber,
    ) -> Vec<(ServerId, DigestKey)> {
        let mut differences = Vec::new();
        for (server, follower) in self.others.iter_mut().filter(|(_, follower)| follower.program != program) {
            follower.new.retain(|key| key.part == Part::Effects);
            follower.compare(hashes, applied);
            let differ = core::mem::take(&mut follower.differ).into_iter();
            differences
                .extend(differ.filter(|key| self.reported.insert(key.resource)).map(|key| (*server, key)));
        }
        differences
    }

    /// Returns whether the divergence probably predates the running processes. This is the case if some
    /// follower differs at `key`, and none of its earlier state hashes for that resource matched the
    /// leader's.
    pub(crate) fn is_inherited(&self, hashes: &DigestMap, key: &DigestKey) -> bool {
        let is_state = |earlier: &DigestKey| earlier.resource == key.resource && earlier.part == Part::State;
        let differs = |follower: &&FollowerDigests| {
            follower.digests.get(key).is_some_and(|hash| hashes.get(key) != Some(hash))
        };
        self.others.values().filter(differs).any(|follower| {
            let mut earlier = follower.digests.range(..key);
            !earlier.any(|(earlier, hash)| is_state(earlier) && hashes.get(earlier) == Some(hash))
        })
    }

    /// Returns whether the leader found a difference and is still waiting for more hashes.
    pub(crate) fn is_undecided(&self) -> bool {
        !self.found.is_empty()
    }
}

impl FollowerDigests {
    fn compare(&mut self, own: &DigestMap, applied: EntryNumber) {
        let FollowerDigests { digests, new, differ, .. } = self;
        new.retain(|key| match (own.get(key), digests.get(key)) {
            (Some(ours), Some(theirs)) => {
                if ours != theirs {
                    differ.insert(*key);
                }
                false
            }
            // Keep the hash for later if the leader hasn't applied its entry yet.
            (None, Some(_)) => key.index > applied,
            (_, None) => false,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROGRAM: u64 = 7;
    const VOTERS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];

    fn key(index: u64) -> DigestKey {
        DigestKey { index: EntryNumber(index), resource: ResourceId(2), part: Part::State }
    }

    fn own() -> DigestMap {
        [(key(5), 1), (key(6), 1)].into()
    }

    fn report(through: u64, hash: u32) -> DigestReport {
        let digests = vec![(key(5), 1), (key(6), hash)];
        DigestReport { program: PROGRAM, through: Index(through), digests, ..DigestReport::default() }
    }

    /// Servers 2 and 3 send these hashes, if any.
    fn hear(hashes: [Option<u32>; 2]) -> DivergenceDetector {
        let mut detector = DivergenceDetector::default();
        for (server, hash) in VOTERS[1..].iter().zip(hashes) {
            if let Some(hash) = hash {
                detector.hear(*server, LinkId(server.0), report(6, hash));
            }
        }
        detector
    }

    fn view(hashes: &DigestMap) -> LeaderView<'_> {
        LeaderView { server: VOTERS[0], program: PROGRAM, applied: EntryNumber(6), hashes, voters: &VOTERS }
    }

    /// Server 1 leads, and has the hash 1. Returns the sides, and whether the resource stops.
    fn judge(detector: &mut DivergenceDetector, after: Duration) -> Option<(Vec<Vec<u64>>, bool)> {
        let found = detector.judge(LocalTime::ZERO + after, &view(&own()), &|_| true).pop()?;
        assert_eq!(found.key, key(6), "the first that differs");
        let sides = found.split.sides.iter().map(|side| Vec::from_iter(side.iter().map(|server| server.0)));
        Some((sides.collect(), found.must_stop))
    }

    #[test]
    fn m6_all_sides_are_reported_and_one_wrong_copy_stops_nothing() {
        for (hashes, expected) in [
            ([Some(1), Some(1)], None),
            ([Some(1), None], None),
            ([Some(1), Some(9)], Some((vec![vec![1, 2], vec![3]], false))),
            ([Some(9), Some(9)], Some((vec![vec![1], vec![2, 3]], false))),
            ([Some(8), Some(9)], Some((vec![vec![1], vec![2], vec![3]], true))),
        ] {
            assert_eq!(judge(&mut hear(hashes), Duration::ZERO), expected, "{hashes:?}");
        }
        let two_voters = &VOTERS[..2];
        let found = hear([Some(8), None]).judge(
            LocalTime::ZERO,
            &LeaderView { voters: two_voters, ..view(&own()) },
            &|_| true,
        );
        assert!(matches!(found[..], [Divergence { must_stop: false, .. }]), "{found:?}");
    }

    #[test]
    fn m6_a_voter_that_is_silent_or_runs_another_program_is_on_no_side() {
        for third in
            [DigestReport { digests: vec![], ..report(6, 9) }, DigestReport { program: 8, ..report(6, 9) }]
        {
            let mut detector = hear([Some(8), None]);
            detector.hear(VOTERS[2], LinkId(3), third);
            assert_eq!(judge(&mut detector, Duration::ZERO), None, "the third may still send its hash");
            assert_eq!(judge(&mut detector, REPORT_TIMEOUT), Some((vec![vec![1], vec![2]], false)));
            detector.hear(VOTERS[2], LinkId(4), report(6, 9));
            assert_eq!(judge(&mut detector, REPORT_TIMEOUT), Some((vec![vec![1], vec![2], vec![3]], true)));
        }
    }

    #[test]
    fn m6_a_lasting_difference_is_reported_once() {
        let mut detector = hear([Some(1), Some(9)]);
        assert!(judge(&mut detector, Duration::ZERO).is_some());
        detector.hear(VOTERS[2], LinkId(3), report(6, 9));
        assert_eq!(judge(&mut detector, Duration::ZERO), None);
        assert!(!detector.is_undecided());
    }

    #[test]
    fn m6_hashes_from_before_a_stop_do_not_stop_the_resource_again() {
        let mut detector = hear([Some(8), Some(9)]);
        assert!(detector.judge(LocalTime::ZERO, &view(&own()), &|key| key.index > EntryNumber(6)).is_empty());
        assert!(!detector.is_undecided());
    }

    #[test]
    fn m10_other_replies_of_another_program_are_reported_once() {
        let effects = |index| DigestKey { part: Part::Effects, ..key(index) };
        let own = [(key(5), 1), (effects(6), 1), (effects(7), 1), (effects(8), 1)].into();
        let mut detector = DivergenceDetector::default();
        let mut hear = |digests| {
            detector.hear(VOTERS[1], LinkId(2), DigestReport { program: 8, digests, ..report(8, 0) });
            detector.compare_releases(&own, PROGRAM, EntryNumber(8))
        };
        assert_eq!(hear(vec![(key(5), 9), (effects(6), 1)]), [], "a state may have a new field");
        assert_eq!(hear(vec![(effects(7), 9)]), [(VOTERS[1], effects(7))]);
        assert_eq!(hear(vec![(effects(8), 9)]), []);
    }

    #[test]
    fn m10_copies_that_were_equal_have_not_inherited_their_difference() {
        let mut detector = hear([Some(8), Some(9)]);
        assert!(!detector.is_inherited(&own(), &key(6)));
        let restarted = DigestReport { since: Index(5), digests: vec![(key(6), 9)], ..report(6, 0) };
        detector.hear(VOTERS[2], LinkId(4), restarted);
        assert!(detector.is_inherited(&own(), &key(6)));
    }
}
