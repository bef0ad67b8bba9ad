//! The state against a naive model. Processes read their events late, and claim shards without an offer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix_resource::grant::Verdict;
use atomix_resource::{Bytes, Handle, Index, Registry, Sequence, Sharing, Subscription};
use atomix_testkit::loopback::{Loopback, ready};
use proptest::{collection::vec, prelude::*};

use crate::register::loopback;
use crate::shards::op::{Claim, Join, Leave, Release, ShardsEvent};
use crate::shards::*;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const MOST: u32 = 9;

/// A `usize` without a name selects a process.
#[derive(Clone, Debug)]
enum Step {
    Join { name: usize, grace_ms: u64 },
    Leave(usize, Departure),
    EndSession(usize),
    Obey(usize),
    Grab(usize, u32),
    Remove { name: usize },
    Advance(u64),
    Resize(u32),
}

fn step() -> impl Strategy<Value = Step> {
    let process = || 0usize..8;
    let departure = prop_oneof![Just(Departure::HandOver), Just(Departure::Restart)];
    prop_oneof![
        6 => (0usize..4, 0u64..3).prop_map(|(name, seconds)| Step::Join { name, grace_ms: seconds * 1_000 }),
        2 => (process(), departure).prop_map(|(process, departure)| Step::Leave(process, departure)),
        2 => process().prop_map(Step::EndSession),
        4 => process().prop_map(Step::Obey),
        3 => (process(), 0..MOST).prop_map(|(process, shard)| Step::Grab(process, shard)),
        1 => (0usize..4).prop_map(|name| Step::Remove { name }),
        2 => (0u64..2_000).prop_map(Step::Advance),
        1 => (1..=MOST).prop_map(Step::Resize),
    ]
}

struct Process {
    name: &'static str,
    grace_ms: u64,
    has_left: bool,
    handle: Handle<Shards>,
    join: Sequence,
    inbox: Arc<Mutex<Vec<ShardsEvent>>>,
    _events: Subscription,
}

struct Holding {
    name: &'static str,
    join: (atomix_resource::SessionId, Sequence),
    claim: Sequence,
    token: Index,
    count: Option<u32>,
}

struct Model {
    loopback: Loopback,
    shards: DistributedShards,
    table: ShardTable<()>,
    count: u32,
    /// The processes with a session, in the order of their joins.
    processes: Vec<Process>,
    /// End of the grace period of each absent member.
    absent: BTreeMap<&'static str, u64>,
    held: BTreeMap<ShardId, Holding>,
    last_token: Index,
}

impl Model {
    fn new(count: u32) -> Self {
        let loopback = loopback();
        let shards = ready(DistributedShards::open(&loopback.session(), "/s", count)).unwrap();
        let table = ready(shards.table()).unwrap();
        let (processes, absent, held) = Default::default();
        Model { loopback, shards, table, count, processes, absent, held, last_token: Index::ZERO }
    }

    fn active(&self, name: &str) -> Option<&Process> {
        self.processes.iter().find(|process| process.name == name && !process.has_left)
    }

    fn take(&mut self, step: Step) {
        let processes = self.processes.len();
        match step {
            Step::Join { name, grace_ms } => self.join(NAMES[name], grace_ms),
            Step::Remove { name } => {
                let name = NAMES[name];
                let is_member = self.absent.remove(name).is_some() || self.active(name).is_some();
                assert_eq!(ready(self.shards.remove(name)), Ok(is_member));
                self.processes.iter_mut().for_each(|process| process.has_left |= process.name == name);
            }
            Step::Advance(milliseconds) => {
                self.loopback.advance(Duration::from_millis(milliseconds));
                self.absent.retain(|_, end| *end > self.loopback.applied().1.0);
            }
            Step::Resize(count) => {
                ready(self.shards.set_layout(count)).unwrap();
                self.count = count;
            }
            _ if processes == 0 => {}
            Step::Leave(process, departure) => {
                let Process { handle, join, .. } = &self.processes[process % processes];
                ready(handle.command(&Leave { process: *join, departure })).unwrap();
                self.leave(process % processes, departure);
            }
            Step::EndSession(process) => {
                let session = self.processes[process % processes].handle.session().id();
                self.loopback.close(session);
                self.leave(process % processes, Departure::Restart);
                self.processes.remove(process % processes);
                self.held.retain(|_, holding| holding.join.0 != session);
            }
            Step::Obey(process) => _ = self.obey(process % processes),
            Step::Grab(process, shard) => self.claim(process % processes, shard.into()),
        }
    }

    fn join(&mut self, name: &'static str, grace_ms: u64) {
        let handle = ready(Handle::<Shards>::open(&self.loopback.session(), "/s", &None, Sharing::Shared));
        let handle = handle.unwrap();
        let inbox = Arc::<Mutex<Vec<_>>>::default();
        let sink = inbox.clone();
        let events = handle.events(move |_, event| sink.lock().unwrap().push(event.unwrap()));
        let mut join = Sequence::ZERO;
        let command = Join { name: name.into(), data: Bytes::new(), grace_ms };
        let (_, is_active) = ready(handle.command_numbered(&command, |number| join = number)).unwrap();
        assert_eq!(is_active, Ok(self.active(name).is_none()));
        self.absent.remove(name);
        self.processes.push(Process {
            name,
            grace_ms,
            has_left: false,
            handle,
            join,
            inbox,
            _events: events,
        });
    }

    fn leave(&mut self, process: usize, departure: Departure) {
        let Process { name, grace_ms, has_left, .. } = self.processes[process];
        self.processes[process].has_left = true;
        if !has_left && self.active(name).is_none() && departure == Departure::Restart && grace_ms > 0 {
            self.absent.insert(name, self.loopback.applied().1.0 + grace_ms);
        }
    }

    fn claim(&mut self, process: usize, shard: ShardId) {
        let Process { name, handle, join, .. } = &self.processes[process];
        let mut claim = Sequence::ZERO;
        let command = Claim { process: *join, shard: shard.clone() };
        let (token, verdict) = ready(handle.command_numbered(&command, |number| claim = number)).unwrap();
        let Verdict::Granted(count) = verdict else { return };
        let session = handle.session().id();
        assert_eq!(self.active(name).map(|active| active.handle.session().id()), Some(session));
        assert!(token > self.last_token && count == Some(self.count) && shard.number() < count);
        assert!(self.held.values().all(|holding| holding.count == count), "two layouts are in use");
        self.last_token = token;
        let earlier = self.held.insert(shard, Holding { name, join: (session, *join), claim, token, count });
        assert!(earlier.is_none(), "a shard has two owners");
    }

    /// Lets a process act on its events. Returns whether it had any.
    fn obey(&mut self, process: usize) -> bool {
        let events = std::mem::take(&mut *self.processes[process].inbox.lock().unwrap());
        for event in &events {
            match event {
                ShardsEvent::Offered { shards, .. } => {
                    shards.iter().for_each(|shard| self.claim(process, shard.clone()));
                }
                ShardsEvent::Recalled { grants, .. } => {
                    for (shard, token) in grants {
                        let holding = self.held.remove(shard).unwrap();
                        assert_eq!(holding.token, *token);
                        let release = Release { claim: holding.claim };
                        ready(self.processes[process].handle.command(&release)).unwrap();
                    }
                }
                _ => {}
            }
        }
        !events.is_empty()
    }

    /// Lets all processes obey. Returns the member of each shard that has an owner.
    fn settle(&mut self) -> BTreeMap<ShardId, &'static str> {
        while (0..self.processes.len()).filter(|process| self.obey(*process)).count() > 0 {}
        for member in ready(self.shards.inspect()).unwrap().members {
            let is_active = matches!(member.presence, Presence::Active(_));
            assert_eq!((member.owned, member.stopping), (if is_active { member.assigned } else { 0 }, 0));
        }
        self.held.iter().map(|(shard, holding)| (shard.clone(), holding.name)).collect()
    }

    fn check(&self) {
        self.loopback.snapshot_and_restore(crate::register(Registry::new()));
        for shard in (0..MOST).map(ShardId::from) {
            let owner = ready(self.shards.owner(shard.clone())).unwrap();
            assert_eq!(self.table.owner(shard.clone()), owner);
            let held = self.held.get(&shard).map(|holding| (holding.name, holding.token.into()));
            assert_eq!(owner.as_ref().map(|owner| (owner.member(), owner.token())), held);
        }
        let mut members = ready(self.shards.inspect()).unwrap().members;
        members.retain(|member| member.presence != Presence::Leaving);
        let now = self.loopback.applied().1.0;
        let expected = NAMES.into_iter().filter_map(|name| {
            let absent = self.absent.get(name).map(|end| Presence::Absent(Duration::from_millis(end - now)));
            let active = self.active(name).map(|process| Presence::Active(process.handle.session().id()));
            Some((name, active.or(absent)?))
        });
        assert!(members.iter().map(|member| (&*member.name, member.presence)).eq(expected), "{members:?}");
        let active = members.iter().filter(|member| !self.absent.contains_key(&*member.name));
        let counts = Vec::from_iter(active.map(|member| member.assigned));
        if let Some((least, most)) = counts.iter().min().zip(counts.iter().max()) {
            assert!(most - least <= 1, "{members:?}");
            assert_eq!(members.iter().map(|member| member.assigned).sum::<u32>(), self.count);
        }
    }

    /// Returns the most shards that an even spread can leave where they were, by trying all such spreads.
    fn most_kept(&self, before: &BTreeMap<ShardId, &str>) -> usize {
        let names = NAMES.into_iter().filter(|name| self.active(name).is_some());
        let had = Vec::from_iter(names.map(|name| before.values().filter(|owner| **owner == name).count()));
        let Some(share) = (self.count as usize).checked_div(had.len()) else { return 0 };
        let larger = (0usize..1 << had.len()).filter(|set| set.count_ones() == self.count % had.len() as u32);
        let kept =
            |set: usize| had.iter().enumerate().map(|(at, had)| (share + (set >> at & 1)).min(*had)).sum();
        larger.map(kept).max().unwrap()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn l20_shards_do_what_their_model_does(count in 1..=MOST, steps in vec(step(), 1..50)) {
        let mut model = Model::new(count);
        for step in steps {
            model.take(step);
            model.check();
        }
        model.settle();
        model.check();
    }

    #[test]
    fn l21_each_change_moves_the_fewest_shards(count in 1..=MOST, steps in vec(step(), 1..50)) {
        let mut model = Model::new(count);
        for step in steps.into_iter().filter(|step| !matches!(step, Step::Resize(_))) {
            let before = model.settle();
            let was_complete = model.absent.is_empty();
            model.take(step);
            let after = model.settle();
            if was_complete && model.absent.is_empty() {
                let kept = before.iter().filter(|(shard, name)| after.get(shard) == Some(name)).count();
                prop_assert_eq!(kept, model.most_kept(&before));
            }
        }
    }
}
