//! Remembers the divergent copies that this server found as the leader, so that `atomix doctor` can list
//! them.

use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::comparison::Difference;
use atomix_protocol::{LocalTime, ServerId};

/// The maximum number of differences to remember. The oldest are dropped first.
const MAX_KEPT: usize = 32;

/// Describes how the members' copies of one resource differ.
///
/// No side is known to be correct. A wrong state spreads through the leader's snapshots, so even a majority
/// can result from a single fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// The groups of members whose copies are equal, in ascending order.
    pub sides: Vec<Vec<ServerId>>,
    /// The members whose copies differ from the majority's. If no majority agrees, these are the members
    /// whose copies differ from the leader's.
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

/// The known differences, with at most one for each path, ordered by when they were last found.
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
    /// Records a difference. Returns `false` if the same split was already recorded as current.
    pub(crate) fn record(&mut self, now: LocalTime, path: &str, split: &Split) -> bool {
        let known = self.0.iter().position(|known| known.path == path).and_then(|place| self.0.remove(place));
        if self.0.len() == MAX_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(Record { path: path.into(), split: split.clone(), found: now, is_current: true });
        known.is_none_or(|known| !known.is_current || known.split != *split)
    }

    /// Marks as resolved each difference that was last found before `since`, provided that `is_settled`
    /// returns `true` for every member whose copy differed.
    pub(crate) fn settle(&mut self, since: LocalTime, is_settled: impl Fn(ServerId) -> bool) {
        for record in self.0.iter_mut().filter(|record| record.found < since) {
            record.is_current &= !record.split.odd.iter().all(|member| is_settled(*member));
        }
    }

    /// Marks all differences as no longer current, because only a leader would find out about a repair.
    pub(crate) fn on_step_down(&mut self) {
        self.0.iter_mut().for_each(|record| record.is_current = false);
    }

    /// Returns the number of copies that are currently known to differ.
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
