//! Tests that exporting, importing and exporting again preserves the content of every resource type.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::collections::legacy::map::{MapState, op::Put};
use atomix::queue::op::{Extras, LocalTick, NewTask, SetUndoHandler, Span};
use atomix::queue::{Failure, Queue, TaskOptions, TaskState};
use atomix::resource::encoding::{Any, encode_key, encode_value};
use atomix::resource::{Handle, Sharing};
use atomix::shards::{Layout, Shards};
use atomix::{Atomix, QueueSettings, Ttl};
use rand::rngs::Xoshiro256PlusPlus as Random;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::{client, import};
use crate::support::servers::served;

const DAY: Duration = Duration::from_secs(24 * 3_600);
const TYPES: [&str; 15] = [
    "export",
    "map",
    "legacy-map",
    "set",
    "multimap",
    "value",
    "long",
    "queue",
    "task",
    "result",
    "schedule",
    "semaphore",
    "latch",
    "shards",
    "end",
];

/// Draws data of any type. Keys have no NaN.
fn data(random: &mut Random, depth: u8, is_key: bool) -> Any {
    let texts = ["", "7", "$bytes", "a\0\n\"\\", "zoë \u{2028}\u{feff}🦀", "null"];
    let shift = random.random_range(0..128);
    match random.random_range(0..if depth == 0 { 8 } else { 11 }) {
        0 => [Any::Null, Any::Bool(true), Any::Some(Box::new(Any::Null))][shift % 3].clone(),
        1 => Any::Unsigned(random.random::<u128>() >> shift),
        2 => Any::Negative((random.random::<i128>() | i128::MIN) >> shift),
        3 if !is_key => Any::F32(f32::from_bits(random.random())),
        4 if !is_key => Any::F64([f64::from_bits(random.random()), f64::NAN, f64::INFINITY, -0.0][shift % 4]),
        3..=5 => Any::F64(f64::from(random.random::<i16>()) / 10.0),
        6 => Any::Text(texts[shift % texts.len()].into()),
        7 => Any::Bytes((0..shift % 9).map(|_| random.random::<u8>()).collect()),
        8 => Any::List((0..shift % 4).map(|_| data(random, depth - 1, is_key)).collect()),
        9 => Any::Map(vec![(Any::Text(texts[shift % texts.len()].into()), data(random, depth - 1, is_key))]),
        _ => Any::Map(
            (0..shift % 3).map(|key| (Any::Unsigned(key as u128), data(random, 0, is_key))).collect(),
        ),
    }
}

/// The entries of the map by their encoded keys, each with whether it expires.
type Entries = BTreeMap<Vec<u8>, (Any, Any, bool)>;

async fn fill_tables(atomix: &Atomix, folder: &str, random: &mut Random) -> Entries {
    let map = atomix.map::<Any, Any>(&format!("{folder}/map")).await.expect("a map");
    let set = atomix.set::<Any>(&format!("{folder}/set")).await.expect("a set");
    let multimap = atomix.multimap::<Any, Any>(&format!("{folder}/multimap")).await.expect("a multimap");
    let session = atomix.session().await.expect("a session");
    let legacy = Handle::<MapState>::open(&session, &format!("{folder}/legacy"), &(), Sharing::Shared);
    let legacy = legacy.await.expect("a map");
    // A watch stands between the entries and their deadlines in a snapshot.
    let _watch = map.watch().await.expect("a watch");
    let mut entries = Entries::new();
    for _ in 0..60 {
        let (key, value, expires) = (data(random, 2, true), data(random, 3, false), random.random_bool(0.4));
        let (map, set, multimap) = match expires {
            true => (map.with_ttl(DAY), set.with_ttl(DAY), multimap.with_ttl(DAY)),
            false => (map.clone(), set.clone(), multimap.clone()),
        };
        let encoded = encode_key(&key).expect("a key");
        let put = Put { key: encoded.clone(), value: encode_value(&value).expect("a value") };
        let paired = data(random, 1, true);
        let written =
            (map.set(&key, &value), set.add(&key), multimap.put(&key, &paired), legacy.command(&put));
        let written = tokio::join!(written.0, written.1, written.2, written.3);
        assert!(matches!(written, (Ok(()), Ok(_), Ok(_), Ok(_))), "{key:?}: {written:?}");
        entries.insert(encoded.into(), (key, value, expires));
    }
    entries
}

/// Leaves tasks that wait, are delayed, have failed, are dead and are in hand. Returns the one in hand.
async fn fill_queues(atomix: &Atomix, folder: &str, random: &mut Random) -> impl Sized + use<> {
    let plain = atomix.queue::<Any>(&format!("{folder}/plain")).await.expect("a queue");
    for _ in 0..random.random_range(1..5) {
        plain.push(&data(random, 2, false)).await.expect("room");
    }
    let settings =
        QueueSettings::default().attempts(random.random_range(3..9)).backoff(DAY, DAY).time_limit(DAY);
    let path = format!("{folder}/tasks");
    let tasks = atomix.task_queue::<Any>(&path, settings).await.expect("a queue");
    for number in 0..20 {
        let mut options = TaskOptions::new().priority(random.random()).key(number.to_string());
        options = if number > 5 && random.random() { options.delay(DAY) } else { options };
        options = if number > 5 && random.random() { options.group("g").header("h", "v") } else { options };
        tasks.submit_with(&data(random, 2, false), options).await.expect("room");
    }
    tasks.take().await.expect("a task").fail("later").await.expect("a reply");
    tasks.take().await.expect("a task").fail(Failure::permanent("never")).await.expect("a reply");
    let in_hand = tasks.take().await.expect("a task");
    let key = tasks.list(TaskState::InHand, None).await.expect("a list").remove(0).key.expect("a key");
    tasks.submit_with(&Any::Null, TaskOptions::new().key(key).rerun()).await.expect("room");

    let session = atomix.session().await.expect("a session");
    let queue = Handle::<Queue>::open(&session, &path, &None, Sharing::Shared).await.expect("a queue");
    let task = NewTask { value: encode_value("tick").expect("a value"), delay_ms: 0, priority: 0, key: None };
    let (span, local) = (Span { from: 5, to: 9 }, Some(Span { from: 7, to: 11 }));
    let tick =
        LocalTick { name: "n".into(), text: "t".into(), span, local, task: Some((task, Extras::default())) };
    queue.command(&tick).await.expect("a reply").1.expect("a tick");
    if random.random() {
        tasks.configure(settings.rate_limit(5, DAY).capacity(3)).await.expect("a reply");
        tasks.pause().await.expect("a reply");
    }
    in_hand
}

/// Leaves a result, an undone task, two tasks that wait to be undone, and a sleeping task with steps.
async fn fill_steps(atomix: &Atomix, folder: &str, random: &mut Random) {
    let (path, settings) = (format!("{folder}/steps"), QueueSettings::default().group_concurrency(3));
    let tasks = atomix.task_queue::<u8>(&path, settings.keep_results(DAY)).await.expect("a queue");
    let session = atomix.session().await.expect("a session");
    let queue = Handle::<Queue>::open(&session, &path, &None, Sharing::Shared).await.expect("a queue");
    queue.command(&SetUndoHandler { is_on: true }).await.expect("a reply");
    tasks
        .submit_all_with([0, 1].map(|task| (task, TaskOptions::new().keep_result(DAY))))
        .await
        .expect("room");
    tasks.take().await.expect("a task").done_with(&data(random, 2, false)).await.expect("a reply");
    let task = tasks.take().await.expect("a task");
    let id = task.attempt().id();
    task.fail(Failure::permanent("never")).await.expect("a reply");
    let worker = tasks.worker().undo(async |_, attempt, _| attempt.step("refund", async |_| Ok(())).await);
    let is_undone = async || tasks.discard(id).await.expect("a reply");
    let stop = async { while !is_undone().await {} };
    worker.run_until(stop, async |_, _| Err("no task is waiting".into())).await.expect("a worker");
    tasks
        .submit_all_with([2, 3, 4].map(|task| (task, TaskOptions::new().keep_result(DAY))))
        .await
        .expect("room");
    tasks.take().await.expect("a task").fail(Failure::permanent("never")).await.expect("a reply");
    let task = tasks.take().await.expect("a task");
    task.attempt().step("charge", async |_| Ok(())).await.expect("a step");
    assert!(tasks.abort(task.attempt().id()).await.expect("a reply"));
    assert!(!task.done().await.expect("a reply"));
    let task = tasks.take().await.expect("a task");
    let (attempt, output) = (task.attempt(), data(random, 2, false));
    attempt.progress(&data(random, 1, false)).await.expect("a reply");
    attempt.step("any", async |_| Ok(output)).await.expect("a step");
    attempt.step("nothing", async |_| Ok(())).await.expect("a step");
    attempt.step::<(), _>("unfinished", async |_| Err("down".into())).await.expect_err("a failure");
    let asleep = attempt.sleep("rest", DAY).await.expect_err("a postponement");
    task.fail(asleep).await.expect("a reply");
}

async fn fill_singles(atomix: &Atomix, folder: &str, random: &mut Random) {
    let path = |name| format!("{folder}/{name}");
    let value = atomix.value::<Any>(&path("value")).await.expect("a value");
    let value = if random.random() { value.with_ttl(DAY) } else { value };
    value.set(&data(random, 3, false)).await.expect("a reply");
    let number = random.random::<i64>() >> random.random_range(0..64);
    atomix.long(&path("long")).await.expect("a number").set(number).await.expect("a reply");
    let semaphore = atomix.semaphore(&path("semaphore"), 1).await.expect("a semaphore");
    semaphore.set_permits(random.random_range(1..9)).await.expect("a reply");
    let latch = atomix.latch(&path("latch"), random.random_range(1..4)).await.expect("a latch");
    latch.count_down(1).await.expect("a reply");
    let layout = if random.random() { Layout::Count(7) } else { Layout::names(["eu", "us"]) };
    let session = atomix.session().await.expect("a session");
    Handle::<Shards>::open(&session, &path("shards"), &Some(layout), Sharing::Shared).await.expect("shards");
}

/// Returns the lines without what the passing of time or another cluster changes.
fn content(export: &str) -> Vec<String> {
    fn strip(json: &mut Value) {
        let Some(fields) = json.as_object_mut() else { return };
        fields.remove("age_ms");
        fields.remove("origin");
        for name in ["ttl_ms", "delay_ms", "sleep_ms"] {
            if let Some(time) = fields.get_mut(name) {
                *time = (time.as_u64() > Some(DAY.as_millis() as u64 / 2)).into();
            }
        }
        for name in ["errors", "steps"] {
            fields.get_mut(name).and_then(Value::as_array_mut).into_iter().flatten().for_each(strip);
        }
    }
    let line = |line| serde_json::from_str(line).map(|mut json| (strip(&mut json), json.to_string()).1);
    export.lines().skip(1).map(line).collect::<Result<_, _>>().expect("JSON")
}

#[tokio::test]
async fn every_kind_keeps_its_content() {
    let ((source, first), (target, second)) = tokio::join!(served(), served());
    let (writer, reader) = (client(&source).await, client(&target).await);
    for seed in test_sizes::seeds(1..9) {
        let (folder, random) = (&format!("/seed/{seed}"), &mut Random::seed_from_u64(seed));
        let entries = fill_tables(&writer, folder, random).await;
        let _in_hand = fill_queues(&writer, folder, random).await;
        fill_singles(&writer, folder, random).await;
        fill_steps(&writer, folder, random).await;

        let export = first.out(&format!("export {folder}")).await;
        for name in TYPES {
            assert!(export.contains(&format!(r#"{{"type":"{name}""#)), "seed {seed}: no {name} in {export}");
        }
        let of_steps =
            ["undo", "undo_handler", "done", "progress", "output", "sleep_ms", "group_concurrency"];
        for field in
            ["dead", "rerun", "errors", "tick", "covered_local", "backoff_ms"].into_iter().chain(of_steps)
        {
            assert!(export.contains(&format!(r#""{field}":"#)), "seed {seed}: no {field} in {export}");
        }
        // Only the undone task's result has an undo status. An import gives tasks new IDs, so nothing would update
        // an unfinished one.
        let lines = export.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let results = lines.filter(|line| line["type"] == "result" && !line["undo"].is_null());
        assert_eq!(Vec::from_iter(results.map(|line| line["undo"]["done"].clone())), [true], "seed {seed}");
        first.out("backup backup").await;
        assert_eq!(content(&first.out(&format!("export {folder}/ --from backup")).await), content(&export));

        let lines = export.lines().count() as u64 - 2;
        assert_eq!(
            import(&second, &export, "--allow-lower-tokens", 0).await,
            [lines, 0, 0, 0, 0],
            "seed {seed}"
        );
        assert_eq!(
            import(&second, &export, "--allow-lower-tokens", 0).await,
            [0, lines, 0, 0, 0],
            "seed {seed}"
        );
        assert_eq!(content(&second.out(&format!("export {folder}")).await), content(&export), "seed {seed}");

        // Two exports would also be equal if both lacked something.
        let map = reader.map::<Any, Any>(&format!("{folder}/map")).await.expect("a map");
        assert_eq!(map.len().await, Ok(entries.len() as u64));
        for (key, value, expires) in entries.values() {
            let found = map.get(key).await.expect("a reply").expect("an entry");
            assert_eq!(encode_value(&found), encode_value(value), "seed {seed}: {key:?}");
            assert_eq!(matches!(map.ttl(key).await, Ok(Ttl::Remaining(_))), *expires, "seed {seed}: {key:?}");
        }
        assert_eq!(export.matches(&format!(r#""task","path":"{folder}/tasks""#)).count(), 22);
    }
}
