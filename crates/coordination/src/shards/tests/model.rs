//! Compares the state machine with a simple model. The simulated processes read their events late, and claim
//! shards that weren't offered to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix_resource::fencing::{FenceRefusal, FencingToken};
use atomix_resource::grant::Verdict;
use atomix_resource::{Bytes, Handle, Index, Registry, ResourceError, Sequence, Sharing, Subscription};
use atomix_testkit::loopback::{Loopback, ready};
use test_histories::{Client, PATH, Step};

use crate::register::loopback;
use crate::shards::op::*;
use crate::shards::*;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const MOST: u32 = 9;

const WEIGHTS: [(&str, usize); 9] = [
    ("Join", 8),
    ("JoinWith", 2),
    ("Leave", 5),
    ("Claim", 5),
    ("SetLayout", 2),
    ("EndSession", 3),
    ("Obey", 8),
    ("Advance", 3),
    ("UseToken", 4),
];
/// The model doesn't cover test moves, which start after three failures.
const MAX_FAILURES: u32 = 2;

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
    observer: Client<Shards>,
    count: u32,
    failures: u32,
    /// How many more processes of each name may get terms.
    terms_left: BTreeMap<&'static str, u32>,
    /// The processes with a session, in the order of their joins.
    processes: Vec<Process>,
    /// End of the grace period of each absent member.
    absent: BTreeMap<&'static str, u64>,
    held: BTreeMap<ShardId, Holding>,
    last_token: Index,
    /// The tokens of all grants so far.
    tokens: Vec<Index>,
    /// The members that wait because of a crash loop, as the state tells. `state::tests` checks which ones must.
    waiting: BTreeSet<String>,
}

impl Model {
    fn new(count: u32) -> Self {
        let loopback = loopback();
        let shards = ready(DistributedShards::open(&loopback.session(), PATH, count)).unwrap();
        let table = ready(shards.table()).unwrap();
        let (processes, absent, held) = Default::default();
        let observer = Client::<Shards>::open(&loopback, &None);
        Model {
            loopback,
            shards,
            table,
            observer,
            count,
            failures: 0,
            terms_left: [(NAMES[0], 2), (NAMES[1], 2)].into(),
            processes,
            absent,
            held,
            last_token: Index::ZERO,
            tokens: Vec::new(),
            waiting: BTreeSet::new(),
        }
    }

    fn active(&self, name: &str) -> Option<&Process> {
        self.processes.iter().find(|process| process.name == name && !process.has_left)
    }

    fn take(&mut self, step: &Step) {
        match step.name {
            "Join" => self.join(step.pick(&NAMES), step.below(3) * 1_000, None),
            "JoinWith" => {
                let name = step.pick(&NAMES[..2]);
                let terms = self.terms(name, step);
                self.join(name, step.below(3) * 1_000, terms);
            }
            "Remove" => {
                let name = step.pick(&NAMES);
                let is_member = self.absent.remove(name).is_some() || self.active(name).is_some();
                assert_eq!(ready(self.shards.remove(name)), Ok(is_member));
                self.processes.iter_mut().for_each(|process| process.has_left |= process.name == name);
            }
            "Advance" => {
                self.loopback.advance(Duration::from_millis(step.below(2_000)));
                self.absent.retain(|_, end| *end > self.loopback.applied().1.0);
            }
            "SetLayout" => {
                let count = shard_count(step);
                ready(self.shards.set_layout(count)).unwrap();
                self.count = count;
            }
            "Watch" => self.observer.watch(Watch {}),
            "Unwatch" => self.observer.run(Unwatch { watch: self.observer.draw_watch(step) }),
            "OwnerOfKey" => {
                let key = Bytes::from(vec![step.below(256) as u8]);
                // During a change of the layout, the grants are still those of the earlier one.
                let count = self.held.values().find_map(|holding| holding.count).unwrap_or(self.count);
                let held = self.held.get(&Layout::from(count).shard_of(&key).unwrap());
                let owner = self.observer.ask(OwnerOfKey { key });
                assert_eq!(owner.map(|owner| owner.token), held.map(|holding| holding.token));
            }
            "OwnerOfShard" | "Inspect" => self.check(),
            "Page" => {
                let after = ShardId::from(step.below(3) as u32);
                let page = self.observer.ask(Page { after: Some(Key::Grant(after.clone())) });
                let behind = self.held.keys().filter(|shard| **shard > after).cloned().map(Key::Grant);
                assert!(page.into_iter().map(|(key, _)| key).eq(behind));
            }
            "GetLayout" => assert_eq!(self.observer.ask(GetLayout {}).0, Layout::from(self.count)),
            "Suspensions" => assert!(
                self.observer.ask(Suspensions {}).iter().all(|(_, why)| why.starts_with("new members"))
            ),
            "UseToken" => self.use_token(step),
            _ => self.take_at_process(step),
        }
        self.follow_waits();
    }

    /// A member that waits has no grace period, and the end of its wait can end those of others.
    fn follow_waits(&mut self) {
        let waiting =
            BTreeSet::from_iter(self.observer.ask(Suspensions {}).into_iter().map(|(name, _)| name));
        if !self.waiting.is_subset(&waiting) {
            let members = self.observer.ask(Inspect {}).members;
            self.absent.retain(|name, _| {
                members.iter().any(|it| it.name == *name && it.presence != Presence::Leaving)
            });
        }
        self.waiting = waiting;
    }

    /// Fences a command with a stale, a current or a future token.
    fn use_token(&self, step: &Step) {
        if self.tokens.is_empty() {
            return;
        }
        let greatest = self.last_token;
        let token =
            step.pick(&[step.pick(&self.tokens), step.pick(&self.tokens), greatest, greatest.plus(1)]);
        let expected = if self.held.values().any(|holding| holding.token == token) {
            Ok(false)
        } else if token < greatest {
            Err(FenceRefusal::OutOfDate { token, greatest })
        } else {
            Err(FenceRefusal::NotAToken)
        };
        let Some(Process { handle, .. }) = self.processes.first() else { return };
        let fenced = handle.fenced(&FencingToken { lock: handle.resource(), token });
        assert_eq!(
            ready(fenced.command(&Remove { name: "none".into() })).map(|(_, reply)| reply),
            expected.map_err(ResourceError::Fenced)
        );
    }

    fn take_at_process(&mut self, step: &Step) {
        let process = step.index(self.processes.len());
        match step.name {
            "Leave" | "EndSession" | "Obey" | "Claim" | "SetTerms" | "Release" | "Fail"
                if self.processes.is_empty() => {}
            "Leave" => {
                let departure = step.pick(&[Departure::HandOver, Departure::Restart]);
                let Process { handle, join, .. } = &self.processes[process];
                let named = step.request(Some(*join));
                ready(handle.command(&Leave { process: named, departure })).unwrap();
                if named == *join {
                    self.leave(process, departure);
                }
            }
            "EndSession" => {
                let session = self.processes[process].handle.session().id();
                self.loopback.close(session);
                self.leave(process, Departure::Restart);
                self.processes.remove(process);
                self.held.retain(|_, holding| holding.join.0 != session);
            }
            "Obey" => _ = self.obey(process),
            "Claim" => self.claim(process, (step.below(MOST.into()) as u32).into()),
            "SetTerms" => {
                let Some(terms) = self.terms(self.processes[process].name, step) else { return };
                let Process { handle, join, .. } = &self.processes[process];
                ready(handle.command(&SetTerms { process: *join, terms })).unwrap();
            }
            "Release" => self.release(process, step, false),
            "Fail" => {
                // The ends of processes with terms count as failures too.
                let may_have_terms = self.terms_left.contains_key(self.processes[process].name);
                self.release(process, step, self.failures < MAX_FAILURES && !may_have_terms);
            }
            _ => step.unknown(),
        }
    }

    /// Chooses random terms for a process. If three processes with the same name and with terms exited, that
    /// would lead to a test move.
    fn terms(&mut self, name: &'static str, step: &Step) -> Option<Terms> {
        let left = self.terms_left.get_mut(name)?;
        *left = left.checked_sub(1)?;
        Some(Terms { stop_timeout_ms: None, release: None, rank: step.below(3) })
    }

    /// Gives back a shard that was not recalled, or names a claim that the process does not have.
    fn release(&mut self, process: usize, step: &Step, has_failed: bool) {
        while self.obey(process) {}
        let handle = &self.processes[process].handle;
        let own = self.held.iter().find(|(_, holding)| holding.join.0 == handle.session().id());
        let Some((shard, claim)) = own.map(|(shard, holding)| (shard.clone(), holding.claim)) else { return };
        let drawn = step.request(Some(claim));
        if !self
            .held
            .values()
            .any(|holding| (holding.join.0, holding.claim) == (handle.session().id(), drawn))
        {
            ready(handle.command(&Fail { claim: drawn, error: "no".into() })).unwrap();
            ready(handle.command(&Release { claim: drawn })).unwrap();
            return;
        }
        if has_failed {
            self.failures += 1;
            ready(handle.command(&Fail { claim, error: "no".into() })).unwrap();
        }
        ready(handle.command(&Release { claim })).unwrap();
        self.held.remove(&shard);
    }

    fn join(&mut self, name: &'static str, grace_ms: u64, terms: Option<Terms>) {
        let handle = ready(Handle::<Shards>::open(&self.loopback.session(), PATH, &None, Sharing::Shared));
        let handle = handle.unwrap();
        let inbox = Arc::<Mutex<Vec<_>>>::default();
        let sink = inbox.clone();
        let events = handle.events(move |_, event| sink.lock().unwrap().push(event.unwrap()));
        let mut join = Sequence::ZERO;
        let command = Join { name: name.into(), data: Bytes::new(), grace_ms };
        let call = match terms {
            Some(terms) => {
                handle.command_numbered(&JoinWith { join: command, terms }, |number| join = number)
            }
            None => handle.command_numbered(&command, |number| join = number),
        };
        let (_, is_active) = ready(call).unwrap();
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
        self.tokens.push(token);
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
            assert_eq!(self.table.owner(shard.clone()).unwrap(), owner);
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
            // While a member waits, the bounds that `state::tests` checks take the place of an even spread.
            assert!(most - least <= 1 || !self.waiting.is_empty(), "{members:?}");
            assert_eq!(members.iter().map(|member| member.assigned).sum::<u32>(), self.count);
        }
    }

    fn active_names(&self) -> Vec<&'static str> {
        NAMES.into_iter().filter(|name| self.active(name).is_some()).collect()
    }

    /// Returns the most shards that an even spread can leave where they were, by trying all such spreads. With a
    /// `favoured` member, only the spreads count that give it a larger share.
    fn most_kept(&self, before: &BTreeMap<ShardId, &str>, favoured: Option<&str>) -> usize {
        let names = self.active_names();
        let had = Vec::from_iter(names.iter().map(|name| shards_of(before, name)));
        let Some(share) = (self.count as usize).checked_div(had.len()) else { return 0 };
        let favoured = names.iter().position(|name| Some(*name) == favoured);
        let larger = (0usize..1 << had.len()).filter(|set| set.count_ones() == self.count % had.len() as u32);
        let larger = larger.filter(|set| favoured.is_none_or(|at| set >> at & 1 == 1));
        let kept =
            |set: usize| had.iter().enumerate().map(|(at, had)| (share + (set >> at & 1)).min(*had)).sum();
        larger.map(kept).max().unwrap()
    }
}

fn shards_of(owners: &BTreeMap<ShardId, &str>, name: &str) -> usize {
    owners.values().filter(|owner| **owner == name).count()
}

fn shard_count(step: &Step) -> u32 {
    1 + step.below(MOST.into()) as u32
}

#[test]
fn l20_shards_do_what_their_model_does() {
    test_histories::check(ShardsOperations::LIST, &WEIGHTS, |limits, steps| {
        let mut model = Model::new(shard_count(limits));
        for step in steps {
            model.take(step);
            assert!(model.observer.events().is_empty() || model.observer.is_watching());
            if step.one_in(test_sizes::pick(4, 1)) {
                model.check();
            }
        }
        model.settle();
        model.check();
    });
}

#[test]
fn l21_each_change_moves_the_fewest_shards() {
    test_histories::check(ShardsOperations::LIST, &WEIGHTS, |limits, steps| {
        let mut model = Model::new(shard_count(limits));
        for step in steps {
            let before = model.settle();
            let was_complete = model.absent.is_empty() && model.waiting.is_empty();
            let members_before = model.active_names();
            model.take(step);
            let after = model.settle();
            if was_complete && model.absent.is_empty() && model.waiting.is_empty() && step.name != "SetLayout"
            {
                let kept = before.iter().filter(|(shard, name)| after.get(shard) == Some(name)).count();
                // A joiner with terms can win a larger share by its rank, which costs one more move.
                let members = model.active_names();
                let winner = members.iter().copied().find(|name| {
                    let is_ranked_joiner = step.name == "JoinWith" && !members_before.contains(name);
                    is_ranked_joiner && shards_of(&after, name) > model.count as usize / members.len()
                });
                assert_eq!(kept, model.most_kept(&before, winner));
            }
        }
    });
}
