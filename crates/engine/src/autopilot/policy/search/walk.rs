//! Follows the policy until it has nothing left to do, and keeps the shortest history that breaks each property.

use std::collections::BTreeMap;

use super::clusters::{Cluster, Roles};
use super::*;

#[derive(Default)]
pub(super) struct Walk {
    pub(super) views: u64,
    pub(super) steps: u64,
    /// For each broken property, the number of violations and the shortest history.
    faults: BTreeMap<&'static str, (u64, Vec<String>)>,
    /// The roles already checked for the current cluster.
    seen: BTreeSet<u64>,
    /// The steps that led to the current view.
    path: Vec<(Roles, Step)>,
    /// Whether to continue after a step that removes a member. An exhaustive search doesn't, because it has
    /// already covered the resulting smaller cluster.
    follows_removals: bool,
}

impl Walk {
    /// Starts from every assignment of roles, with every possible leader.
    pub(super) fn visit_all_roles(&mut self, cluster: &Cluster) {
        self.seen.clear();
        for mut number in 0..3_usize.pow(cluster.size() as u32) {
            let mut roles = Roles { kinds: Default::default(), leader: 0 };
            for kind in &mut roles.kinds[..cluster.size()] {
                *kind = Some([Voter, Learner, Reserve][number % 3]);
                number /= 3;
            }
            self.elect(cluster, roles);
        }
    }

    /// Starts from one assignment of roles, in which the first member leads.
    pub(super) fn visit_one(&mut self, cluster: &Cluster, kinds: &[MemberKind]) {
        self.seen.clear();
        self.follows_removals = true;
        self.visit(
            cluster,
            Roles { kinds: core::array::from_fn(|index| kinds.get(index).copied()), leader: 0 },
        );
    }

    pub(super) fn assert_no_faults(&self) {
        let reports = self.faults.iter().map(|(fault, (count, history))| {
            format!("{fault} ({count} times), for example:\n  {}\n", history.join("\n  "))
        });
        assert!(self.faults.is_empty(), "after {} views:\n{}", self.views, String::from_iter(reports));
    }

    fn elect(&mut self, cluster: &Cluster, roles: Roles) {
        for roles in (0..cluster.size()).map(|leader| Roles { leader, ..roles }) {
            if cluster.has_valid_leader(roles) {
                self.visit(cluster, roles);
            }
        }
    }

    fn visit(&mut self, cluster: &Cluster, roles: Roles) {
        if let Some(start) = self.path.iter().position(|(earlier, _)| *earlier == roles) {
            let cycle = self.path[start..].to_vec();
            return self.report("the policy never reaches a fixed point", cluster, &cycle, roles);
        }
        let digits = roles.kinds[..cluster.size()].iter().map(|kind| kind.map_or(0, |kind| kind as u64 + 1));
        if !self.seen.insert(digits.fold(roles.leader as u64, |key, digit| key * 8 + digit)) {
            return;
        }
        let view = cluster.view(roles);
        if !properties::has_responding_majority(&view) {
            return;
        }
        self.views += 1;
        let steps = view.steps();
        // The leader takes a less urgent step if consensus rejects the first one, so all of them must be safe.
        for step in &steps {
            self.steps += 1;
            let next = after(roles, *step);
            if let Some(fault) = properties::fault_of_step(&view, *step, &cluster.view(next)) {
                self.report(fault, cluster, &[(roles, *step)], next);
            }
        }
        match steps.first() {
            Some(step) => self.follow(cluster, roles, *step),
            None => {
                if let Some(fault) = properties::fault_at_rest(&view) {
                    self.report(fault, cluster, &[], roles);
                }
            }
        }
    }

    fn follow(&mut self, cluster: &Cluster, roles: Roles, step: Step) {
        if matches!(step.demote, Some((_, None))) && !self.follows_removals {
            return;
        }
        let next = after(roles, step);
        self.path.push((roles, step));
        if cluster.has_valid_leader(next) {
            self.visit(cluster, next);
        } else {
            self.elect(cluster, next);
        }
        self.path.pop();
    }

    fn report(&mut self, fault: &'static str, cluster: &Cluster, steps: &[(Roles, Step)], end: Roles) {
        let (count, shortest) = self.faults.entry(fault).or_default();
        *count += 1;
        if shortest.is_empty() || steps.len() + 1 < shortest.len() {
            let line =
                |(roles, step): &(Roles, Step)| format!("{}: {:?}", cluster.describe(*roles), step.reason);
            *shortest = steps.iter().map(line).chain([cluster.describe(end)]).collect();
        }
    }
}

fn after(mut roles: Roles, step: Step) -> Roles {
    for (ServerId(id), kind) in step.changes() {
        roles.kinds[id as usize - 1] = kind;
    }
    roles
}
