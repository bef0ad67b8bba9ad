//! Checks that entries with a TTL never expire early, but do expire eventually. Overwriting an entry without
//! a TTL must remove its deadline.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use atomix::collections::Ttl;
use atomix::{Atomix, DistributedMap, DistributedMultiMap, DistributedSet, DistributedValue};
use atomix_sim::{mark, now};

use crate::data::item::Item;
use crate::data::program::{PATIENCE, Program, Step, check_known, run};
use crate::data::subjects::own::DistributedShelf;

const MARKS: &str = "map.with_ttl map.put_for set.with_ttl multimap.with_ttl value.set_for own.timer \
    map.keeping_ttl set.add_for multimap.put_for value.renew \
    expiry.alive expiry.ended";

const MAX_MS: i64 = 4_000;

/// The entries by their keys. A key also decides the resource and the method: see [`Resources::write`].
type Entries = RefCell<BTreeMap<i64, Entry>>;

#[derive(Clone, Copy)]
struct Entry {
    /// The entry exists at least until then. Zero until its write has succeeded.
    alive_until: Duration,
    /// Whether the entry exists in the end. `None` if that is unknown.
    stays: Option<bool>,
}

#[test]
fn entries_live_for_their_time() {
    check_known(MARKS, 6, &[38], |world| {
        let entries = Rc::new(Entries::default());
        let shared = entries.clone();
        run(world, async move |program| {
            let resources = Resources::open(&program.atomix).await?;
            program.repeat(async || step(program, &resources, &shared).await).await
        });
        let written = entries.borrow().clone();
        // The slack covers slow clocks, and the last write's way to the leader.
        world.run_for(Duration::from_millis(MAX_MS.unsigned_abs() + 1_000));
        world.complete("auditor", PATIENCE, async move |process| {
            let resources = Resources::open(&process.atomix().await?).await?;
            for key in written.keys() {
                let exists = resources.exists(*key).await?;
                let stays = entries.borrow()[key].stays;
                assert!(
                    stays.is_none_or(|stays| stays == exists),
                    "whether {key} exists in the end: {exists}"
                );
            }
            Ok(())
        });
    });
}

async fn step(program: &Program, resources: &Resources, entries: &Entries) -> Step {
    // The entry with the nearest deadline is the first to show an early removal.
    let soon = now() + Duration::from_millis(30);
    let alive = entries.borrow().clone().into_iter().filter(|(_, entry)| entry.alive_until > soon);
    if let Some((key, Entry { alive_until, .. })) = alive.min_by_key(|(_, entry)| entry.alive_until) {
        let exists = resources.exists(key).await?;
        assert!(exists || now() >= alive_until, "{key} is gone, but lives until {alive_until:?}");
        mark("expiry.alive");
    }
    if !program.one_in(3) {
        return Ok(());
    }
    let key = program.serial();
    let ttl = Duration::from_millis(program.random(100..MAX_MS).unsigned_abs());
    let record = |alive_until, stays| entries.borrow_mut().insert(key, Entry { alive_until, stays });
    // A timer can end early by the drift of the leader's clock, and by one millisecond (T2).
    let alive_until = now() + ttl.div_f64(1.05) - Duration::from_millis(1);
    record(Duration::ZERO, Some(false));
    mark(resources.write(key, ttl).await?);
    record(alive_until, Some(false));
    if program.one_in(3) {
        record(alive_until, None);
        if resources.keep(key).await? {
            record(alive_until, Some(true));
            mark("expiry.ended");
        } else {
            record(alive_until, Some(false));
        }
    }
    Ok(())
}

struct Resources {
    atomix: Atomix,
    map: DistributedMap<i64, i64>,
    set: DistributedSet<i64>,
    multimap: DistributedMultiMap<i64, i64>,
    shelf: DistributedShelf,
}

impl Resources {
    async fn open(atomix: &Atomix) -> Step<Self> {
        Ok(Resources {
            atomix: atomix.clone(),
            map: atomix.map("/map").await?,
            set: atomix.set("/set").await?,
            multimap: atomix.multimap("/multimap").await?,
            shelf: atomix.get("/shelf").await?,
        })
    }

    async fn value(&self, key: i64) -> Step<DistributedValue<i64>> {
        self.atomix.value(&format!("/values/{key}")).await
    }

    /// Writes an entry with a time to live. Returns the name of the method.
    async fn write(&self, key: i64, ttl: Duration) -> Step<&'static str> {
        Ok(match key % 10 {
            0 => self.map.with_ttl(ttl).put_if_absent(&key, &0).await.map(|_| "map.with_ttl")?,
            1 => self.map.put_for(&key, &0, ttl).await.map(|_| "map.put_for")?,
            2 => self.set.with_ttl(ttl).add(&key).await.map(|_| "set.with_ttl")?,
            3 => self.multimap.with_ttl(ttl).put(&0, &key).await.map(|_| "multimap.with_ttl")?,
            4 => self.value(key).await?.set_for(&0, ttl).await.map(|()| "value.set_for")?,
            5 => {
                let window = self.map.with_ttl(ttl).keeping_ttl();
                window.put(&key, &0).await?;
                window.with_ttl(Duration::MAX).replace(&key, &1).await.map(|_| "map.keeping_ttl")?
            }
            6 => self.set.add_for(&key, ttl).await.map(|_| "set.add_for")?,
            7 => self.multimap.put_for(&0, &key, ttl).await.map(|_| "multimap.put_for")?,
            8 => {
                let value = self.value(key).await?;
                value.with_ttl(ttl).set(&0).await?;
                value.renew(ttl).await.map(|_| "value.renew")?
            }
            _ => self.shelf.lend(key, ttl).await.map(|()| "own.timer")?,
        })
    }

    /// Ends the deadline of an entry, or writes it again without one. Returns whether it stays: `add` keeps
    /// an entry as it is.
    async fn keep(&self, key: i64) -> Step<bool> {
        Ok(match key % 10 {
            0 | 1 => self.map.put(&key, &1).await.map(|_| true)?,
            2 => self.set.add(&key).await?,
            3 => self.multimap.put(&0, &key).await?,
            4 => self.value(key).await?.set(&1).await.map(|()| true)?,
            5 => self.map.persist(&key).await?,
            6 => self.set.persist(&key).await?,
            7 => self.multimap.persist(&0, &key).await?,
            8 => self.value(key).await?.persist().await?,
            _ => self.shelf.swap(key, Item::small(1)).await.map(|_| true)?,
        })
    }

    async fn exists(&self, key: i64) -> Step<bool> {
        Ok(match key % 10 {
            0 | 1 => self.map.contains_key(&key).await?,
            5 => self.map.ttl(&key).await? != Ttl::Absent,
            2 | 6 => self.set.contains(&key).await?,
            3 | 7 => self.multimap.contains(&0, &key).await?,
            4 | 8 => self.value(key).await?.get().await?.is_some(),
            _ => self.shelf.slots().await?.iter().any(|(slot, _)| *slot == key),
        })
    }
}
