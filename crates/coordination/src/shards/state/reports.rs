//! Queries, the list for operators, and the table of owners that watchers copy.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use atomix_resource::{Answer, Content, FAILING, Fact, Participants, QueryContext};

use super::Shards;
use crate::shards::layout::{Layout, ShardId, locate};
use crate::shards::op::{
    GetLayout, Inspect, Inspection, Key, MemberStatus, OwnerOfKey, OwnerOfShard, Ownership, Page, Presence,
    Row, ShardsEvent, Suspensions, Unwatch, Watch,
};

/// Maximum number of rows of a page. With the largest data they have 1.2 MiB.
const PAGE_ROWS: usize = 512;
/// Maximum number of shards without an owner that an inspection names.
const MAX_UNOWNED: usize = 100;

impl Shards {
    fn ownership(&self, shard: ShardId) -> Option<Ownership> {
        let grant = self.grants.get(&shard)?;
        let process = self.processes.get(&grant.process)?;
        let member = process.name.clone();
        let data = process.data.clone();
        Some(Ownership { shard, member, data, session: grant.process.session, token: grant.token })
    }

    /// Lists the grants, the processes that wait for a shard that is theirs, and the standbys.
    pub(super) fn list_in(&self, list: &mut Participants) {
        for (shard, grant) in &self.grants {
            let name = self.processes.get(&grant.process).map_or("", |process| &process.name);
            let phase = if grant.is_recalled { ", stopping" } else { "" };
            let holder = list.holder(grant.process.session).detail(format!("shard {shard} as {name}{phase}"));
            holder.token(grant.token).since_entry(grant.token).revoked(grant.is_revoked);
        }
        for (shard, slot) in &self.slots {
            let Some(member) = slot.member.and_then(|member| self.members.get(&member)) else { continue };
            let holder = self.grants.get(shard).map(|grant| grant.process);
            if let Some(process) = member.process.filter(|process| Some(*process) != holder) {
                let detail = format!("shard {shard} as {}", member.name);
                list.waiter(process.session).detail(detail).since_entry(slot.since);
            }
        }
        let active = BTreeMap::from_iter(self.members.values().map(|member| (&member.name, member.process)));
        for (caller, process) in &self.processes {
            if !process.has_left && active.get(&process.name) != Some(&Some(*caller)) {
                let detail = format!("the name {}", process.name);
                list.waiter(caller.session).detail(detail).since_entry(process.joined);
            }
        }
        for member in self.members.values() {
            if let Some((process, (reason, since))) =
                member.process.zip(self.supervision.health.suspension_of(&member.name))
            {
                let detail = format!("{FAILING}the member {} is suspended, because {reason}", member.name);
                list.waiter(process.session).detail(detail).since_time(since);
            }
        }
        self.watchers.list_in(list);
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
        for member in self.slots.values().filter_map(|slot| self.members.get(&slot.member?)) {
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
        let named = unowned().take(MAX_UNOWNED).map(|(shard, slot)| {
            let member = slot.member.and_then(|member| self.members.get(&member));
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
        let suspension =
            |name: &String| Some((name.clone(), self.supervision.health.suspension_of(name)?.0.into()));
        self.members.values().filter_map(|member| suspension(&member.name)).collect()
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
