//! Finds a divergence in the digests that followers have sent, and chooses its remedy.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::digest::{DigestKey, DigestReport, Part};
use atomix_protocol::{Index, LinkId, LocalTime, ResourceId, ServerId};

use crate::digests::{DigestMap, bound};

/// How long a leader waits for the hashes of the other voters before it decides without them.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of differences with one follower that a leader looks at in one comparison.
const MAX_DIFFERENCES: usize = 1_000;
/// How often copies of one resource are replaced within [`SPAN`]. After that the resource stops.
const REPLACEMENTS: usize = 3;
const SPAN: Duration = Duration::from_secs(600);

/// What a leader knows of the copies of all followers.
#[derive(Debug, Default)]
pub(crate) struct DivergenceDetector {
    others: BTreeMap<ServerId, FollowerDigests>,
    /// When the first difference was found that is not decided yet.
    found: Option<LocalTime>,
    /// When copies of each resource were replaced.
    replacements: BTreeMap<ResourceId, Vec<LocalTime>>,
    /// Resources for which [`DivergenceDetector::compare_releases`] has returned a difference.
    reported: BTreeSet<ResourceId>,
}

/// What a leader knows of a follower's copies.
#[derive(Debug, Default)]
struct FollowerDigests {
    link: LinkId,
    program: u64,
    since: Index,
    through: Index,
    waits: bool,
    /// Hashes of the follower.
    traces: DigestMap,
    /// Hashes that were not compared yet.
    new: BTreeSet<DigestKey>,
    /// Hashes that differ from the leader's.
    differ: BTreeSet<DigestKey>,
    /// Whether the follower's state is to be replaced.
    diverged: bool,
}

/// The first difference between servers, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Divergence {
    pub(crate) key: DigestKey,
    pub(crate) remedy: Remedy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// These servers take the leader's state.
    Replace(Vec<ServerId>),
    /// The leader's copy differs from the majority's. One of these servers becomes the leader, and has the
    /// copy replaced.
    TransferLeadership(Vec<ServerId>),
    /// The resource stops, because no majority agrees, or because copies differ again and again. These
    /// servers take the leader's state.
    Stop(Vec<ServerId>),
}

/// A follower whose state is to be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DivergedFollower {
    pub(crate) server: ServerId,
    /// Set once the follower waits for a state. The state must be that of a later entry than this.
    pub(crate) behind: Option<Index>,
}

impl DivergenceDetector {
    /// Takes a follower's report. On a new link the follower sends all its hashes again. With another state
    /// or program, the earlier ones are void.
    pub(crate) fn hear(&mut self, from: ServerId, link: LinkId, report: DigestReport) {
        let DigestReport { program, since, through, waits, wrong, traces } = report;
        let same_state =
            self.others.remove(&from).filter(|known| known.program == program && known.since == since);
        // A new link does not make a wrong state right.
        let diverged = same_state.as_ref().is_some_and(|known| known.diverged);
        let mut follower = match same_state {
            Some(known) if known.link == link => known,
            _ => FollowerDigests { link, program, since, diverged, ..FollowerDigests::default() },
        };
        follower.through = through;
        follower.waits = waits;
        follower.diverged |= wrong;
        follower.new.extend(traces.iter().map(|(key, _)| *key));
        follower.traces.extend(traces);
        bound(&mut follower.traces);
        self.others.insert(from, follower);
    }

    /// Compares the new hashes with the leader's `hashes`, and decides on the first difference. Only equal
    /// programs are compared, since others may differ for good reason.
    pub(crate) fn judge(
        &mut self,
        hashes: &DigestMap,
        now: LocalTime,
        program: u64,
        applied: Index,
        own: ServerId,
        voters: &[ServerId],
    ) -> Option<Divergence> {
        let is_compared = |follower: &FollowerDigests| follower.program == program && !follower.diverged;
        for follower in self.others.values_mut().filter(|follower| is_compared(follower)) {
            follower.compare(hashes, applied);
        }
        let differing = self.others.values().filter(|follower| is_compared(follower));
        let keys: BTreeSet<DigestKey> =
            differing.flat_map(|follower| follower.differ.iter().take(MAX_DIFFERENCES)).copied().collect();
        if keys.is_empty() {
            self.found = None;
            return None;
        }
        let found = *self.found.get_or_insert(now);
        let is_late = now.since(found) >= REPORT_TIMEOUT;
        let remedy = |key: &DigestKey| Some((*key, self.remedy(hashes, key, program, own, voters, is_late)?));
        let decided: Vec<(DigestKey, Remedy)> = keys.iter().filter_map(remedy).collect();
        // A leader with a wrong copy would spread it with its state. So it transfers leadership before any
        // other state is replaced.
        let transfer = decided.iter().find(|(_, remedy)| matches!(remedy, Remedy::TransferLeadership(_)));
        let (key, remedy) = transfer.or(decided.first())?;
        let remedy = match remedy {
            Remedy::TransferLeadership(majority) => self.choose_leader(key, majority, &decided),
            remedy => remedy.clone(),
        };
        // The decision may rest on a later entry than the first one with a difference.
        let first = keys.iter().copied().find(|first| first.resource == key.resource)?;
        self.found = None;
        Some(Divergence { key: first, remedy: self.note_remedy(now, first.resource, remedy) })
    }

    /// Compares the replies, events and timers of followers that run another program. Their states may have
    /// other fields, and are not compared. Returns the first difference of each resource, once.
    ///
    /// No copy is replaced, because the leader can't tell which release is right.
    pub(crate) fn compare_releases(
        &mut self,
        hashes: &DigestMap,
        program: u64,
        applied: Index,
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

    /// Returns whether a follower that differs at `key` was never seen to have the leader's state of that
    /// resource. Then the difference is older than the processes that were compared.
    pub(crate) fn is_inherited(&self, hashes: &DigestMap, key: &DigestKey) -> bool {
        let is_state = |earlier: &DigestKey| earlier.resource == key.resource && earlier.part == Part::State;
        self.others.values().filter(|follower| follower.differ.contains(key)).any(|follower| {
            let mut earlier = follower.traces.range(..key);
            !earlier.any(|(earlier, hash)| is_state(earlier) && hashes.get(earlier) == Some(hash))
        })
    }

    /// Chooses the servers of a majority that have no other wrong copy. A server with one would transfer
    /// leadership in its turn, without end. If there is none, no server has a right state of everything, and
    /// the resource stops.
    fn choose_leader(
        &self,
        key: &DigestKey,
        majority: &[ServerId],
        decided: &[(DigestKey, Remedy)],
    ) -> Remedy {
        let is_wrong = |server: &ServerId| {
            let Some(follower) = self.others.get(server) else { return false };
            follower.diverged
                || decided.iter().any(|(key, remedy)| match remedy {
                    Remedy::TransferLeadership(majority) => {
                        follower.traces.contains_key(key) && !majority.contains(server)
                    }
                    Remedy::Replace(diverged) | Remedy::Stop(diverged) => diverged.contains(server),
                })
        };
        let leaders: Vec<ServerId> = majority.iter().copied().filter(|server| !is_wrong(server)).collect();
        if leaders.is_empty() {
            Remedy::Stop(self.differing(key))
        } else {
            Remedy::TransferLeadership(leaders)
        }
    }

    /// Returns the followers whose copies differ from the leader's, without those that are being replaced
    /// already.
    fn differing(&self, key: &DigestKey) -> Vec<ServerId> {
        let differing =
            self.others.iter().filter(|(_, follower)| follower.differ.contains(key) && !follower.diverged);
        differing.map(|(server, _)| *server).collect()
    }

    /// Returns the remedy for one difference, if the hashes known so far decide it.
    fn remedy(
        &self,
        hashes: &DigestMap,
        key: &DigestKey,
        program: u64,
        own: ServerId,
        voters: &[ServerId],
        is_late: bool,
    ) -> Option<Remedy> {
        let mut votes = BTreeMap::<u32, Vec<ServerId>>::new();
        let mut known = 0;
        let mut is_upgrade = false;
        for voter in voters {
            let traces = match self.others.get(voter) {
                _ if *voter == own => hashes,
                Some(follower) if follower.program == program => &follower.traces,
                other => {
                    is_upgrade |= other.is_some();
                    continue;
                }
            };
            if let Some(hash) = traces.get(key) {
                votes.entry(*hash).or_default().push(*voter);
                known += 1;
            }
        }
        // Voters with equal digests agree. At most one such group is a majority.
        match votes.into_values().find(|servers| servers.len() > voters.len() / 2) {
            Some(majority) if majority.contains(&own) => Some(Remedy::Replace(self.differing(key))),
            Some(majority) => Some(Remedy::TransferLeadership(majority)),
            // Some servers run another program during an upgrade. The decision waits until they run this one.
            None if is_upgrade => None,
            None if known == voters.len() || is_late => Some(Remedy::Stop(self.differing(key))),
            // The missing digests may still form a majority.
            None => None,
        }
    }

    fn note_remedy(&mut self, now: LocalTime, resource: ResourceId, remedy: Remedy) -> Remedy {
        let (Remedy::Replace(diverged) | Remedy::Stop(diverged)) = &remedy else { return remedy };
        for server in diverged {
            if let Some(follower) = self.others.get_mut(server) {
                follower.diverged = true;
            }
        }
        let times = self.replacements.entry(resource).or_default();
        times.retain(|time| now.since(*time) < SPAN);
        times.push(now);
        match remedy {
            Remedy::Replace(diverged) if times.len() > REPLACEMENTS => Remedy::Stop(diverged),
            remedy => remedy,
        }
    }

    /// Has the state of a follower replaced that the comparison of all resources has found wrong. Its next
    /// report voids that, if it has another state or program by then.
    pub(crate) fn mark_diverged(&mut self, server: ServerId, program: u64, since: Index) {
        let follower = self.others.entry(server).or_default();
        if (follower.program, follower.since) != (program, since) {
            *follower = FollowerDigests { program, since, ..FollowerDigests::default() };
        }
        follower.diverged = true;
    }

    /// Returns whether a difference was found that is not decided yet.
    pub(crate) fn is_undecided(&self) -> bool {
        self.found.is_some()
    }

    /// Returns whether a server's state is to be replaced.
    pub(crate) fn has_diverged(&self, server: ServerId) -> bool {
        self.others.get(&server).is_some_and(|follower| follower.diverged)
    }

    /// Returns the followers whose state is to be replaced.
    pub(crate) fn diverged(&self) -> impl Iterator<Item = DivergedFollower> + '_ {
        let diverged = self.others.iter().filter(|(_, follower)| follower.diverged);
        diverged.map(|(server, follower)| DivergedFollower {
            server: *server,
            behind: follower.waits.then_some(follower.through),
        })
    }
}

impl FollowerDigests {
    fn compare(&mut self, own: &DigestMap, applied: Index) {
        let FollowerDigests { traces, new, differ, .. } = self;
        new.retain(|key| match (own.get(key), traces.get(key)) {
            (Some(ours), Some(theirs)) => {
                if ours != theirs {
                    differ.insert(*key);
                }
                false
            }
            // The leader may not have applied the entry yet, or may hash a large state later.
            (None, Some(_)) => key.index > applied || key.part == Part::State,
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
        DigestKey { index: Index(index), resource: ResourceId(2), part: Part::State }
    }

    fn own() -> DigestMap {
        [(key(5), 1), (key(6), 1)].into()
    }

    fn report(through: u64, hash: u32) -> DigestReport {
        let traces = vec![(key(5), 1), (key(6), hash)];
        DigestReport { program: PROGRAM, through: Index(through), traces, ..DigestReport::default() }
    }

    /// Server 1 leads, and has the hash 1. The others have these, if they send one.
    fn judge(hashes: [Option<u32>; 2], after: Duration) -> (DivergenceDetector, Option<Remedy>) {
        let mut detector = DivergenceDetector::default();

        for (server, hash) in VOTERS[1..].iter().zip(hashes) {
            if let Some(hash) = hash {
                detector.hear(*server, LinkId(server.0), report(6, hash));
            }
        }
        let mut judge = |now| detector.judge(&own(), now, PROGRAM, Index(6), VOTERS[0], &VOTERS);
        let first = judge(LocalTime::ZERO);
        let divergence = first.or_else(|| judge(LocalTime::ZERO + after));
        assert!(
            divergence.as_ref().is_none_or(|divergence| divergence.key == key(6)),
            "the first that differs"
        );
        (detector, divergence.map(|divergence| divergence.remedy))
    }

    #[test]
    fn m6_the_odd_server_is_replaced_and_without_a_majority_the_resource_stops() {
        let [_, two, three] = VOTERS;
        for (hashes, expected) in [
            ([Some(1), Some(1)], None),
            ([Some(1), Some(9)], Some(Remedy::Replace(vec![three]))),
            ([Some(9), Some(1)], Some(Remedy::Replace(vec![two]))),
            ([Some(9), Some(9)], Some(Remedy::TransferLeadership(vec![two, three]))),
            ([Some(8), Some(9)], Some(Remedy::Stop(vec![two, three]))),
            ([Some(8), None], Some(Remedy::Stop(vec![two]))),
            ([Some(1), None], None),
        ] {
            assert_eq!(judge(hashes, REPORT_TIMEOUT).1, expected, "{hashes:?}");
        }
        assert_eq!(judge([Some(8), None], REPORT_TIMEOUT / 2).1, None, "the third may still send its hash");
    }

    /// It may have applied the entry, and hash its state later.
    #[test]
    fn m6_a_server_that_did_not_tell_a_hash_does_not_vote() {
        let (mut detector, _) = judge([Some(9), None], Duration::ZERO);
        detector.hear(VOTERS[2], LinkId(3), DigestReport { traces: vec![(key(5), 1)], ..report(6, 0) });
        let judge = |detector: &mut DivergenceDetector| {
            let divergence = detector.judge(&own(), LocalTime::ZERO, PROGRAM, Index(6), VOTERS[0], &VOTERS);
            divergence.map(|divergence| divergence.remedy)
        };
        assert_eq!(judge(&mut detector), None);
        detector.hear(VOTERS[2], LinkId(3), DigestReport { traces: vec![(key(6), 9)], ..report(6, 0) });
        assert_eq!(judge(&mut detector), Some(Remedy::TransferLeadership(vec![VOTERS[1], VOTERS[2]])));
    }

    /// Server 1 leads. It has a wrong copy of the second resource, and server 2 has one of the first.
    #[test]
    fn m6_leadership_does_not_go_to_a_server_with_another_wrong_copy() {
        let keys = [2, 3].map(|resource| DigestKey { resource: ResourceId(resource), ..key(5) });
        let traces = |hashes: [u32; 2]| keys.into_iter().zip(hashes).collect::<Vec<_>>();
        let judge = |third: [u32; 2]| {
            let mut detector = DivergenceDetector::default();
            let own = DigestMap::from_iter(traces([1, 9]));
            for (server, hashes) in [(VOTERS[1], [9, 1]), (VOTERS[2], third)] {
                detector.hear(
                    server,
                    LinkId(server.0),
                    DigestReport { traces: traces(hashes), ..report(5, 0) },
                );
            }
            detector.judge(&own, LocalTime::ZERO, PROGRAM, Index(5), VOTERS[0], &VOTERS)
        };
        let divergence = |remedy| Some(Divergence { key: keys[1], remedy });
        assert_eq!(judge([1, 1]), divergence(Remedy::TransferLeadership(vec![VOTERS[2]])));
    }

    #[test]
    fn m6_a_resource_stops_if_each_server_has_a_wrong_copy_of_another() {
        let keys = [2, 3, 4].map(|resource| DigestKey { resource: ResourceId(resource), ..key(5) });
        let traces = |wrong: usize| (0..3).map(|at| (keys[at], u32::from(at == wrong))).collect::<Vec<_>>();
        let mut detector = DivergenceDetector::default();
        let own = DigestMap::from_iter(traces(0));
        for (server, wrong) in [(VOTERS[1], 1), (VOTERS[2], 2)] {
            detector.hear(server, LinkId(server.0), DigestReport { traces: traces(wrong), ..report(5, 0) });
        }
        let divergence = detector.judge(&own, LocalTime::ZERO, PROGRAM, Index(5), VOTERS[0], &VOTERS);
        let stops = Remedy::Stop(vec![VOTERS[1], VOTERS[2]]);
        assert_eq!(divergence, Some(Divergence { key: keys[0], remedy: stops }));
    }

    #[test]
    fn m6_a_resource_whose_copies_are_replaced_again_and_again_stops() {
        let (mut detector, _) = judge([Some(1), Some(9)], REPORT_TIMEOUT);
        let judge = |detector: &mut DivergenceDetector| {
            let divergence = detector.judge(&own(), LocalTime::ZERO, PROGRAM, Index(6), VOTERS[0], &VOTERS);
            divergence.map(|divergence| divergence.remedy)
        };
        detector.hear(VOTERS[2], LinkId(4), report(6, 9));
        assert_eq!(
            (detector.diverged().count(), judge(&mut detector)),
            (1, None),
            "a new link, and the old state"
        );
        for round in 2..=REPLACEMENTS + 1 {
            let since = Index(round as u64);
            detector.hear(VOTERS[2], LinkId(3), DigestReport { since, ..report(6, 9) });
            assert_eq!(detector.diverged().count(), 0, "it has another state");
            let stops = matches!(judge(&mut detector), Some(Remedy::Stop(_)));
            assert_eq!(stops, round > REPLACEMENTS, "{round}");
        }
    }

    #[test]
    fn m10_other_replies_of_another_program_are_reported_once() {
        let effects = |index| DigestKey { part: Part::Effects, ..key(index) };
        let own = [(key(5), 1), (effects(6), 1), (effects(7), 1), (effects(8), 1)].into();
        let mut detector = DivergenceDetector::default();
        let mut hear = |traces| {
            detector.hear(VOTERS[1], LinkId(2), DigestReport { program: 8, traces, ..report(8, 0) });
            detector.compare_releases(&own, PROGRAM, Index(8))
        };
        assert_eq!(hear(vec![(key(5), 9), (effects(6), 1)]), [], "a state may have a new field");
        assert_eq!(hear(vec![(effects(7), 9)]), [(VOTERS[1], effects(7))]);
        assert_eq!(hear(vec![(effects(8), 9)]), []);
    }

    #[test]
    fn m10_copies_that_were_equal_have_not_inherited_their_difference() {
        let (mut detector, _) = judge([Some(8), Some(9)], REPORT_TIMEOUT);
        assert!(!detector.is_inherited(&own(), &key(6)));
        let restarted = DigestReport { since: Index(5), traces: vec![(key(6), 9)], ..report(6, 0) };
        detector.hear(VOTERS[2], LinkId(4), restarted);
        detector.judge(&own(), LocalTime::ZERO, PROGRAM, Index(6), VOTERS[0], &VOTERS);
        assert!(detector.is_inherited(&own(), &key(6)));
    }

    #[test]
    fn m6_other_programs_are_not_compared_and_nothing_stops_while_one_runs() {
        let mut detector = DivergenceDetector::default();

        let judge = |detector: &mut DivergenceDetector, now| {
            let divergence = detector.judge(&own(), now, PROGRAM, Index(6), VOTERS[0], &VOTERS);
            divergence.map(|divergence| divergence.remedy)
        };
        let late = LocalTime::ZERO + REPORT_TIMEOUT;
        detector.hear(VOTERS[1], LinkId(2), DigestReport { program: 8, ..report(6, 9) });
        assert_eq!((judge(&mut detector, LocalTime::ZERO), judge(&mut detector, late)), (None, None));
        detector.hear(VOTERS[2], LinkId(3), report(6, 9));
        assert_eq!((judge(&mut detector, LocalTime::ZERO), judge(&mut detector, late)), (None, None));
        detector.hear(VOTERS[1], LinkId(4), report(6, 1));
        assert_eq!(judge(&mut detector, late), Some(Remedy::Replace(vec![VOTERS[2]])));
    }
}
