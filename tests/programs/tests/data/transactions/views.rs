//! Checks that a view shows either all of a transaction or none of it, even while the transaction's events
//! are still arriving.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use atomix::{DistributedMap, MapView, Transaction, WatchEnd};
use atomix_programs::simulate;
use atomix_sim::{Process, mark};
use atomix_storage::MemoryStorage;

use crate::data::item::Item;
use crate::data::program::Step;

/// The id of an item is the number of the transaction that has written it.
type Map = DistributedMap<u8, Item>;

const KEYS: u8 = 5;

/// Runs a program with the maps of two clients. All keys have items of this size with the id 0.
#[track_caller]
fn with_two_clients(kib: usize, program: impl AsyncFnOnce(Map, Map) -> Step + Send + 'static) {
    simulate(&["end"], 1, move |world| {
        world.cluster_with(1, |replica| {
            replica.storage(Box::new(MemoryStorage::new())).snapshot_log_bytes(64 << 20)
        });
        world.complete("program", Duration::from_secs(60), async move |process: Process| {
            let writer: Map = process.atomix().await?.map("/map").await?;
            for key in 0..KEYS {
                writer.put(&key, &Item { id: 0, kib }).await?;
            }
            program(writer, process.atomix().await?.map("/map").await?).await?;
            mark("end");
            Ok(())
        });
    });
}

async fn write_all(map: &Map, id: i64) -> Step {
    let txn = Transaction::new();
    for key in 0..KEYS {
        map.within(&txn).put(&key, &Item::small(id));
    }
    Ok(txn.commit().await.map(drop)?)
}

fn ids(view: &MapView<u8, Item>) -> Vec<i64> {
    view.entries().expect("the view goes on").into_iter().map(|(_, item)| item.id).collect()
}

#[track_caller]
fn expect_whole(ids: &[i64]) {
    assert_eq!(ids, [ids[0]; KEYS as usize], "a view shows a part of a transaction");
}

/// A waker that reads a view. A stream calls it while the client delivers events, so it sees what another
/// thread could see.
struct Onlooker {
    view: MapView<u8, Item>,
    seen: Mutex<Vec<Vec<i64>>>,
}

impl Wake for Onlooker {
    fn wake(self: Arc<Self>) {
        self.seen.lock().expect("no panic").push(ids(&self.view));
    }
}

#[test]
fn a_view_is_whole_between_two_events() {
    with_two_clients(0, async |writer, reader| {
        let view = reader.view().await?;
        let onlooker = Arc::new(Onlooker { view: view.allowing_old(), seen: Mutex::default() });
        let waker = Waker::from(onlooker.clone());
        let mut of_key = reader.watch_key(&(KEYS / 2)).await?;
        let mut lagging = reader.with_queue(2).watch().await?;
        let mut change = pin!(of_key.next());
        assert!(change.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

        write_all(&writer, 1).await?;
        view.refresh().await?;
        let seen = onlooker.seen.lock().expect("no panic").clone();
        assert_eq!(seen.len(), 1, "the change of the key wakes its stream");
        expect_whole(&seen[0]);
        assert_eq!(ids(&view), [1; KEYS as usize]);

        // A stream that has no room for the whole transaction tells so, and leaves the view alone.
        lagging.next().await?;
        lagging.next().await?;
        assert_eq!(lagging.next().await.err(), Some(WatchEnd::Lagged));
        write_all(&writer, 2).await?;
        view.refresh().await?;
        assert_eq!(ids(&view), [2; KEYS as usize]);
        Ok(())
    });
}

/// Each event has the old value. Together they exceed what one entry may publish, so the last are left out.
#[test]
fn a_view_is_whole_if_events_are_left_out() {
    with_two_clients(950, async |writer, reader| {
        let view = reader.view().await?;
        let mut changes = reader.watch().await?;
        let watch = async {
            let mut count = 0;
            while changes.next().await.inspect_err(|end| assert_eq!(*end, WatchEnd::Lagged)).is_ok() {
                count += 1;
            }
            assert!((1..KEYS).contains(&count), "the gap is not within the transaction");
            expect_whole(&ids(&view));
            Ok(())
        };
        tokio::try_join!(write_all(&writer, 1), watch)?;
        view.refresh().await?;
        assert_eq!(ids(&view), [1; KEYS as usize]);
        Ok(())
    });
}
