//! The scenes for variables, messaging, permissions and the registry itself in the `operations` benchmark.

use std::time::Duration;

use atomix::resource::Registry;
use atomix::{Position, Retention, Start, WhenFull};
use atomix_protocol::codec::from_bytes;
use atomix_protocol::envelope::{Envelope, OpenReply};

use super::Build;
use super::scene::{CLIENTS, FIRST, ITEMS, NONE, SOME, Scene, key, middle, value};
use super::stage::{Request, Stage, opening};

pub(super) const SCENES: &[Build] = &[variable, counter, ids, topic, journal, bus, permissions];

const CHECKS_RULES: &str = "it checks, or frees, at most 4,096 rules and 4,096 tokens";

/// Returns whether a level belongs to a kind of resource, and not to a feature.
pub(super) fn is_resource(registry: &Registry, kind: &str) -> bool {
    let mut stage = Stage::new(registry.clone());
    let session = stage.user(&opening("/other", "std/ids", &())).session;
    let reply = stage.run(&Request::Command(session, opening("/it", kind, &()))).reply;
    from_bytes(&reply).ok() != Some(OpenReply::UnknownKind)
}

fn variable(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/value", ());
    let (me, fence) = (scene.me, scene.fence());
    let (set, hour) = (|number| (Some(value(number)), FIRST, NONE), Some(3_600_000_u64));
    scene.send(me, 1, set(0));
    let reservations = scene.crowd(CLIENTS * size, 10, |_| (0_u64, 1_000_u32));
    let watchers = scene.crowd(CLIENTS * size, 2, |_| ());
    let ((watcher, watch), (taker, reservation)) = (middle(&watchers), middle(&reservations));
    scene.command(1, "Set", me, set(1)).gives(true);
    scene.command(5, "Fenced<Set>", me, (fence, set(1))).gives((FIRST, true));
    scene.command(7, "SetKeeping", me, set(1)).gives(true);
    scene.command(13, "Fenced<SetKeeping>", me, (fence, set(1))).gives((FIRST, true));
    let swap = (value(0), Some(value(1)), NONE, true);
    scene.command(15, "Swap", me, &swap).gives(true);
    scene.command(16, "Fenced<Swap>", me, (fence, &swap)).gives((FIRST, true));
    scene.command(8, "Renew", me, hour).gives(true);
    scene.command(14, "Fenced<Renew>", me, (fence, hour)).gives((FIRST, true));
    scene.command(2, "Watch", me, ()).gives(SOME);
    scene.command(3, "Unwatch", *watcher, watch.sequence);
    scene.command(9, "TimeLeft", me, ());
    scene.command(10, "Reserve", me, (0_u64, 1_000_u32));
    scene.command(11, "EndReservation", *taker, reservation.sequence);
    scene.query(4, "Get", ()).gives(SOME);
    scene.query(12, "GetToUpdate", ()).gives(SOME);
    scene.endings(Some(6), *watcher);
    scene
}

fn counter(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/long", ());
    let watchers = scene.crowd(CLIENTS * size, 3, |_| ());
    let (me, (watcher, watch)) = (scene.me, middle(&watchers));
    scene.command(1, "Add", me, 1_i64).gives((FIRST, 1_i64));
    scene.command(2, "Set", me, (1_i64, NONE));
    scene.command(3, "Watch", me, ());
    scene.command(4, "Unwatch", *watcher, watch.sequence);
    scene.query(5, "Get", ()).gives(0_i64);
    scene.endings(Some(6), *watcher);
    scene
}

/// The resource has no state. So this scene has many other resources, and measures the registry too.
fn ids(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/ids", ());
    let open = |number| opening(&format!("/{}", key(number)), "std/ids", &());
    for number in 0..ITEMS * size / 10 {
        scene.stage.user(&open(number));
    }
    let (me, user) = (scene.me, scene.user());
    scene.command(1, "Take", me, ());
    scene.add(None, "open of a new resource", Request::Command(me.session, open(u32::MAX)));
    scene.add(None, "exists", Request::Query(me.session, Envelope::Exists("/it".into()).encode()));
    scene.add(None, "new session", Request::Entry(scene.stage.new_session()));
    scene.endings(Some(2), user);
    scene
}

fn topic(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/topic", ());
    let subscribers = scene.crowd(CLIENTS * size, 2, |_| ());
    let (me, (subscriber, subscription), count) = (scene.me, middle(&subscribers), subscribers.len());
    scene.command(1, "Publish", me, (value(0), false)).gives(count);
    scene.command(1, "Publish, atomic", me, (value(0), true)).gives(count);
    scene.command(2, "Subscribe", me, ());
    scene.command(3, "Unsubscribe", *subscriber, subscription.sequence);
    scene.query(4, "Subscriptions", ()).gives(count);
    scene.endings(Some(5), *subscriber);
    scene
}

fn journal(stage: Stage, size: u32) -> Scene {
    let retention = Retention::new(Duration::from_secs(3_600), u64::MAX, WhenFull::DropOldest);
    let mut scene = Scene::new(stage, "std/journal", Some(retention));
    let me = scene.me;
    let append = |number| scene.send(me, 1, value(number)).begins::<(u8, Position)>().1;
    let positions = Vec::from_iter((0..ITEMS * size).map(append));
    let (first, half, last) = (positions[0], *middle(&positions), positions[positions.len() - 1]);
    scene.send(me, 4, ("reader", Start::After(half)));
    let subscribers = scene.crowd(CLIENTS * size, 8, |_| ());
    let (subscriber, subscription) = middle(&subscribers);
    scene.command(1, "Append", me, value(0)).gives(FIRST);
    scene.command(2, "Trim", me, first).gives((FIRST, 1_u64));
    scene.command(3, "SetRetention", me, retention).gives(FIRST);
    scene.command(4, "AddReader", me, ("other", Start::After(half))).gives(FIRST);
    scene.command(5, "Advance", me, ("reader", half, last)).gives(FIRST);
    scene.command(6, "Rewind", me, ("reader", Start::After(first))).gives((FIRST, first));
    scene.command(7, "RemoveReader", me, "reader").gives(true);
    scene.command(8, "Subscribe", me, ());
    scene.command(9, "Unsubscribe", *subscriber, subscription.sequence);
    scene.command(10, "Adopt, rejected", me, (first, NONE, 0_u8)).gives(1_u8);
    scene.command(11, "Import", me, (last, vec![(u64::from(last) + 1, 0_u64, value(0))])).gives(FIRST);
    scene.query(12, "Read", (FIRST, Start::After(half), 10_u32)).gives((FIRST, half));
    scene.query(13, "Inspect", ()).gives(retention);
    scene.query(14, "InspectReader", "reader").gives(FIRST);
    scene.query(15, "GetRetention", ()).gives(retention);
    scene.endings(Some(16), *subscriber);
    scene
}

fn bus(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/bus", ());
    let place = |number| (key(number), u64::from(number), vec!["service"]);
    let places = scene.crowd(CLIENTS * size, 1, place);
    let watchers = scene.crowd(CLIENTS * size, 3, |_| ());
    let (me, shown, (watcher, watch)) = (scene.me, middle(&places).0, middle(&watchers));
    scene.command(1, "Show", me, place(0)).gives(true);
    scene.command(2, "Leave", shown, ()).gives(true);
    scene.command(3, "Watch", me, ());
    scene.command(4, "Unwatch", *watcher, watch.sequence);
    scene.query(5, "Places", NONE);
    scene.endings(Some(6), shown);
    scene
}

fn permissions(stage: Stage, size: u32) -> Scene {
    /// `Right::Manage`.
    const MANAGE: u8 = 3;
    let mut scene = Scene::at(stage, atomix::resource::permissions::PATH, "std/permissions", ());
    let (me, count) = (scene.me, 40 * size);
    let rule = |number| (key(number), "/jobs", FIRST);
    let token = |number: u32| (key(number), [number.to_le_bytes(); 8]);
    scene.send(me, 1, vec![("root", "/", MANAGE)]);
    scene.send(me, 1, (0..count).map(rule).collect::<Vec<_>>());
    let tokens: Vec<(u8, u64)> = (0..count).map(|number| scene.send(me, 4, token(number)).begins()).collect();
    scene.command(1, "Add", me, vec![rule(count)]).gives((FIRST, true)).because(CHECKS_RULES);
    scene.command(2, "Remove", me, vec![rule(count / 2)]).gives((FIRST, true)).because(CHECKS_RULES);
    scene.command(3, "Clear", me, ()).because(CHECKS_RULES);
    scene.command(4, "AddToken", me, token(count)).gives(FIRST);
    scene.command(5, "RemoveToken", me, middle(&tokens).1).gives(true).because(CHECKS_RULES);
    scene.query(6, "List", ());
    scene.command(7, "close", me, ());
    scene
}
