//! Tests the map methods that take several requests. Each round uses new maps, so the application knows
//! exactly what they contain.

use std::collections::BTreeMap;

use atomix::collections::SetChange;
use atomix::collections::map::Prefix;
use atomix::{DistributedMap, DistributedSet, MapChange, WatchEnd};
use atomix_sim::mark;

use crate::data::item::Item;
use crate::data::program::{Program, Step, check, run_during};

const MARKS: &str = "map.pages map.starting_with map.current_first map.watch_key.current_first map.copy_from \
    map.catch_up map.finish map.with_queue map.remove_range.steps set.current_first";

/// Number of keys. Every tenth item is large, so a full map has three pages.
const KEYS: i64 = 60;

#[test]
fn calls_of_several_steps_miss_nothing() {
    check(MARKS, 6, |world| {
        // A round is long, so a shorter run would reach few of the calls.
        let faults = std::time::Duration::from_secs(20);
        run_during(world, faults, async |program| program.repeat(async || round(program).await).await);
    });
}

/// Now and then fills a map, and runs one check on it.
async fn round(program: &Program) -> Step {
    // Rounds cost much processor time.
    if !program.one_in(25) {
        return program.atomix.exists("/bulk").await.map(drop);
    }
    let path = format!("/bulk/{}", program.serial());
    let mut filled = Filled { program, map: program.atomix.map(&path).await?, content: BTreeMap::new() };
    filled.fill().await?;
    program.beat().await;
    match program.random(0..6) {
        0 => filled.read_pages().await?,
        1 => filled.watch_current_first().await?,
        2 => filled.copy().await?,
        3 => filled.lag().await?,
        4 => filled.remove_in_steps().await?,
        _ => watch_set(program, &format!("{path}/set")).await?,
    }
    assert!(program.atomix.delete(&path).await?, "{path} is lost");
    Ok(())
}

/// A map with its reference model.
struct Filled<'a> {
    program: &'a Program,
    map: DistributedMap<String, Item>,
    content: BTreeMap<String, Item>,
}

fn key(number: i64) -> String {
    format!("key/{number:02}")
}

impl Filled<'_> {
    async fn fill(&mut self) -> Step {
        let item = |id| Item { id, kib: if id % 10 == 0 { 90 } else { 0 } };
        self.content = (0..KEYS).map(|number| (key(number), item(number))).collect();
        for put in self.content.iter().map(|(key, item)| self.map.put(key, item)).collect::<Vec<_>>() {
            assert_eq!(put.await?, None);
        }
        Ok(())
    }

    /// Writes or removes a key with an odd number, perhaps after a pause in which a fault can begin.
    async fn change(&mut self) -> Step {
        if self.program.one_in(3) {
            self.program.beat().await;
        }
        let key = key(self.program.random(0..KEYS) | 1);
        let item = Item::small(self.program.serial() * 2 + 1);
        if self.program.one_in(3) {
            assert_eq!(self.map.remove(&key).await?, self.content.remove(&key));
        } else {
            assert_eq!(self.map.put(&key, &item).await?, self.content.insert(key, item));
        }
        Ok(())
    }

    /// Reads pages while keys change. Each other key comes exactly once, and all come in order.
    async fn read_pages(&mut self) -> Step {
        let is_backwards = self.program.one_in(2);
        let entries = self.map.starting_with("key/");
        let mut entries = if is_backwards { entries.backwards() } else { entries };
        let mut read = Vec::new();
        while let Some(entry) = entries.next().await {
            read.push(entry?);
            if self.program.one_in(8) {
                self.change().await?;
            }
        }
        if is_backwards {
            read.reverse();
        }
        assert!(read.is_sorted_by(|first, second| first.0 < second.0), "{read:?}");
        let unchanged = |(_, item): &(String, Item)| item.id % 2 == 0;
        assert!(read.into_iter().filter(unchanged).eq(self.content.clone().into_iter().filter(unchanged)));
        mark("map.starting_with");
        let first = self.map.range(..).limit(45).all().await?;
        assert!(first.into_iter().eq(self.content.clone().into_iter().take(45)));
        mark("map.pages");
        Ok(())
    }

    /// Builds a copy from a stream while keys change. Entries and changes fit without a gap or an overlap.
    async fn watch_current_first(&mut self) -> Step {
        let mut of_key = self.map.watch_key(&key(0)).await?.current_first();
        assert!(matches!(of_key.next().await?, MapChange::Current { entry, .. } if entry.value.id == 0));
        mark("map.watch_key.current_first");
        let mut stream = self.map.watch().await?.current_first();
        let mut copy = BTreeMap::new();
        while copy != self.content {
            if self.program.one_in(8) {
                self.change().await?;
            }
            match stream.next().await? {
                MapChange::Current { key, entry } | MapChange::Added { key, entry } => {
                    assert_eq!(copy.insert(key, entry.value), None);
                }
                MapChange::Updated { key, old, new } => {
                    assert_eq!(copy.insert(key, new.value), Some(old.value))
                }
                MapChange::Removed { key, old, .. } => {
                    assert_eq!(copy.remove(&key), Some(old.expect("it is readable").value))
                }
                MapChange::Cleared { .. } => panic!("no program has cleared the map"),
            }
        }
        mark("map.current_first");
        Ok(())
    }

    async fn copy(&mut self) -> Step {
        let new = self.program.atomix.map(&format!("{}/copy", self.map.path())).await?;
        let mut copying = new.copy_from(&self.map).await?;
        mark("map.copy_from");
        for _ in 0..4 {
            self.change().await?;
            // After a failure, a later call copies what is missing.
            if copying.catch_up().await.is_ok() {
                mark("map.catch_up");
            }
        }
        self.change().await?;
        copying.finish().await?;
        assert_eq!(BTreeMap::from_iter(new.entries().await?), self.content);
        mark("map.finish");
        self.program.atomix.delete(new.path()).await.map(drop)
    }

    /// Overfills a stream's queue. The stream returns the first changes and then ends, without a gap.
    async fn lag(&mut self) -> Step {
        let mut stream = self.map.with_queue(2).watch().await?;
        for number in 1..5 {
            self.map.remove(&key(number)).await?;
        }
        for number in 1..3 {
            let change = stream.next().await?;
            assert!(matches!(change, MapChange::Removed { old: Some(old), .. } if old.value.id == number));
        }
        let end = stream.next().await.expect_err("the stream has no room for a third change");
        if end != WatchEnd::Lagged {
            return Err(end.into());
        }
        mark("map.with_queue");
        Ok(())
    }

    async fn remove_in_steps(&mut self) -> Step {
        self.map.put("other", &Item::small(0)).await?;
        assert_eq!(self.map.remove_range(Prefix("key/")).await?, self.content.len());
        assert_eq!(self.map.entries().await?, [("other".to_owned(), Item::small(0))]);
        mark("map.remove_range.steps");
        Ok(())
    }
}

async fn watch_set(program: &Program, path: &str) -> Step {
    let set: DistributedSet<i64> = program.atomix.set(path).await?;
    set.add(&1).await?;
    let mut stream = set.watch().await?.current_first();
    assert_eq!(stream.next().await?, SetChange::Current(1));
    program.beat().await;
    set.remove(&1).await?;
    assert_eq!(stream.next().await?, SetChange::Removed(1));
    mark("set.current_first");
    Ok(())
}
