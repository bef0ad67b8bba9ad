//! Checks that a transaction's reads see its own writes, by comparing them with a plain map.

use std::collections::BTreeMap;

use atomix::Transaction;
use atomix::collections::legacy::map::MapState;
use atomix::resource::{Handle, Sharing};
use atomix_sim::Result;

/// Returns numbers below a bound, from a fixed seed.
fn numbers() -> impl FnMut(u8) -> u8 {
    let mut state = 46u64;
    move |bound| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        ((state >> 33) % u64::from(bound)) as u8
    }
}

#[tokio::test]
async fn reads_and_writes_agree_with_a_naive_model() -> Result {
    for has_ranges in [true, false] {
        let cluster = atomix_sim::cluster(1).await?;
        let atomix = cluster.client().await?;
        if !has_ranges {
            let legacy = Handle::<MapState>::open(&atomix.session().await?, "/map", &(), Sharing::Shared);
            drop(legacy.await?);
        }
        let handle = atomix.map::<u8, u8>("/map").await?;
        assert_eq!(handle.range(1..).all().await.is_ok(), has_ranges);
        let (value, long) = (atomix.value::<u8>("/value").await?, atomix.long("/long").await?);
        let mut committed = (BTreeMap::new(), None, 0);
        let mut below = numbers();
        for round in 0..60 {
            let txn = Transaction::new();
            let (map, value, long) = (handle.within(&txn), value.within(&txn), long.within(&txn));
            let (mut entries, mut held, mut sum) = committed.clone();
            for _ in 0..12 {
                let key = below(6);
                match below(14) {
                    0..=2 => _ = (map.put(&key, &round), entries.insert(key, round)),
                    3 => _ = (map.remove(&key), entries.remove(&key)),
                    4 if key == 0 => _ = (map.clear(), entries.clear()),
                    4 => assert_eq!(map.get(&key).await?, entries.get(&key).copied()),
                    5 => assert_eq!(map.contains_key(&key).await?, entries.contains_key(&key)),
                    6 => assert_eq!(map.len().await?, entries.len() as u64),
                    7 if has_ranges => {
                        let expected = entries.range(key..key + 2).map(|(key, value)| (*key, *value));
                        assert_eq!(map.range(key..key + 2).await?, Vec::from_iter(expected));
                    }
                    7 | 8 => assert_eq!(map.entries().await?, Vec::from_iter(entries.clone())),
                    9 if key == 0 => _ = (value.clear(), held = None),
                    9 => _ = (value.set(&key), held = Some(key)),
                    10 => assert_eq!(value.get().await?, held),
                    11 if key == 0 => _ = (long.set(7), sum = 7),
                    11 => _ = (long.add(key.into()), sum += i64::from(key)),
                    _ => assert_eq!(long.get().await?, sum),
                }
            }
            if below(4) > 0 {
                txn.commit().await?;
                committed = (entries, held, sum);
            }
            assert_eq!(handle.entries().await?, Vec::from_iter(committed.0.clone()));
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_range_of_several_pages_is_read_whole() -> Result {
    let map = atomix_sim::atomix().await.map::<u8, String>("/map").await?;
    for key in 0..7 {
        map.put(&key, &"x".repeat(100_000)).await?;
    }
    let keys = Transaction::run(async |txn| {
        let entries = map.within(&txn).remove(&5).put(&9, "new").range(1..).await?;
        Ok(Vec::from_iter(entries.into_iter().map(|(key, _)| key)))
    });
    assert_eq!(keys.await?, [1, 2, 3, 4, 6, 9]);
    Ok(())
}
