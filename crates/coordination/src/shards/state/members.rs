//! Handles processes that join and leave (L22).
//!
//! When a member's active process leaves, its oldest standby takes over. Without a standby, the member
//! becomes *absent*, and keeps its shards until it returns or its grace period expires.

use std::time::Duration;

use atomix_resource::{Apply, Caller, CommandContext, Context, Feature};

use super::{Member, MemberId, Process, Shards};
use crate::shards::layout::check_name;
use crate::shards::op::{
    Departure, Join, JoinWith, Key, Leave, Remove, Row, SetTerms, ShardsEvent, ShardsRefusal, Terms,
};
use crate::shards::{DATA_BYTES, MOST_MEMBERS};

/// The maximum number of processes. The limit lets every member have a second process, such as a standby or a
/// restarted instance that is waiting for its old session to expire.
const MAX_PROCESSES: usize = 2 * MOST_MEMBERS;

impl Process {
    pub(super) fn row(&self) -> Row {
        Row::Process { name: self.name.clone(), data: self.data.clone() }
    }

    fn bytes(&self) -> u32 {
        (self.name.len() + self.data.len()) as u32
    }
}

impl Shards {
    /// Returns the ID and the active process of the member with this name.
    fn member_named(&self, name: &str) -> Option<(MemberId, Option<Caller>)> {
        let (id, member) = self.members.iter().find(|(_, member)| member.name == name)?;
        Some((*id, member.process))
    }

    /// Records that `processes` left, and rebalances if any of them was its member's active process. A
    /// process that left still holds its shards until it releases them.
    pub(super) fn depart(
        &mut self,
        cx: &mut Context<'_>,
        processes: &[Caller],
        departure: Departure,
        has_lost_session: bool,
    ) {
        self.adopt_legacy_members(cx);
        let mut has_changed = false;
        for process in processes {
            let terms = self.supervision.terms.get(process).cloned();
            let Some(left) = self.mark_left(cx, *process) else { continue };
            if let Some((member, active)) = self.member_named(&left.name)
                && active == Some(*process)
            {
                let release = terms.as_ref().and_then(|(terms, _)| terms.release.as_deref());
                let may_return = if cx.is_on(Feature::ShardBounds) {
                    self.note_exit(cx, member, departure, has_lost_session);
                    !self.is_waiting(member)
                } else {
                    self.legacy_note_exit(cx, member, release, departure, has_lost_session);
                    !self.is_waiting(member) && !self.is_replaced(cx, member)
                };
                let has_grace = departure == Departure::Restart && may_return;
                let grace_ms = if has_grace { left.grace_ms } else { 0 };
                if let Some((terms, since)) = terms.filter(|_| departure == Departure::Restart) {
                    if cx.is_on(Feature::Evidence) {
                        self.note_end(cx.time(), member, terms.release);
                    } else {
                        let life = cx.time().since(since);
                        self.note_restart(cx, &left.name, life, terms.release);
                    }
                }
                self.vacate(cx, member, left.name, Duration::from_millis(grace_ms));
                has_changed = true;
            }
        }
        if has_changed {
            self.rebalance(cx);
        }
    }

    /// Marks a process as having left, and returns it. Returns `None` if the process is unknown or already
    /// left.
    fn mark_left(&mut self, cx: &mut Context<'_>, caller: Caller) -> Option<Process> {
        let process = self.processes.get_mut(&caller).filter(|process| !process.has_left)?;
        process.has_left = true;
        let process = process.clone();
        self.forget_if_gone(cx, caller);
        Some(process)
    }

    /// Makes the member's oldest standby its active process. Without a standby, the member becomes absent for
    /// `grace`, or is removed if `grace` is zero.
    fn vacate(&mut self, cx: &mut Context<'_>, member: MemberId, name: String, grace: Duration) {
        let standbys = self.processes.iter().filter(|(_, process)| !process.has_left && process.name == name);
        let process = standbys.min_by_key(|(_, process)| process.joined).map(|(caller, _)| *caller);
        if process.is_none() && grace.is_zero() {
            self.remove_member(cx, member);
            return self.note_departure(cx, member);
        }
        if let Some((_, since)) = process.and_then(|process| self.supervision.terms.get_mut(&process)) {
            *since = cx.time();
        }
        match process {
            Some(process) => {
                self.note_return(cx, &name, process);
                self.note_start(cx, member, process);
            }
            None => self.absences.set(cx, member, grace),
        }
        self.members.insert(member, Member { name, process });
    }

    pub(super) fn remove_member(&mut self, cx: &mut Context<'_>, member: MemberId) {
        self.absences.clear(cx, &member);
        self.members.remove(&member);
        self.newcomers_mut().note_removal(cx, member);
        self.supervision.health.arrivals.legacy.forget(cx, member);
    }

    /// Removes a process if it has left and no longer holds any shards.
    pub(super) fn forget_if_gone(&mut self, cx: &mut Context<'_>, caller: Caller) {
        let is_gone = |process: &&Process| process.has_left && process.grants == 0;
        let Some(process) = self.processes.get(&caller).filter(is_gone) else { return };
        self.process_bytes = self.process_bytes.saturating_sub(process.bytes());
        self.processes.remove(&caller);
        self.supervision.terms.remove(&caller);
        self.tell(cx, Key::Process(caller), None);
    }

    fn join(
        &mut self,
        cx: &mut CommandContext<'_>,
        Join { name, data, grace_ms }: Join,
        terms: Option<Terms>,
    ) -> Result<bool, ShardsRefusal> {
        if self.is_deleting {
            return Err(ShardsRefusal::Deleted);
        }
        check_name(&name)?;
        terms.iter().flat_map(|terms| &terms.release).try_for_each(|release| check_name(release))?;
        if data.len() > DATA_BYTES {
            return Err(ShardsRefusal::DataTooLarge);
        }
        let known = self.member_named(&name);
        if self.processes.len() >= MAX_PROCESSES || (known.is_none() && self.members.len() >= MOST_MEMBERS) {
            return Err(ShardsRefusal::TooManyMembers);
        }

        self.adopt_legacy_members(cx);
        let caller = cx.caller();
        let joined = cx.index();
        let process = Process { name: name.clone(), data, grace_ms, joined, has_left: false, grants: 0 };
        self.process_bytes = self.process_bytes.saturating_add(process.bytes());
        self.tell(cx, Key::Process(caller), Some(process.row()));
        self.processes.insert(caller, process);
        self.supervision.terms.extend(terms.map(|terms| (caller, (terms, cx.time()))));

        let (member, active) = known.unwrap_or((joined, None));
        if active.is_some() {
            return Ok(false);
        }
        self.absences.clear(cx, &member);
        self.note_return(cx, &name, caller);
        self.note_start(cx, member, caller);
        self.members.insert(member, Member { name: name.clone(), process: Some(caller) });
        if known.is_none() {
            self.note_newcomer(cx, &name, caller);
            let due = self.note_arrival(cx, member).then_some(member);
            self.rebalance_for(cx, Some(member), due.as_slice());
        } else {
            self.rebalance(cx);
        }
        Ok(true)
    }
}

impl Apply<Join> for Shards {
    fn apply(&mut self, cx: &mut CommandContext<'_>, join: Join) -> Result<bool, ShardsRefusal> {
        self.join(cx, join, None)
    }
}

impl Apply<JoinWith> for Shards {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        JoinWith { join, terms }: JoinWith,
    ) -> Result<bool, ShardsRefusal> {
        self.join(cx, join, Some(terms))
    }
}

impl Apply<SetTerms> for Shards {
    fn apply(&mut self, cx: &mut CommandContext<'_>, SetTerms { process, terms }: SetTerms) {
        let process = Caller { sequence: process, ..cx.caller() };
        if self.processes.contains_key(&process)
            && terms.release.iter().all(|release| check_name(release).is_ok())
        {
            self.supervision.terms.insert(process, (terms, cx.time()));
            self.set_deadlines(cx, process);
        }
    }
}

impl Apply<Leave> for Shards {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { process, departure }: Leave) {
        let process = Caller { sequence: process, ..cx.caller() };
        self.depart(cx, &[process], departure, false);
    }
}

impl Apply<Remove> for Shards {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Remove { name }: Remove) -> bool {
        self.adopt_legacy_members(cx);
        self.supervision.legacy.forgive(cx, &name);
        let Some((member, _)) = self.member_named(&name) else { return false };
        let named = self.processes.iter().filter(|(_, process)| process.name == name);
        for process in Vec::from_iter(named.map(|(caller, _)| *caller)) {
            if self.mark_left(cx, process).is_some() {
                cx.publish([process], &ShardsEvent::Removed { process: process.sequence });
            }
        }
        self.remove_member(cx, member);
        self.note_departure(cx, member);
        self.rebalance(cx);
        true
    }
}
