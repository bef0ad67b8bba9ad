//! Shrinks a failing plan to a smaller one that still fails.
//!
//! The search removes whole classes of faults, and then ever smaller groups of individual faults (delta
//! debugging). It also tries a shorter run, fewer servers and clients, and shorter faults.

use crate::sim::faults::Class;
use crate::sim::run::plan::Plan;
use crate::sim::run::settings::MILLISECOND;

/// Shrinks a failing plan, and returns the smallest plan that it finds that still fails.
///
/// `fails` must run the plan that it is given and return whether the same check fails. It can return `None`
/// to stop the search.
pub fn shrink(plan: &Plan, mut fails: impl FnMut(&Plan) -> Option<bool>) -> Plan {
    let mut search = Search { best: plan.clone(), fails: &mut fails };
    // The last reduction may make an earlier one possible.
    while search.round() == Some(true) {}
    search.best
}

/// The search. Its methods return `None` when it must stop.
struct Search<'a> {
    best: Plan,
    fails: &'a mut dyn FnMut(&Plan) -> Option<bool>,
}

impl Search<'_> {
    /// Tries all reductions. Returns whether the plan has become smaller.
    fn round(&mut self) -> Option<bool> {
        let before = self.best.clone();
        // First removes all permanent classes at once, then single classes.
        let constant: Vec<Class> = before.classes().into_iter().filter(|class| class.is_constant()).collect();
        for classes in std::iter::once(&constant[..]).chain(before.classes().chunks(1)) {
            self.attempt(|plan| *plan = plan.clone().without(classes))?;
        }
        if before.settings().is_ok_and(|settings| !settings.crowd().is_empty()) {
            self.attempt(|plan| drop(plan.settings.insert("crowd".into(), 0_u8.into())))?;
        }
        self.drop_faults()?;
        let last = self.best.faults.last().map_or(0, |fault| fault.at) + MILLISECOND;
        for until in [last, before.until / 2, before.until / 4 * 3] {
            self.attempt(|plan| plan.until = plan.until.min(until))?;
        }
        while self.best.events > 100 && self.attempt(|plan| plan.events /= 2)? {}
        let settings = before.settings().ok()?;
        for (name, most) in [("servers", settings.servers), ("clients", settings.clients)] {
            for count in 1..most as u8 {
                if self.attempt(|plan| drop(plan.settings.insert(name.into(), count.into())))? {
                    break;
                }
            }
        }
        self.drop_faults()?;
        for at in 0..self.best.faults.len() {
            let Some(shorter) = self.best.faults[at].fault.shorter() else { continue };
            self.attempt(|plan| plan.faults[at].fault = shorter)?;
        }
        Some(self.best != before)
    }

    /// Keeps a reduction if the plan still fails. Returns whether it does.
    fn attempt(&mut self, reduce: impl FnOnce(&mut Plan)) -> Option<bool> {
        let mut smaller = self.best.clone();
        reduce(&mut smaller);
        let failed = smaller != self.best && (self.fails)(&smaller)?;
        if failed {
            self.best = smaller;
        }
        Some(failed)
    }

    /// Removes parts of the fault list. The parts become smaller.
    fn drop_faults(&mut self) -> Option<()> {
        let mut size = self.best.faults.len();
        while size > 0 {
            // Starts at the end, because the last faults are least likely to influence the others.
            for end in (1..=self.best.faults.len()).rev().step_by(size) {
                let from = end.saturating_sub(size);
                self.attempt(|plan| drop(plan.faults.drain(from..(from + size).min(plan.faults.len()))))?;
            }
            size /= 2;
        }
        Some(())
    }
}
