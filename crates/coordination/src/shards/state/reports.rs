//! Read-only views of the state: queries, the participant list for operators, and the table of owners that
//! watchers copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use atomix_resource::{Answer, ClusterTime, Content, FAILING, Fact, Participants, QueryContext};

use super::health::{Case, Stage};
use super::{Member, Shards};
use crate::shards::layout::{Layout, ShardId, locate};
use crate::shards::op::{
    GetLayout, Inspect, Inspection, Key, MemberStatus, OwnerOfKey, OwnerOfShard, Ownership, Page, Presence,
    Row, ShardsEvent, Suspensions, Unwatch, Watch,
};

/// The maximum number of rows in a page. With the largest allowed member data, a page is about 1.2 MiB.
const PAGE_ROWS: usize = 512;
/// The maximum number of unowned shards that an inspection lists.
const MAX_UNOWNED: usize = 100;
/// Reported in place of a handler's error when a shard failed because its process exited.
const CRASH: &str = "the process or its session has ended";
/// The reason that is reported for a member that is waiting during a crash loop.
// Other versions match on "new members", so never reword it.
const CRASH_LOOP: &str = "new members keep ending early, so each waits two session timeouts for its shards";
/// The maximum number of shards that one entry for `atomix doctor` mentions by name.
const MAX_NAMED: usize = 8;

impl Shards {
    fn ownership(&self, shard: ShardId) -> Option<Ownership> {
        let grant = self.grants.get(&shard)?;
        let process = self.processes.get(&grant.process)?;
        let member = process.name.clone();
        let data = process.data.clone();
        Some(Ownership { shard, member, data, session: grant.process.session, token: grant.token })
    }

    /// Adds the holders and waiters to the participant list, followed by any problems and the watchers. The
    /// waiters are the standbys, and the processes that don't yet hold a shard that is assigned to them.
    pub(super) fn list_in(&self, list: &mut Participants) {
        for (shard, grant) in &self.grants {
            let name = self.processes.get(&grant.process).map_or("", |process| &process.name);
            let phase = if grant.is_recalled { ", stopping" } else { "" };
            let holder = list.holder(grant.process.session).detail(format!("shard {shard} as {name}{phase}"));
            holder.token(grant.token).since_entry(grant.token).revoked(grant.is_revoked);
        }
        for (shard, slot) in &self.slots {
            let Some(member) = self.assignee(shard).and_then(|member| self.members.get(&member)) else {
                continue;
            };
            let holder = self.grants.get(shard).map(|grant| grant.process);
            if let Some(process) = member.process.filter(|process| Some(*process) != holder) {
                let detail = format!("shard {shard} as {}", member.name);
                list.waiter(process.session).detail(detail).since_entry(slot.since);
            }
        }
        let active = BTreeMap::from_iter(self.members.values().map(|member| (&member.name, member.process)));
        for (caller, process) in &self.processes {
            if !process.has_left && active.get(&process.name) != Some(&Some(*caller)) {
                // Other versions match on "the name", so never reword it.
                let detail = format!("the name {}", process.name);
                list.waiter(caller.session).detail(detail).since_entry(process.joined);
            }
        }
        self.list_failures_in(list);
        self.list_idle_shards_in(list);
        self.watchers.list_in(list);
    }

    /// Lists the suspended members and the faulty shards, for `atomix doctor`.
    fn list_failures_in(&self, list: &mut Participants) {
        for (member, reason, since) in self.suspensions() {
            let Some(process) = member.process else { continue };
            let detail = format!("{FAILING}the member {} is suspended, because {reason}", member.name);
            list.waiter(process.session).detail(detail).since_time(since);
        }
        for (shard, case) in
            self.supervision.health.cases.iter().filter(|(_, case)| case.stage == Stage::Faulty)
        {
            // Each entry in the participant list needs a session, but this shard may have just crashed the
            // process that it ran in. In that case, use the session of any other process.
            let holder = self.intended_holder(shard).map(|(_, process)| process);
            let Some(process) = holder.or_else(|| self.processes.keys().next().copied()) else { continue };
            let error = case.error.as_deref().unwrap_or(CRASH);
            // Other versions match on "shard ", so never reword it.
            let detail = format!("{FAILING}shard {shard} failed on two members: {error}");
            list.waiter(process.session).detail(detail).since_time(case.since);
        }
    }

    /// Returns the reason why nobody is working on a shard, or `None` if there is nothing to report. If the
    /// shard keeps failing, the result includes the time of its last failure.
    fn idle_reason(&self, shard: &ShardId) -> Option<(&'static str, Option<ClusterTime>)> {
        let health = &self.supervision.health;
        if let Some(last) = health.cases.get(shard).and_then(Case::untested_failure) {
            return Some(("handlers or processes keep failing", Some(last)));
        }
        let member = self.assignee(shard)?;
        if self.members.get(&member)?.process.is_some() {
            None
        } else if self.newcomers().has_crashed(member) || self.suspects().has_crashed(member) {
            Some(("new members keep ending early", None))
        } else {
            (!health.ends.contains_key(&member)).then_some(("a member is still absent", None))
        }
    }

    /// Lists any crash loop, and the shards that no owner is working on, with one entry for each cause.
    /// `atomix doctor` recognizes these entries by their first words.
    fn list_idle_shards_in(&self, list: &mut Participants) {
        if let Some((member, process)) = self.waiting().find_map(|member| Some((member, member.process?))) {
            list.waiter(process.session).detail(format!("{FAILING}{CRASH_LOOP}, now {}", member.name));
        }
        // Each entry in the participant list needs a session, but an idle shard may have no process. Use the
        // session of an arbitrary process.
        let Some(process) = self.processes.keys().next() else { return };
        let mut causes = BTreeMap::<_, (Vec<_>, _)>::new();
        for shard in self.slots.keys() {
            let Some((cause, failure)) = self.idle_reason(shard) else { continue };
            let (shards, last) = causes.entry(cause).or_default();
            shards.push(shard);
            *last = failure.max(*last);
        }
        for (cause, (shards, last)) in causes {
            let named = Vec::from_iter(shards.iter().take(MAX_NAMED).map(ToString::to_string)).join(", ");
            let more = if shards.len() > MAX_NAMED { " and more" } else { "" };
            let part = format!("{} of {} shards", shards.len(), self.slots.len());
            let entry = list.waiter(process.session);
            // Other versions match on "no owner", so never reword it.
            entry.detail(format!("{FAILING}no owner is working on {part}, because {cause}: {named}{more}"));
            if let Some(last) = last {
                entry.since_time(last);
            }
        }
    }

    fn waiting(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|(id, _)| self.is_waiting(**id)).map(|(_, member)| member)
    }

    /// Returns the suspended members, each with the reason and the time when its suspension started.
    ///
    /// A member is suspended if its shards are all lent to other members, or if the legacy rules suspended
    /// it. Members that are waiting during a crash loop aren't included.
    fn suspensions(&self) -> Vec<(&Member, String, ClusterTime)> {
        let mut lent = BTreeMap::new();
        let mut in_use = BTreeSet::new();
        let has_cases = !self.supervision.health.cases.is_empty();
        for (shard, slot) in self.slots.iter().take_while(|_| has_cases) {
            match self.supervision.health.cases.get(shard) {
                Some(case) if matches!(case.stage, Stage::Lent(_)) => _ = lent.insert(slot.member, case),
                // A member counts as suspended if all of its shards are lent out. Ignore a faulty shard whose
                // handler returns errors, because it doesn't explain why the member's other shards failed. A
                // faulty shard that crashes the whole process could explain that, so its member isn't
                // reported as suspended.
                Some(case) if case.stage == Stage::Faulty && case.error.is_some() => {}
                _ => _ = in_use.insert(slot.member),
            }
        }
        let suspended = self.members.iter().filter_map(|(id, member)| {
            if let Some((reason, since)) = self.supervision.legacy.suspension_of(&member.name) {
                return Some((member, reason.to_owned(), since));
            }
            let case = lent.get(&Some(*id)).filter(|_| !in_use.contains(&Some(*id)))?;
            let error = case.error.as_deref().unwrap_or(CRASH);
            Some((member, format!("its shards run only at other members: {error}"), case.since))
        });
        suspended.collect()
    }

    fn member_statuses(&self, cx: &QueryContext) -> Vec<MemberStatus> {
        let status = |name: &str, presence, data| MemberStatus {
            name: name.into(),
            presence,
            data,
            standbys: 0,
            assigned: 0,
            owned: 0,
            stopping: 0,
            suspension: None,
        };
        let mut statuses = BTreeMap::new();
        for (id, member) in &self.members {
            let presence = match member.process {
                Some(process) => Presence::Active(process.session),
                None => Presence::Absent(self.absences.remaining(id, cx.time).unwrap_or_default()),
            };
            let process = member.process.and_then(|process| self.processes.get(&process));
            statuses.insert(&member.name, status(&member.name, presence, process.map(|it| it.data.clone())));
        }
        let active = BTreeMap::from_iter(self.members.values().map(|member| (&member.name, member.process)));
        for (caller, process) in &self.processes {
            let name = &process.name;
            let status = statuses.entry(name).or_insert_with(|| status(name, Presence::Leaving, None));
            status.standbys += u32::from(!process.has_left && active.get(name) != Some(&Some(*caller)));
        }
        for member in self.slots.keys().filter_map(|shard| self.members.get(&self.assignee(shard)?)) {
            statuses.entry(&member.name).and_modify(|status| status.assigned += 1);
        }
        for grant in self.grants.values() {
            let process = self.processes.get(&grant.process);
            if let Some(status) = process.and_then(|process| statuses.get_mut(&process.name)) {
                status.owned += 1;
                status.stopping += u32::from(grant.is_recalled || grant.is_revoked);
            }
        }
        statuses.into_values().collect()
    }
}

impl Answer<OwnerOfKey> for Shards {
    fn answer(&self, _: &QueryContext, OwnerOfKey { key }: OwnerOfKey) -> Option<Ownership> {
        self.ownership(locate(self.granted_count, &key)?)
    }
}

impl Answer<OwnerOfShard> for Shards {
    fn answer(&self, _: &QueryContext, OwnerOfShard { shard }: OwnerOfShard) -> Option<Ownership> {
        self.ownership(shard)
    }
}

impl Answer<Inspect> for Shards {
    fn answer(&self, cx: &QueryContext, _: Inspect) -> Inspection {
        let members = self.member_statuses(cx);
        let unowned = || self.slots.iter().filter(|(shard, _)| !self.grants.contains_key(*shard));
        let named = unowned().take(MAX_UNOWNED).map(|(shard, _)| {
            let member = self.assignee(shard).and_then(|member| self.members.get(&member));
            (shard.clone(), member.map(|member| member.name.clone()))
        });
        Inspection {
            shards: self.slots.len() as u32,
            owned: (self.slots.len() - unowned().count()) as u32,
            stopping: members.iter().map(|member| member.stopping).sum(),
            is_resizing: self.is_resizing(),
            members,
            unowned: named.collect(),
        }
    }
}

impl Answer<Suspensions> for Shards {
    fn answer(&self, _: &QueryContext, _: Suspensions) -> Vec<(String, String)> {
        let suspended =
            self.suspensions().into_iter().map(|(member, reason, _)| (member.name.clone(), reason));
        suspended.chain(self.waiting().map(|member| (member.name.clone(), CRASH_LOOP.into()))).collect()
    }
}

impl Answer<GetLayout> for Shards {
    fn answer(&self, _: &QueryContext, _: GetLayout) -> (Layout, bool) {
        self.exported()
    }
}

impl Answer<Page> for Shards {
    fn answer(&self, _: &QueryContext, Page { after }: Page) -> Vec<(Key, Row)> {
        let count = after.is_none().then_some((Key::Count, Row::Count(self.granted_count)));
        let (processes_from, grants_from) = match after {
            None | Some(Key::Count) => (Some(Unbounded), Unbounded),
            Some(Key::Process(process)) => (Some(Excluded(process)), Unbounded),
            Some(Key::Grant(shard)) => (None, Excluded(shard)),
        };
        let processes = processes_from.into_iter().flat_map(|from| self.processes.range((from, Unbounded)));
        let processes = processes.map(|(caller, process)| (Key::Process(*caller), process.row()));
        let grants = self.grants.range((grants_from, Unbounded));
        let grants = grants.map(|(shard, grant)| (Key::Grant(shard.clone()), grant.row()));
        count.into_iter().chain(processes).chain(grants).take(PAGE_ROWS).collect()
    }
}

impl Content for Shards {
    type Key = Key;
    type Value = Row;
    type Watch = Watch;
    type Unwatch = Unwatch;
    type Page = Page;

    fn watch() -> Watch {
        Watch {}
    }

    fn told(event: ShardsEvent) -> Fact<Key, Row> {
        match event {
            ShardsEvent::Changed(key, row) => Fact::Is(key, row),
            ShardsEvent::Deleted => Fact::End,
            _ => Fact::Nothing,
        }
    }

    fn is_last(page: &Vec<(Key, Row)>) -> bool {
        page.len() < PAGE_ROWS
    }
}
