//! Simulates the processes of a service, and defines the steps that make up a history.
//!
//! A live process claims and releases its shards immediately. A crashed process does nothing until its
//! session expires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_resource::{Bytes, Caller, ClusterTime};

use super::super::{Member, MemberId, Shards};
use super::comparison::Costs;
use super::promises::Promise;
use super::server::{Rules, Server, Settings};
use super::witness::Witness;
use crate::shards::layout::rank_of;
use crate::shards::op::{Claim, Departure, Join, JoinWith, Leave, Release, Terms};

const MAX_LIVE_PROCESSES: usize = 4;
/// The time between two steps.
const MOMENT: Duration = Duration::from_millis(100);
/// These outlast a session, a grace period or a wait, half the pause of a deployment, and all of it, in
/// seconds.
const PAUSES: [u64; 4] = [6, 11, 70, 125];

/// Names and release labels are numbered in the order of their first use. Release 0 has no label.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Join { name: usize, release: usize },
    Crash { name: usize },
    Exit { name: usize, departure: Departure },
    Wait { seconds: u64 },
    NewLeader,
    Upgrade,
}

/// A process that has a session.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) name: usize,
    pub(super) release: usize,
    pub(super) join: Caller,
    last_command: Caller,
    pub(super) started: ClusterTime,
    pub(super) timeout: Duration,
    /// When its session expires. `None` while the process is alive.
    pub(super) expiry: Option<ClusterTime>,
}

/// What really happened to a name, as opposed to what the servers can see.
#[derive(Clone)]
pub(super) struct Name {
    pub(super) release: usize,
    /// `None` while one of its processes is alive.
    pub(super) died: Option<ClusterTime>,
}

#[derive(Clone)]
pub(super) struct Fleet {
    pub(super) server: Server,
    pub(super) processes: Vec<Process>,
    pub(super) names: Vec<Name>,
    pub(super) settings: Settings,
    pub(super) witness: Witness,
    pub(super) costs: Costs,
    pub(super) newest_release: usize,
    /// The promises that were broken so far, each with a description.
    pub(super) broken: Vec<(Promise, String)>,
}

impl Fleet {
    pub(super) fn new(rules: Rules, settings: Settings) -> Self {
        let (processes, names, witness, costs, broken) = Default::default();
        let server = Server::new(rules, settings);
        Fleet { server, processes, names, settings, witness, costs, newest_release: 0, broken }
    }

    pub(super) fn live(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter(|process| process.expiry.is_none())
    }

    /// Returns the member's active process, even if it has crashed.
    pub(super) fn process_of(&self, member: &Member) -> Option<&Process> {
        self.processes.iter().find(|process| Some(process.join) == member.process)
    }

    pub(super) fn is_alive(&self, member: &Member) -> bool {
        self.process_of(member).is_some_and(|process| process.expiry.is_none())
    }

    /// Returns every step that can come next.
    pub(super) fn steps(&self) -> Vec<Step> {
        let shards = self.server.shards();
        let mut steps = Vec::new();
        if self.live().count() < MAX_LIVE_PROCESSES {
            let new_release = self.newest_release + usize::from(!self.names.is_empty());
            let releases = BTreeSet::from([0, self.newest_release, new_release]);
            steps.extend(releases.into_iter().map(|release| Step::Join { name: self.names.len(), release }));
            for name in shards.members.values().map(name_of).filter(|name| self.names[*name].died.is_some()) {
                steps.extend(
                    [self.names[name].release, new_release].map(|release| Step::Join { name, release }),
                );
            }
        }
        for &Process { name, .. } in self.live() {
            steps.push(Step::Crash { name });
            steps.extend(
                [Departure::Restart, Departure::HandOver].map(|departure| Step::Exit { name, departure }),
            );
        }
        if !shards.members.is_empty() {
            steps.extend(PAUSES.map(|seconds| Step::Wait { seconds }));
        }
        if shards.members.keys().any(|id| shards.is_waiting(*id)) {
            steps.push(Step::NewLeader);
        }
        steps
    }

    pub(super) fn take(&mut self, step: Step) {
        self.pass(MOMENT);
        match step {
            Step::Join { name, release } => self.join(name, release),
            Step::Crash { name } => _ = self.stop(name),
            Step::Exit { name, departure } => {
                let mut process = self.stop(name);
                let leave = Leave { process: process.join.sequence, departure };
                if departure == Departure::Restart {
                    self.note_loss(&process, self.server.now);
                }
                self.apply(|server| server.command(&mut process.last_command, &leave));
                self.end_session(&process);
            }
            Step::Wait { seconds } => self.pass(Duration::from_secs(seconds)),
            Step::Upgrade => {
                self.server.upgrade();
                self.note_upgrade();
                // The current rules don't answer for earlier faults.
                self.broken.clear();
            }
            Step::NewLeader => {
                for process in &mut self.processes {
                    process.expiry = process.expiry.map(|_| self.server.now.plus(process.timeout));
                }
                self.note_leader();
                self.apply(|server| server.change_leader());
            }
        }
    }

    /// Lets time pass, and checks the promises at every timer and every session expiry.
    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.server.now.plus(time);
        loop {
            let expiry = self.processes.iter().filter_map(|process| process.expiry).min();
            let timer = self.server.next_timer();
            let Some(next) = expiry.into_iter().chain(timer).min().filter(|next| *next <= end) else { break };
            self.advance_to(next);
            if timer == Some(next) {
                self.apply(|server| server.fire_timers());
            } else {
                let process = self.processes.iter().find(|process| process.expiry == expiry).unwrap().clone();
                let death = ClusterTime(next.0 - process.timeout.as_millis() as u64);
                self.note_loss(&process, death);
                self.end_session(&process);
            }
        }
        self.advance_to(end);
    }

    fn advance_to(&mut self, time: ClusterTime) {
        self.count_idle_time(time.since(self.server.now));
        self.server.now = self.server.now.max(time);
        self.check_shortfalls();
    }

    fn join(&mut self, name: usize, release: usize) {
        let now = self.server.now;
        if name == self.names.len() {
            self.names.push(Name { release, died: None });
        }
        self.names[name] = Name { release, died: None };
        self.newest_release = self.newest_release.max(release);
        let mut caller = self.server.connect(self.settings);
        let join = Caller { sequence: caller.sequence.next(), ..caller };
        let timeout = self.settings.timeout;
        self.processes.push(Process {
            name,
            release,
            join,
            last_command: join,
            started: now,
            timeout,
            expiry: None,
        });
        let name = name.to_string();
        let release = (release > 0).then(|| release.to_string());
        let terms = Terms { stop_timeout_ms: None, release, rank: rank_of("/shards", &name) };
        let join = Join { name, data: Bytes::new(), grace_ms: self.settings.grace.as_millis() as u64 };
        self.apply(|server| server.command(&mut caller, &JoinWith { join, terms }));
    }

    fn stop(&mut self, name: usize) -> Process {
        let now = self.server.now;
        self.names[name].died = Some(now);
        let process = self.processes.iter_mut().find(|it| it.name == name && it.expiry.is_none()).unwrap();
        process.expiry = Some(now.plus(process.timeout));
        process.clone()
    }

    fn end_session(&mut self, process: &Process) {
        self.processes.retain(|other| other.join != process.join);
        self.apply(|server| server.end_session(process.join.session));
    }

    fn apply(&mut self, entry: impl FnOnce(&mut Server)) {
        let before = self.server.shards();
        entry(&mut self.server);
        self.check_entry(&before, &self.server.shards());
        self.hand_over();
        self.count_load();
    }

    /// Lets the live processes release their recalled shards, and claim the ones that are offered to them.
    fn hand_over(&mut self) {
        let shards = self.server.shards();
        for (claim, _) in shards.claims.iter().filter(|(_, shard)| shards.grants[*shard].is_recalled) {
            let is_holder = |it: &&mut Process| it.join.session == claim.session && it.expiry.is_none();
            if let Some(process) = self.processes.iter_mut().find(is_holder) {
                self.server.command(&mut process.last_command, &Release { claim: claim.sequence });
            }
        }
        let shards = self.server.shards();
        for shard in shards.slots.keys().filter(|shard| !shards.grants.contains_key(*shard)) {
            let Some((_, join)) = shards.intended_holder(shard) else { continue };
            if let Some(process) = self.processes.iter_mut().find(|it| it.join == join && it.expiry.is_none())
            {
                let claim = Claim { process: join.sequence, shard: shard.clone() };
                self.server.command(&mut process.last_command, &claim);
                self.costs.count_claim(shard, process.name);
            }
        }
    }
}

pub(super) fn name_of(member: &Member) -> usize {
    member.name.parse().unwrap()
}

/// Returns the number of shards assigned to a member. Test moves and loans don't change it.
pub(super) fn load(shards: &Shards, member: MemberId) -> usize {
    shards.slots.values().filter(|slot| slot.member == Some(member)).count()
}

/// Returns the number of shards assigned to each name.
pub(super) fn loads(shards: &Shards) -> BTreeMap<usize, usize> {
    shards.members.iter().map(|(id, member)| (name_of(member), load(shards, *id))).collect()
}
