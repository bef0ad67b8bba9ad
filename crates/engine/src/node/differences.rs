//! The differences between copies that this server has found as a leader, for `atomix doctor`.

use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::comparison::Difference;
use atomix_protocol::{LocalTime, ServerId};

/// Maximum number of differences that a server remembers. The oldest ones go first.
const MAX_KEPT: usize = 32;

/// How the members' copies of one resource differ. No side is known to be right: members copy a wrong state with
/// the leader's snapshot, so even a majority may stem from one fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// The groups of members with equal copies, in ascending order.
    pub sides: Vec<Vec<ServerId>>,
    /// The members outside the side with a majority. Without one, those outside the leader's side.
    pub odd: Vec<ServerId>,
    /// Whether one side has a majority of the voters.
    pub has_majority: bool,
}

impl Split {
    /// Groups the members by the hashes of their copies.
    pub(crate) fn of<H: Ord>(
        hashes: &BTreeMap<ServerId, H>,
        leader: ServerId,
        is_majority: &dyn Fn(&[ServerId]) -> bool,
    ) -> Self {
        let mut groups = BTreeMap::<&H, Vec<ServerId>>::new();
        for (member, hash) in hashes {
            groups.entry(hash).or_default().push(*member);
        }
        let mut sides = Vec::from_iter(groups.into_values());
        sides.sort();
        let in_majority = sides.iter().find(|side| is_majority(side)).map(|side| side[0]);
        let usual = hashes.get(&in_majority.unwrap_or(leader));
        let odd = hashes.keys().copied().filter(|member| hashes.get(member) != usual).collect();
        Split { sides, odd, has_majority: in_majority.is_some() }
    }
}

/// Each path at most once, in the order in which the differences were last found.
#[derive(Debug, Default)]
pub(crate) struct Differences(VecDeque<Record>);

#[derive(Debug)]
struct Record {
    path: String,
    split: Split,
    found: LocalTime,
    is_current: bool,
}

impl Differences {
    /// Adds a difference. Returns false if it was known to be current, with these sides.
    pub(crate) fn record(&mut self, now: LocalTime, path: &str, split: &Split) -> bool {
        let known = self.0.iter().position(|known| known.path == path).and_then(|place| self.0.remove(place));
        if self.0.len() == MAX_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(Record { path: path.into(), split: split.clone(), found: now, is_current: true });
        known.is_none_or(|known| !known.is_current || known.split != *split)
    }

    /// Ends the differences that were last found before `since`, if all their odd members are settled.
    pub(crate) fn settle(&mut self, since: LocalTime, is_settled: impl Fn(ServerId) -> bool) {
        for record in self.0.iter_mut().filter(|record| record.found < since) {
            record.is_current &= !record.split.odd.iter().all(|member| is_settled(*member));
        }
    }

    /// Notes that this server no longer leads, so that it won't learn of a repair.
    pub(crate) fn on_step_down(&mut self) {
        self.0.iter_mut().for_each(|record| record.is_current = false);
    }

    /// Returns the number of odd copies that are known to exist.
    pub(crate) fn current(&self) -> u64 {
        self.0.iter().filter(|record| record.is_current).map(|record| record.split.odd.len() as u64).sum()
    }

    pub(crate) fn list(&self, now: LocalTime) -> Vec<Difference> {
        let all = self.0.iter().flat_map(|record| {
            record.split.odd.iter().map(move |member| Difference {
                member: *member,
                path: record.path.clone(),
                age: now.since(record.found),
                has_majority: record.split.has_majority,
                is_current: record.is_current,
            })
        });
        all.collect()
    }

    pub(crate) fn sides(&self) -> BTreeMap<String, Vec<Vec<ServerId>>> {
        self.0.iter().map(|record| (record.path.clone(), record.split.sides.clone())).collect()
    }
}
