//! Tests `Deadlines` against a simple model, which is a list of keys and their expiry times.

#![allow(unreachable_pub, reason = "a resource for tests")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::prelude::*;
use atomix_testkit::loopback::{Loopback, ready};
use parking_lot::Mutex;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Clocks {
    alarms: Deadlines<u8>,
    others: Deadlines<u8>,
    watchers: Watchers<()>,
    event_bytes: u32,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Rang {
    key: u8,
    filling: String,
}

#[resource(kind = "test/clocks", handle = DistributedClocks, event = Rang)]
impl Clocks {
    #[command(1)]
    fn watch(&mut self, cx: &mut CommandContext<'_>, event_bytes: u32) {
        self.event_bytes = event_bytes;
        self.watchers.add(cx.caller(), ());
    }

    #[command(2)]
    fn set(&mut self, cx: &mut CommandContext<'_>, key: u8, after_ms: u64) {
        self.alarms.set(cx, key, Duration::from_millis(after_ms));
        self.others.set(cx, key, Duration::from_millis(after_ms / 2));
    }

    #[command(3)]
    fn clear(&mut self, cx: &mut CommandContext<'_>, key: u8) -> bool {
        self.alarms.clear(cx, &key)
    }

    #[query(4)]
    fn pending(&self) -> usize {
        self.alarms.len()
    }

    #[timer_fired]
    fn ring(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(key) = self.alarms.next_due(cx, timer) {
            let filling = "x".repeat(self.event_bytes as usize);
            cx.publish(self.watchers.all(), &Rang { key, filling });
        }
        // Only one at a time: the rest is due with the next entry.
        self.others.next_due(cx, timer);
    }
}

fn registry() -> Registry {
    Registry::new().with::<Clocks>()
}

#[derive(Clone, Debug)]
enum Step {
    Set(u8, u64),
    Clear(u8),
    Advance(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..8u8, 1..50u64).prop_map(|(key, after)| Step::Set(key, after)),
        1 => (0..8u8).prop_map(Step::Clear),
        2 => (0..30u64).prop_map(Step::Advance),
    ]
}

proptest! {
    #[test]
    fn keys_ring_when_those_of_a_naive_model_do(
        steps in prop::collection::vec(step(), 1..test_sizes::pick(30_usize, 60)),
    ) {
        let cluster = Loopback::new(registry());
        let clocks = ready(DistributedClocks::open(&cluster.session(), "/clocks")).unwrap();
        let mut events = clocks.events();
        ready(clocks.watch(0)).unwrap();
        let mut now = 0;
        let mut model = BTreeMap::<u8, u64>::new();
        for step in steps {
            match step {
                Step::Set(key, after) => {
                    ready(clocks.set(key, after)).unwrap();
                    model.insert(key, now + after);
                }
                Step::Clear(key) => prop_assert_eq!(ready(clocks.clear(key)), Ok(model.remove(&key).is_some())),
                Step::Advance(by) => {
                    now += by;
                    cluster.advance(Duration::from_millis(by));
                    let mut due: Vec<_> = model.iter().filter(|(_, at)| **at <= now).map(|(key, at)| (*at, *key)).collect();
                    due.sort_unstable();
                    for (_, key) in due {
                        prop_assert_eq!(ready(events.next()).unwrap().key, key);
                        model.remove(&key);
                    }
                }
            }
            cluster.snapshot_and_restore(registry());
            prop_assert_eq!(ready(clocks.pending()), Ok(model.len()));
        }
    }
}

#[test]
fn an_entry_ends_when_its_events_are_large() {
    let cluster = Loopback::new(registry());
    let session = cluster.session();
    let clocks = ready(DistributedClocks::open(&session, "/clocks")).unwrap();
    ready(clocks.watch(100 << 10)).unwrap();
    for key in 0..9 {
        ready(clocks.set(key, 10)).unwrap();
    }
    let indexes = Arc::new(Mutex::new(BTreeMap::<_, u32>::new()));
    let handle = ready(atomix_resource::Handle::<Clocks>::open(
        &session,
        "/clocks",
        &(),
        atomix_resource::Sharing::Shared,
    ));
    let counted = indexes.clone();
    let _events = handle.unwrap().events(move |index, _| *counted.lock().entry(index).or_default() += 1);
    cluster.advance(Duration::from_millis(10));
    // Three events of 100 KiB are more than 256 KiB.
    assert_eq!(indexes.lock().values().copied().collect::<Vec<_>>(), [3, 3, 3]);
}
