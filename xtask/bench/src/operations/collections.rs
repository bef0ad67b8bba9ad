//! The scenes for maps, sets and queues in the `operations` benchmark.

use atomix_protocol::Index;

use super::Build;
use super::scene::{CLIENTS, FIRST, FOREVER, ITEMS, NONE, SOME, Scene, USUAL, WAITING, key, middle, value};
use super::stage::Stage;

pub(super) const SCENES: &[Build] = &[
    |stage, size| table(stage, size, "std/map"),
    |stage, size| table(stage, size, "std/set"),
    |stage, size| table(stage, size, "std/multimap"),
    released_map,
    queue,
    idle_queue,
];

const HOUR: Option<u64> = Some(3_600_000);

/// Half of the entries have a TTL. Clients watch other keys and ranges than the one that is written.
fn table(stage: Stage, size: u32, kind: &'static str) -> Scene {
    let mut scene = Scene::new(stage, kind, ());
    let (me, fence, count) = (scene.me, scene.fence(), ITEMS * size);
    for number in 0..count {
        scene.send(me, 1, (key(number), Some(value(number)), FIRST, HOUR.filter(|_| number % 2 == 0)));
    }
    let reservations = scene.crowd(CLIENTS * size, 17, |number| (number, 1_000_u32));
    scene.crowd(CLIENTS * size, 4, |number| (2_u8, key(number), Some(key(number + 1))));
    let watchers = scene.crowd(CLIENTS * size, 4, |number| (1_u8, key(number)));
    let ((watcher, watch), (taker, reservation)) = (middle(&watchers), middle(&reservations));
    let it = key(count / 2);
    let write = (&it, Some(value(0)), FIRST, HOUR);
    let span = (&it, Some(key(count / 2 + 100)));
    scene.command(1, "Write", me, &write).gives((FIRST, true));
    scene.command(10, "Fenced<Write>", me, (fence, &write)).gives((FIRST, FIRST, true));
    scene.command(14, "WriteKeeping", me, &write).gives((FIRST, true));
    scene.command(20, "Fenced<WriteKeeping>", me, (fence, &write)).gives((FIRST, FIRST, true));
    scene.command(22, "Set", me, (&it, value(0), HOUR)).gives(FIRST);
    scene.command(23, "Fenced<Set>", me, (fence, &it, value(0), HOUR)).gives((FIRST, FIRST));
    let swap = (&it, value(count / 2), Some(value(0)), HOUR, true);
    scene.command(25, "Swap", me, &swap).gives(true);
    scene.command(26, "Fenced<Swap>", me, (fence, &swap)).gives((FIRST, true));
    scene.command(2, "Clear", me, ());
    scene.command(11, "Fenced<Clear>", me, fence).gives(FIRST);
    scene.command(3, "RemoveRange", me, &span).gives(100_u8);
    scene.command(12, "Fenced<RemoveRange>", me, (fence, &span)).gives((FIRST, 100_u8));
    scene.command(15, "Renew", me, (&it, HOUR)).gives(true);
    scene.command(21, "Fenced<Renew>", me, (fence, &it, HOUR)).gives((FIRST, true));
    scene.command(4, "Watch", me, (1_u8, &it)).gives((FIRST, SOME));
    scene.command(5, "Unwatch", *watcher, watch.sequence);
    scene.command(16, "TimeLeft", me, &it);
    scene.command(17, "Reserve", me, (u32::MAX, 1_000_u32));
    scene.command(18, "EndReservation", *taker, reservation.sequence);
    scene.query(6, "Get", &it).gives(SOME);
    scene.query(7, "Contains", &it).gives(true);
    scene.query(8, "Len", ()).gives(u64::from(count));
    scene.query(9, "Range", (&span, false, u64::MAX)).gives(100_u8);
    scene.query(9, "Range of all, backwards", ("", NONE, true, u64::MAX));
    scene.query(19, "GetToUpdate", &it).gives(SOME);
    scene.query(24, "KnowsSet", ());
    scene.endings(Some(13), *watcher);
    scene
}

/// The map of the first release.
fn released_map(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "map", ());
    let (me, fence, count) = (scene.me, scene.fence(), ITEMS * size);
    let versions: Vec<Index> = (0..count).map(|it| scene.send(me, 1, (key(it), value(it))).index).collect();
    let watchers = scene.crowd(CLIENTS * size, 8, |number| (1_u8, key(number)));
    let (watcher, watch) = middle(&watchers);
    let (it, version, new) = (key(count / 2), middle(&versions), value(0));
    scene.command(1, "Put", me, (&it, &new)).gives((FIRST, SOME));
    scene.command(64, "Fenced<Put>", me, (fence, &it, &new)).gives(FIRST);
    scene.command(2, "PutIfAbsent", me, ("new", &new)).gives((FIRST, NONE));
    scene.command(65, "Fenced<PutIfAbsent>", me, (fence, "new", &new)).gives(FIRST);
    scene.command(3, "Replace", me, (&it, &new)).gives(SOME);
    scene.command(66, "Fenced<Replace>", me, (fence, &it, &new)).gives(FIRST);
    scene.command(4, "ReplaceIf", me, (&it, version, &new)).gives(true);
    scene.command(67, "Fenced<ReplaceIf>", me, (fence, &it, version, &new)).gives((FIRST, true));
    scene.command(5, "Remove", me, &it).gives(SOME);
    scene.command(68, "Fenced<Remove>", me, (fence, &it)).gives((FIRST, SOME));
    scene.command(6, "RemoveIf", me, (&it, version)).gives(true);
    scene.command(69, "Fenced<RemoveIf>", me, (fence, &it, version)).gives((FIRST, true));
    scene.command(7, "Clear", me, ());
    scene.command(70, "Fenced<Clear>", me, fence).gives(FIRST);
    scene.command(8, "Watch", me, (1_u8, &it)).gives((FIRST, SOME));
    scene.command(9, "Unwatch", *watcher, watch.sequence);
    scene.query(32, "Get", &it).gives(SOME);
    scene.query(33, "ContainsKey", &it).gives(true);
    scene.query(34, "Len", ()).gives(u64::from(count));
    scene.query(35, "Entries", Some(key(0)));
    scene.endings(None, *watcher);
    scene
}

/// Returns a task. Every second one has a delay of its own.
fn task(number: u32) -> (String, u64, i8, Option<String>) {
    (value(number), u64::from(number % 2 * number), 0, Some(key(number)))
}

/// A queue with tasks that are due, delayed, in hand and dead, with schedules and with watchers.
fn queue(stage: Stage, size: u32) -> Scene {
    /// `Retry::Never`, and `Selector::Key`.
    const NEVER: u8 = 2;
    const BY_KEY: u8 = 1;
    let mut scene = Scene::new(stage, "std/queue", NONE);
    let (me, count) = (scene.me, ITEMS * size);
    for first in (0..count).step_by(1_000) {
        scene.send(me, 20, (first..first + 1_000).map(task).collect::<Vec<_>>());
    }
    for _ in 0..2 * CLIENTS * size {
        let claim = scene.send(me, 21, (FOREVER, 0_u32));
        scene.send(me, 23, (claim.sequence, "failed", NEVER));
    }
    // The cases below name the tenth schedule.
    for number in 0..(9 * size).max(10) {
        scene.send(me, 25, (key(number), "* * * * *", 0_u64, 1_u64, NONE));
    }
    let workers = scene.crowd(CLIENTS * size, 21, |_| (FOREVER, 0_u32));
    let watchers = scene.crowd(size.div_ceil(USUAL), 11, |_| ());
    let ((worker, claim), (watcher, watch)) = (middle(&workers), middle(&watchers));
    let (_, dead): (u64, Index) = scene.ask(16, Index::ZERO).begins();
    let (it, new) = (count * 3 / 4, value(count));
    scene.command(1, "Push", me, &new).gives(FIRST);
    scene.command(2, "Submit", me, &new).gives(WAITING);
    scene.command(3, "Pop", me, ()).gives(SOME);
    scene.command(4, "Take", me, FOREVER).gives(FIRST);
    scene.command(5, "Done", *worker, claim.sequence).gives(true);
    scene.command(6, "Leave", *worker, (claim.sequence, FIRST)).gives(true);
    scene.command(7, "Remove", me, value(it)).gives(true);
    scene.command(8, "Clear", me, ());
    scene.command(9, "Revive", me, dead).gives(true);
    scene.command(10, "Discard", me, dead).gives(true);
    scene.command(11, "Watch", me, ());
    scene.command(12, "Unwatch", *watcher, watch.sequence);
    scene.command(20, "Enqueue", me, vec![task(count)]).gives(FIRST);
    scene.command(21, "Claim", me, (FOREVER, 0_u32)).gives(FIRST);
    scene.command(22, "Extend", *worker, (claim.sequence, 1_000_u64)).gives(true);
    scene.command(23, "Fail", *worker, (claim.sequence, "failed", FIRST)).gives(true);
    scene.command(24, "Cancel", me, (BY_KEY, key(it))).gives(true);
    scene.command(25, "Tick", me, (key(9), "* * * * *", 1_u64, 2_u64, Some(task(count)))).gives(FIRST);
    scene.command(26, "Unschedule", me, key(9)).gives(true);
    scene.command(49, "Abort", me, (BY_KEY, key(it))).gives(true);
    scene.command(50, "RunNow", me, (BY_KEY, key(it + 1))).gives(true);
    scene.command(52, "Stopping", me, worker.session);
    add_settings_and_extras(&mut scene, count, dead);
    scene.command(58, "Complete", *worker, (claim.sequence, FIRST, &new)).gives(true);
    add_steps(&mut scene, count, dead);
    scene.query(13, "Peek", ()).gives(SOME);
    scene.query(14, "Contains", value(it)).gives(true);
    scene.query(14, "Contains, absent", &new).gives(false);
    scene.query(15, "Inspect", ());
    scene.query(16, "Dead", Index::ZERO);
    scene.query(27, "Survey", ());
    scene.query(28, "Count", ());
    scene.query(29, "List of waiting tasks", (0_u8, Index::ZERO));
    scene.query(29, "List of tasks in hand", (1_u8, Index::ZERO));
    scene.query(29, "List of dead tasks", (2_u8, Index::ZERO));
    scene.query(30, "Find", (BY_KEY, key(it))).gives(SOME);
    scene.query(31, "Schedules", NONE);
    scene.query(31, "Schedules, one", Some(key(9))).gives(1_u8);
    scene.endings(Some(17), *worker);
    scene
}

/// Adds the cases for the settings of a queue, and for the operations of version 0.1.3.
fn add_settings_and_extras(scene: &mut Scene, count: u32, dead: Index) {
    let me = scene.me;
    let settings = ((Some(3_u32), NONE, NONE), (1_000_u64, 60_000_u64, NONE));
    scene.command(18, "Declare", me, Some(settings));
    scene.command(19, "Configure", me, settings);
    let rated = (settings, Some((100_u32, 1_000_u64)));
    let extras = (Some("group"), [("trace", "id")].as_slice(), false);
    let local_tick = (key(9), "* * * * *", 1_u64, 2_u64, Some((1_u64, 2_u64)), Some((task(count), extras)));
    scene.command(32, "Agree", me, rated);
    scene.command(33, "Reconfigure", me, rated);
    scene.command(34, "Add", me, vec![(task(count), extras)]).gives(FIRST);
    scene.command(35, "LocalTick", me, local_tick).gives(FIRST);
    scene.command(36, "Pause", me, true).gives(true);
    scene.command(51, "PauseFor", me, 1_000_u64).gives(true);
    scene.query(53, "ResumesIn", ());
    scene.command(37, "ReviveAll", me, NONE);
    scene.command(38, "DiscardAll", me, NONE);
    scene.command(39, "Acquit", me, vec![(dead, 1_u32)]);
    let record = || (FIRST, (task(count), extras, false, 0_u32, NONE, 0_u64, NONE, NONE));
    scene.command(43, "Import", me, ([7_u8; 16], 0_u64, vec![record()])).gives(FIRST);
    scene.command(45, "ImportOnce", me, vec![([7_u64; 2], record())]).gives(FIRST);
    scene.query(46, "HasOrigins", vec![[7_u64; 2]]);
    scene.command(47, "AddTracked", me, (task(count), extras)).gives(FIRST);
    scene.command(55, "AwaitOutcome", me, dead);
    scene.query(48, "Track", dead);
    scene.query(54, "Waited", dead);
    scene.query(56, "Aborted", (dead, dead));
    scene.query(44, "Imported", [7_u8; 16]);
    scene.query(40, "Status", ());
    scene.query(41, "ListExtras", (0_u8, Index::ZERO));
    scene.query(42, "FindExtras", (FIRST, dead)).gives(SOME);
}

/// Adds the cases for results, steps, undoing and groups.
fn add_steps(scene: &mut Scene, count: u32, dead: Index) {
    let me = scene.me;
    let extras = |group: u32| (Some(key(group)), NONE, false);
    let grouped = (0..30).map(|number| ((task(count + 1 + number), extras(number % 3)), 1_000_u64));
    scene.send(me, 62, Vec::from_iter(grouped));
    // The verdict, the kind of grant and the length of the ticket come before its first fields.
    let claim = scene.send(me, 57, (FOREVER, 0_u32, false));
    let (_, _, _, id, token): (u8, u8, u64, Index, Index) = claim.begins();
    scene.send(me, 59, (token, "begun", 0_u64, NONE));
    scene.command(57, "ClaimWith", me, (FOREVER, 0_u32, true)).gives(FIRST);
    scene.command(59, "BeginStep", me, (token, "new", 1_u64, NONE)).gives(FIRST);
    scene.command(60, "FinishStep", me, (token, "begun", value(0), true)).gives(FIRST);
    scene.command(61, "SetProgress", me, (token, value(0))).gives(FIRST);
    scene.command(62, "AddKept", me, vec![((task(count), extras(0)), 1_000_u64)]).gives(FIRST);
    scene.command(63, "Adjust", me, (HOUR, Some(2_u32), NONE));
    scene.command(64, "CancelGroup", me, (key(0), NONE)).gives(10_u64);
    scene.command(65, "AbortWithin", me, (FIRST, id)).gives(true);
    scene.command(66, "DiscardWithin", me, dead).gives(true);
    scene.command(67, "SetUndoHandler", me, true).gives(true);
    scene.command(68, "SkipUndo", me, dead);
    let journal = Some((1_000_u64, Some(value(0)), [7_u8; 16], vec![("step", FIRST)], NONE));
    let record = (FIRST, (task(count), extras(0), false, 0_u32, NONE, 0_u64, NONE, NONE), journal);
    scene.command(69, "ImportWith", me, ([8_u8; 16], 0_u64, vec![&record])).gives(FIRST);
    scene.command(70, "ImportOnceWith", me, vec![([8_u64; 2], &record)]).gives(FIRST);
    scene.command(71, "ImportResults", me, vec![(1_u64, 1_000_u64, NONE, 0_u32, NONE, NONE)]).gives(1_u64);
    scene.query(72, "Follow", id).gives(SOME);
    scene.query(73, "History", id).gives(SOME);
    scene.query(74, "Policies", ());
    scene.query(75, "ListGroups", NONE).gives(3_u8);
}

/// An empty queue, at which many workers wait.
fn idle_queue(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/queue", NONE);
    let workers = scene.crowd(CLIENTS * size, 21, |_| (FOREVER, 0_u32));
    let (me, (worker, claim)) = (scene.me, middle(&workers));
    scene.command(20, "Enqueue for waiting workers", me, vec![task(0)]).gives(FIRST);
    scene.command(21, "Claim that waits", me, (FOREVER, 0_u32)).gives(WAITING);
    scene.command(6, "Leave while waiting", *worker, (claim.sequence, FIRST)).gives(true);
    scene
}
