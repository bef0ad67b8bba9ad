//! The scenes for the store behind the etcd API in the `operations` benchmark. Gateways read large ranges
//! from a copy of the state, on a separate thread.

use serde::Serialize;

use super::Build;
use super::scene::{CLIENTS, FIRST, ITEMS, NONE, Scene, key, value};
use super::stage::Stage;

pub(super) const SCENES: &[Build] = &[store, import];

const QUOTA: u64 = u64::MAX;
const HOUR: i64 = 3_600;
/// The variants of a step, and of a span.
const READ: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const KEY: u8 = 0;
const BETWEEN: u8 = 1;
const FROM: u8 = 2;
/// An empty list.
const EMPTY: u8 = 0;

fn scene(stage: Stage) -> Scene {
    Scene::at(stage, "/.atomix/etcd", "std/etcd", ())
}

/// Returns a transaction of one step.
fn only(step: impl Serialize) -> impl Serialize {
    vec![(EMPTY, vec![step], EMPTY)]
}

fn put(number: u32, lease: u32) -> impl Serialize {
    (PUT, key(number), Some(value(number)), Some(i64::from(lease)), false)
}

/// Returns a read of at most `limit` keys with their values, sorted by the field with this index.
fn read(span: impl Serialize, limit: u64, field: u8) -> impl Serialize {
    let all = (i64::MIN, i64::MAX);
    (READ, span, NONE, Some(limit), field, false, 2_u8, all, all)
}

/// Each key has been written twice. Each lease has ten keys.
fn store(stage: Stage, size: u32) -> Scene {
    let mut scene = scene(stage);
    let (me, count, leases) = (scene.me, ITEMS * size, CLIENTS * size);
    for lease in 1..=leases {
        scene.send(me, 4, (i64::from(lease), HOUR, QUOTA));
    }
    for number in (0..count).chain(0..count) {
        let lease = Some(number / 10 + 1).filter(|lease| *lease <= leases).unwrap_or(0);
        scene.send(me, 1, (only(put(number, lease)), QUOTA));
    }
    let (it, lease) = (count / 2, i64::from(leases / 2));
    let (hundred, all) = ((BETWEEN, key(it), key(it + 100)), (FROM, key(0)));
    // The version of each key is greater than zero.
    let compare =
        |span: &(u8, String)| vec![(vec![(span.clone(), 1_u8, FIRST, 0_i64)], vec![put(it, 0)], EMPTY)];
    scene.command(1, "put", me, (only(put(it, 0)), QUOTA)).gives(FIRST);
    scene.command(1, "compare of a key", me, (compare(&(KEY, key(it))), QUOTA)).gives(FIRST);
    scene
        .command(1, "compare of a fifth of the keys", me, (compare(&(FROM, key(count / 5 * 4))), QUOTA))
        .gives(FIRST)
        .because("it compares each key of the range, at most 25,000");
    scene.command(1, "range of 100 keys", me, (only(read(&hundred, 100, 0)), QUOTA)).gives(FIRST);
    scene.command(1, "range of all, limit 10", me, (only(read(&all, 10, 0)), QUOTA)).gives(FIRST);
    scene.command(1, "range of all, sorted", me, (only(read(&all, 10, 3)), QUOTA)).gives(FIRST);
    scene.command(2, "delete of a key", me, only((DELETE, KEY, key(it), false))).gives(FIRST);
    scene.command(2, "delete of 100 keys", me, only((DELETE, &hundred, true))).gives(FIRST);
    let fifth = (BETWEEN, key(0), key(count / 5));
    scene
        .command(2, "delete of a fifth of the keys", me, only((DELETE, fifth, false)))
        .gives(FIRST)
        .because("the history gets a deletion for each key, at most 25,000");
    scene.command(14, "put, with the higher limit", me, (only(put(it, 0)), QUOTA)).gives(FIRST);
    scene
        .command(15, "delete of all keys", me, only((DELETE, &all, false)))
        .gives(FIRST)
        .because("the history gets a deletion for each key, at most a million");
    scene.command(3, "Compact", me, (i64::from(2 * count), QUOTA)).gives(FIRST);
    scene.command(17, "Reclaim, of another revision", me, 1_i64);
    scene.command(4, "Grant", me, (0_i64, HOUR, QUOTA)).gives(FIRST);
    scene.command(5, "Revoke", me, lease).gives(FIRST);
    scene.command(6, "KeepAlive", me, lease).gives(FIRST);
    scene.command(7, "Inspect", me, lease).gives(FIRST);
    scene.command(8, "Announce", me, (1_u64, "http://server:2379", vec![1_u64]));
    scene.query(12, "Barrier", ());
    scene.endings(None, me);
    scene
}

/// An import that has come far.
fn import(stage: Stage, size: u32) -> Scene {
    let mut scene = scene(stage);
    let (me, count) = (scene.me, ITEMS * size);
    let (_, import): (u8, u64) = scene.send(me, 9, ()).begins();
    let entry = |number| (key(number), value(number), 2_i64, 2_i64, 1_i64, 0_i64);
    let batch = |first| (import, EMPTY, (first..first + 1_000).map(entry).collect::<Vec<_>>(), QUOTA);
    for first in (0..count).step_by(1_000) {
        scene.send(me, 10, batch(first));
    }
    scene.command(9, "BeginImport, again", me, ()).gives(FIRST);
    scene.command(10, "Import", me, batch(count)).gives(FIRST);
    scene.command(16, "ImportMany", me, batch(count)).gives(FIRST);
    scene.command(11, "FinishImport", me, (import, 2_i64)).gives(FIRST);
    scene
}
