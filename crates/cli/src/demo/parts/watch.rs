//! Part (g): a client watches a map while the leader is killed.

use std::collections::BTreeSet;
use std::time::Instant;

use atomix::{DistributedMap, MapChange, MapStream};

use crate::client::session;
use crate::cluster::in_time;
use crate::demo::stage::{Stage, WAIT, milliseconds};
use crate::demo::tasks::{Log, Tasks};
use crate::demo::writer::{Outcome, longest_pause, record, split};
use crate::exit::Result;

/// The path of the map.
const WATCHED: &str = "/demo/watched";
/// The only key that the writer updates.
const KEY: &str = "number";
/// How many acknowledged writes to wait for in each phase: before the leader is killed, while it is down, and
/// after it is restarted.
const WRITES_PER_PHASE: usize = 250;
/// The key's value when the watch starts.
const BEGIN: u64 = 0;

type Map = DistributedMap<String, u64>;
type Change = MapChange<String, u64>;

pub(super) async fn run(stage: &mut Stage) -> Result {
    stage.part(
        "a watch while the leader is killed",
        "(g) the leader is killed while one client writes to a map and another watches it",
    );
    let watching = stage.connect().await?;
    let writing = stage.connect().await?;
    let map: Map = watching.map(WATCHED).await?;
    map.put(KEY, &BEGIN).await?;
    let watcher = tokio::spawn(watch(map.watch().await?));
    stage.step("a client watches the map");
    let mut writer = Tasks::new();
    writer.running.spawn(write(writer.log.clone(), writing.map(WATCHED).await?));
    writer.more(WRITES_PER_PHASE).await?;
    let kill = writer.kill_leader(stage, WRITES_PER_PHASE).await?;
    writer.more(WRITES_PER_PHASE).await?;
    let writes = writer.finish().await?;
    session::close(&writing, WAIT).await;
    // Removing the key tells the watcher to stop, after it has received all earlier changes.
    map.remove(KEY).await?;
    let seen = in_time("the last change", WAIT, watcher).await?;
    let (times, seen): (Vec<Instant>, Vec<Change>) = seen.expect("it does not panic")?.into_iter().unzip();
    session::close(&watching, WAIT).await;
    stage.step(&format!("the writer finished: {} writes", writes.len()));
    let pause = longest_pause(&times, kill.at..);
    let measured = pause.map_or("none".into(), |pause| format!("longest pause {}", milliseconds(pause)));
    stage.check("the watcher kept receiving changes after the kill", &measured, pause.is_some());
    let Comparison { acknowledged, unknown, missing, repeated, disordered, unexpected } =
        Comparison::of(&writes, &seen);
    let measured = format!(
        "{} of {acknowledged}, {unknown} unacknowledged, {unexpected} unexpected",
        acknowledged - missing
    );
    let held = missing == 0 && unexpected == 0 && acknowledged > 0;
    stage.check("the watcher saw every acknowledged change", &measured, held);
    let measured = format!("{repeated} repeated, {disordered} out of order");
    stage.check("each change arrived exactly once and in order", &measured, repeated == 0 && disordered == 0);
    Ok(())
}

/// Writes 1, 2, 3 and so on to the key, waiting for each write to finish before starting the next.
async fn write(log: Log<Outcome<u64>>, map: Map) -> Result {
    for number in (1..).take_while(|_| !log.is_closed()) {
        record(&log, number, map.put(KEY, &number).await)?;
    }
    Ok(())
}

/// Collects changes and their arrival times until the key is removed.
async fn watch(mut changes: MapStream<String, u64>) -> Result<Vec<(Instant, Change)>> {
    let mut seen = Vec::new();
    loop {
        match changes.next().await? {
            MapChange::Removed { .. } => return Ok(seen),
            change => seen.push((Instant::now(), change)),
        }
    }
}

/// The result of comparing the changes that the watcher saw with the writes that were made.
#[derive(Debug, Default, PartialEq, Eq)]
struct Comparison {
    acknowledged: usize,
    unknown: usize,
    /// Writes that were acknowledged but that the watcher never saw.
    missing: usize,
    /// Changes that repeat a value that the watcher had already seen.
    repeated: usize,
    /// Changes whose new value, version or old value doesn't follow from the previous change.
    disordered: usize,
    /// Changes that don't correspond to any write.
    unexpected: usize,
}

impl Comparison {
    fn of(writes: &[Outcome<u64>], seen: &[Change]) -> Self {
        let [acknowledged, unknown] = split(writes).map(|writes| BTreeSet::from_iter(writes.copied()));
        let mut number = BEGIN;
        let mut version = None;
        let mut counts = Comparison::default();
        let mut distinct = BTreeSet::new();
        for change in seen {
            let MapChange::Updated { key, old, new } = change else {
                counts.unexpected += 1;
                continue;
            };
            let follows =
                old.value == number && new.value > number && Some(new.version) > version && key == KEY;
            if !follows {
                counts.disordered += 1;
            }
            if !distinct.insert(new.value) {
                counts.repeated += 1;
            }
            let is_written = acknowledged.contains(&new.value) || unknown.contains(&new.value);
            if !is_written {
                counts.unexpected += 1;
            }
            number = new.value;
            version = Some(new.version);
        }
        let missing = acknowledged.difference(&distinct).count();
        Comparison { acknowledged: acknowledged.len(), unknown: unknown.len(), missing, ..counts }
    }
}

#[cfg(test)]
mod tests {
    use atomix::{Index, Versioned};

    use super::*;

    /// Changes to these numbers, one version after another.
    fn seen(numbers: &[u64]) -> Vec<Change> {
        let entry = |value, version| Versioned { value, version: Index(version).into() };
        let old = [BEGIN].into_iter().chain(numbers.iter().copied());
        let changes = old.zip(numbers).zip(100..);
        changes
            .map(|((old, new), version)| MapChange::Updated {
                key: KEY.into(),
                old: entry(old, version - 1),
                new: entry(*new, version),
            })
            .collect()
    }

    fn writes() -> Vec<Outcome<u64>> {
        let at = Instant::now();
        (1..=4).map(|write| Outcome { at, write, is_acknowledged: write != 3 }).collect()
    }

    const RIGHT: Comparison =
        Comparison { acknowledged: 3, unknown: 1, missing: 0, repeated: 0, disordered: 0, unexpected: 0 };

    #[test]
    fn an_unknown_write_may_be_seen_or_not() {
        assert_eq!(Comparison::of(&writes(), &seen(&[1, 2, 3, 4])), RIGHT);
        assert_eq!(Comparison::of(&writes(), &seen(&[1, 2, 4])), RIGHT);
    }

    #[test]
    fn every_way_to_be_wrong_is_noticed() {
        let check = |seen: &[Change], expected| assert_eq!(Comparison::of(&writes(), seen), expected);
        check(&seen(&[1, 4]), Comparison { missing: 1, ..RIGHT });
        check(&seen(&[1, 2, 2, 4]), Comparison { repeated: 1, disordered: 1, ..RIGHT });
        check(&seen(&[2, 1, 4]), Comparison { disordered: 1, ..RIGHT });
        check(&seen(&[1, 2, 4, 9]), Comparison { unexpected: 1, ..RIGHT });
        let mut versions = seen(&[1, 2, 4]);
        let MapChange::Updated { new: first, .. } = versions[0].clone() else { unreachable!() };
        let MapChange::Updated { new, .. } = &mut versions[1] else { unreachable!() };
        new.version = first.version;
        check(&versions, Comparison { disordered: 1, ..RIGHT });
        let mut old = seen(&[1, 2, 4]);
        old.remove(1);
        check(&old, Comparison { missing: 1, disordered: 1, ..RIGHT });
    }
}
