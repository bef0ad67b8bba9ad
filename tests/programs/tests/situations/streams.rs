//! Tests watches, views and topics with large values, bursts, stuck readers and lost sessions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use atomix::collections::MapChange;
use atomix::messaging::MessageError;
use atomix::resource::StreamItem;
use atomix::resource::stream::StreamEnd;
use atomix_programs::{coarse_if_small, simulate, simulate_known};
use atomix_sim::{Result, mark};
use tokio::task::JoinSet;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_burst_of_large_values_ends_no_watch() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let map = cluster.client().await?.map::<u32, String>("/documents").await?;
    let watched = cluster.client().await?.map::<u32, String>("/documents").await?;
    let mut changes = watched.watch().await?;
    let view = watched.view().await?;
    let writes: JoinSet<_> =
        ('a'..='x').map(|letter| map.put(&1, &letter.to_string().repeat(1_000_000))).collect();
    for _ in 0..writes.len() {
        changes.next().await?;
    }
    assert!(view.get(&1)?.is_some_and(|text| text.starts_with('x')));
    Ok(())
}

#[tokio::test]
async fn small_writes_of_several_clients_and_their_removal_end_no_watch() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let map = cluster.client().await?.map::<u32, u32>("/numbers").await?;
    let mut changes = map.watch().await?;
    let mut writers = Vec::new();
    for _ in 0..6 {
        writers.push(cluster.client().await?.map::<u32, u32>("/numbers").await?);
    }
    let writes: JoinSet<_> =
        (0..6_000).zip(writers.iter().cycle()).map(|(key, map)| map.put(&key, &0)).collect();
    assert!(writes.join_all().await.iter().all(|write| write.is_ok()));
    assert_eq!(map.remove_range(..).await?, 6_000);
    for _ in 0..12_000 {
        changes.next().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_stuck_subscriber_keeps_64_mib_and_then_learns_of_the_gap() -> Result {
    let atomix = atomix_sim::atomix().await;
    let topic = atomix.topic::<String>("/pictures").await?;
    let mut messages = topic.on_message().await?.resubscribing();
    let picture = "x".repeat(1_000_000);
    for _ in 0..70 {
        topic.publish(&picture).await?;
    }
    let mut kept = 0;
    while messages.next().await? != StreamItem::Gap {
        kept += 1;
    }
    assert_eq!(kept, (64 << 20) / picture.len());
    assert_eq!(topic.publish("later").await?, 1, "the lagged subscription has ended");
    assert_eq!(messages.next().await?, StreamItem::Value("later".into()));
    atomix.delete("/pictures").await?;
    assert_eq!(messages.next().await, Err(MessageError::Ended(StreamEnd::Ended)));
    Ok(())
}

/// What each reader believes a counter to be.
type Beliefs = Rc<RefCell<BTreeMap<&'static str, i64>>>;

/// None of the readers has a sleep, a retry or a second subscription of its own.
async fn read(process: atomix_sim::Process, beliefs: Beliefs) -> Result {
    let atomix = process.client().wait_for_recovery().connect(process.servers()).await?;
    let believe = |reader, value| beliefs.borrow_mut().insert(reader, value);
    let map = atomix.map::<u32, i64>("/map").await?;
    let view = map.view().await?;
    let mut changes = map.watch().await?.current_first().resubscribing();
    let mut numbers = atomix.long("/long").await?.watch().await?.resubscribing();
    loop {
        believe("view", view.get(&0)?.unwrap_or(0));
        // The other waits are cancelled, also while they subscribe again.
        tokio::select! {
            changed = view.changed() => changed.expect("the view goes on"),
            change = changes.next() => match change.expect("the watch goes on") {
                StreamItem::Value(MapChange::Updated { old, new, .. }) => {
                    assert_eq!(believe("watch", new.value), Some(old.value), "a change is missing without a gap");
                }
                StreamItem::Value(MapChange::Current { entry, .. } | MapChange::Added { entry, .. }) => {
                    believe("watch", entry.value);
                }
                StreamItem::Value(change) => panic!("{change:?}"),
                StreamItem::Gap => mark("gap"),
            },
            number = numbers.next() => {
                if let Some(number) = number.expect("the watch goes on").value() {
                    believe("long", number);
                }
            }
        }
    }
}

#[test]
fn readers_outlast_lost_sessions() {
    simulate_known(&test_sizes::rare(["gap"]), 4, &[0], |world| {
        coarse_if_small(world);
        world.cluster(3);
        let beliefs = Beliefs::default();
        let noted = beliefs.clone();
        world.processes(["reader"], async move |process| read(process, noted.clone()).await);
        world.processes(["writer"], async |process| {
            let atomix = process.atomix().await?;
            let map = atomix.map::<u32, i64>("/map").await?;
            let long = atomix.long("/long").await?;
            loop {
                let count = long.get().await?;
                map.put(&0, &40.min(count + 1)).await?;
                long.set(40.min(count + 1)).await?;
                sleep(SECOND / 2).await;
            }
        });
        world.run_for(3 * SECOND);
        world.end_session("reader");
        world.run_with_faults(15 * SECOND);
        world.run_until(120 * SECOND, || beliefs.borrow().values().eq(&[40; 3]));
    });
}

#[test]
fn a_view_of_a_map_with_rising_keys_completes() {
    simulate(&[], 1, |world| {
        world.cluster(1);
        world.processes(["writer"], async |process| {
            let map = process.atomix().await?.map::<u32, u32>("/log").await?;
            for key in 0.. {
                drop(map.put(&key, &key));
                sleep(SECOND / 1_000).await;
            }
            Ok(())
        });
        world.run_for(SECOND / 10);
        world.complete("reader", SECOND, async |process| {
            assert!(!process.atomix().await?.map::<u32, u32>("/log").await?.view().await?.is_empty()?);
            Ok(())
        });
    });
}
