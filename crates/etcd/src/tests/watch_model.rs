//! Compares random watches over a random history with a reference model.
//!
//! The values are large, so that a watch needs several responses to catch up and revisions are split into
//! fragments.

use std::collections::BTreeMap;

use test_histories::Step;

use super::*;

const KEYS: [&str; 3] = ["a", "b", "c"];

/// An event, with the lengths of its values. A deletion has no value.
#[derive(Clone, Debug, PartialEq)]
struct Change {
    revision: i64,
    key: Bytes,
    value: Option<usize>,
    previous: Option<usize>,
}

impl Change {
    fn of(event: &Event) -> Change {
        let entry = event.kv.as_ref().unwrap();
        Change {
            revision: entry.mod_revision,
            key: entry.key.clone(),
            value: (event.kind == PUT).then_some(entry.value.len()),
            previous: event.prev_kv.as_ref().map(|previous| previous.value.len()),
        }
    }
}

#[derive(Default)]
struct Model {
    revision: i64,
    keys: BTreeMap<&'static str, usize>,
    changes: Vec<Change>,
}

impl Model {
    async fn write(&mut self, etcd: &Etcd, random: &Step) {
        if self.keys.len() < KEYS.len() || random.one_in(2) {
            let key = random.pick(&KEYS);
            let length = random.pick(&[1, 140_000, 530_000]);
            self.revision = etcd.put(key, vec![0; length]).await;
            let previous = self.keys.insert(key, length);
            return self.changes.push(Change {
                revision: self.revision,
                key: key.into(),
                value: Some(length),
                previous,
            });
        }
        let first = random.pick(&KEYS[..2]);
        let delete = DeleteRangeRequest { key: first.into(), range_end: "z".into(), prev_kv: false };
        let deleted: DeleteRangeResponse = etcd.0.call("/etcdserverpb.KV/DeleteRange", delete).await.unwrap();
        self.revision = revision(deleted.header);
        for (key, length) in self.keys.split_off(first) {
            self.changes.push(Change {
                revision: self.revision,
                key: key.into(),
                value: None,
                previous: Some(length),
            });
        }
    }

    fn random_watch(&self, random: &Step) -> WatchCreateRequest {
        let (key, range_end) = random.pick(&[("a", "z"), ("a", "z"), ("a", "c"), ("b", "z"), ("b", "")]);
        WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: (self.revision + 1 - random.below(8) as i64).max(1),
            filters: random.pick(&[vec![], vec![], vec![PUT], vec![DELETE]]),
            prev_kv: random.one_in(2),
            fragment: random.one_in(2),
            ..Default::default()
        }
    }

    /// Returns the events of a watch up to a revision.
    fn events(&self, watch: &WatchCreateRequest, through: i64) -> Vec<Change> {
        let is_wanted = |change: &&Change| {
            let is_inside =
                change.key == watch.key || (watch.key < change.key && change.key < watch.range_end);
            let kind = if change.value.is_some() { PUT } else { DELETE };
            is_inside
                && !watch.filters.contains(&kind)
                && (watch.start_revision..=through).contains(&change.revision)
        };
        let shown = |change: &Change| Change {
            previous: change.previous.filter(|_| watch.prev_kv),
            ..change.clone()
        };
        self.changes.iter().filter(is_wanted).map(shown).collect()
    }

    /// Reads a stream up to its progress. A client may continue after the revision in any header.
    async fn compare(&self, mut watching: Watching, watches: &[WatchCreateRequest], seed: u64) {
        let mut received = vec![Vec::<Change>::new(); watches.len()];
        watching.ask_for_progress();
        loop {
            let response = watching.next().await;
            let named = revision(response.header);
            assert!(!response.canceled, "seed {seed}: {}", response.cancel_reason);
            let Ok(id) = usize::try_from(response.watch_id) else {
                let all = Vec::from_iter(watches.iter().map(|watch| self.events(watch, named)));
                return assert_eq!((named, received), (self.revision, all), "seed {seed}: the progress");
            };
            received[id].extend(response.events.iter().map(Change::of));
            if response.fragment {
                assert!(watches[id].fragment, "seed {seed}: the watch allows no fragments");
            } else if !response.created {
                let promised = self.events(&watches[id], named);
                assert_eq!(
                    received[id], promised,
                    "seed {seed}: the events up to the revision in the header"
                );
            }
        }
    }
}

// Rule: K3
#[tokio::test(start_paused = true)]
async fn each_response_completes_the_events_up_to_the_revision_that_it_names() {
    for seed in test_sizes::seeds(0..40) {
        let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
        let random = Step::new("Watches", seed);
        let mut model = Model::default();
        for _ in 0..5 {
            for _ in 0..3 {
                model.write(etcd, &random).await;
            }
            let watches = [(); 3].map(|()| model.random_watch(&random));
            let watching = etcd.watch_with(watches[0].clone()).await.unwrap();
            watches[1..].iter().for_each(|watch| watching.create(watch.clone()));
            model.write(etcd, &random).await;
            model.compare(watching, &watches, seed).await;
        }
    }
}
