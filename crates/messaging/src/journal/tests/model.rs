//! Compares a journal with a reference model that never forgets an item.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::{Bytes, Registry};
use atomix_testkit::loopback::Loopback;
use test_histories::{Client, Step};

use crate::journal::op::*;
use crate::journal::{Journal, Position, Retention, Start, WhenFull};

struct Model {
    retention: Retention,
    is_configured: bool,
    /// The position of the journal before it had any item.
    origin: Position,
    /// The position, time and value of every item, including the dropped ones.
    items: Vec<(Position, i64, Bytes)>,
    dropped: usize,
    readers: BTreeMap<String, Position>,
    now: i64,
}

impl Model {
    fn after(&self, count: usize) -> Position {
        self.items[..count].last().map_or(self.origin, |item| item.0)
    }

    fn bytes(&self) -> u64 {
        self.items[self.dropped..].iter().map(|item| item.2.len() as u64 + 32).sum()
    }

    fn has_missed(&self, position: Position) -> bool {
        self.dropped > 0 && position < self.after(self.dropped)
    }

    fn find(&self, position: Position) -> Result<usize, Rejection> {
        let found = (self.dropped..=self.items.len()).find(|count| self.after(*count) == position);
        found
            .or(self.has_missed(position).then_some(self.dropped))
            .ok_or(Rejection::UnknownPosition { position })
    }

    fn resolve(&self, start: Start) -> Result<usize, Rejection> {
        let count = match start {
            Start::Beginning => self.dropped,
            Start::Now => self.items.len(),
            Start::Last(count) => self.items.len().saturating_sub(count as usize).max(self.dropped),
            Start::After(position) if self.has_missed(position) => 0,
            Start::After(position) => self.find(position)?,
            Start::Ago(age) => self.older_than(age.as_millis() as i64),
        };
        if count < self.dropped {
            Err(Rejection::Dropped { oldest: self.after(self.dropped) })
        } else {
            Ok(count)
        }
    }

    fn older_than(&self, age_ms: i64) -> usize {
        self.items.iter().filter(|item| self.now - item.1 >= age_ms).count()
    }

    fn expired(&self, grace_ms: i64) -> usize {
        self.older_than(self.retention.max_age().as_millis() as i64 + grace_ms).max(self.dropped)
    }

    fn make_room(&mut self) {
        while self.retention.when_full() == WhenFull::DropOldest && self.bytes() > self.retention.max_bytes()
        {
            self.dropped += 1;
        }
    }

    fn reader(&self, name: &str) -> Result<ReaderStatus, Rejection> {
        let position = *self.readers.get(name).ok_or(Rejection::NoSuchReader)?;
        let unread = Vec::from_iter(self.items[self.dropped..].iter().filter(|item| item.0 > position));
        let lag_time = Duration::from_millis(unread.first().map_or(0, |item| self.now - item.1) as u64);
        let has_missed = self.has_missed(position);
        Ok(ReaderStatus { name: name.into(), position, lag: unread.len() as u64, lag_time, has_missed })
    }

    fn status(&self) -> Status {
        Status {
            retention: self.retention,
            items: (self.items.len() - self.dropped) as u64,
            bytes: self.bytes(),
            oldest: self.after(self.dropped),
            newest: self.after(self.items.len()),
            readers: self.readers.keys().flat_map(|name| self.reader(name)).collect(),
        }
    }

    fn page(&self, start: Start, limit: u32) -> Result<EncodedPage, Rejection> {
        let first = self.resolve(start)?;
        let (mut heads, mut values) = (Vec::new(), Vec::new());
        for (position, time, value) in self.items[first..].iter().take(limit.max(1) as usize) {
            values.extend_from_slice(value);
            heads.push(Head {
                position: *position,
                age_ms: (self.now - time) as u64,
                end: values.len() as u32,
            });
        }
        let remaining = (self.items.len() - first - heads.len()) as u64;
        Ok(EncodedPage { after: self.after(first), heads, values: values.into(), remaining })
    }

    fn draw_position(&self, step: &Step) -> Position {
        let known = self.after(step.index(self.items.len() + 1));
        if step.one_in(3) { step.around(known.into()).into() } else { known }
    }

    fn draw_start(&self, step: &Step) -> Start {
        let (after, ago) = (self.draw_position(step).into(), Duration::from_millis(500 * step.below(12)));
        step.pick(&[Start::Beginning, Start::Now, Start::Last(step.below(4)), Start::Ago(ago), after, after])
    }
}

fn draw_retention(step: &Step) -> Retention {
    let max_age = Duration::from_millis(step.pick(&[1, 2_500, 60_000]));
    Retention::new(
        max_age,
        step.pick(&[64, 300, 9_000]),
        step.pick(&[WhenFull::DropOldest, WhenFull::Reject]),
    )
}

fn draw_name(step: &Step) -> String {
    step.pick(&["a", "a", "a", "a", "é b", "é b", "", "\n", &"x".repeat(NAME_BYTES + 1)]).into()
}

struct Test {
    loopback: Loopback,
    client: Client<Journal>,
    model: Model,
}

impl Test {
    fn append(&mut self, step: &Step) {
        let Test { client, model, .. } = self;
        let value = Bytes::from(vec![step.below(256) as u8; step.pick(&[0, 1, 32, 33, 200])]);
        let (bytes, max_bytes) = (value.len() as u64 + 32, model.retention.max_bytes());
        let result = client.run(Append { value: value.clone() });
        if bytes > max_bytes {
            assert_eq!(result, Err(Rejection::TooLarge { bytes, max_bytes }));
        } else if model.retention.when_full() == WhenFull::Reject && model.bytes() + bytes > max_bytes {
            assert_eq!(result, Err(Rejection::Full));
        } else {
            assert_eq!(result, Ok(Position::from(client.index().0 * 4_096)));
            model.items.push((result.unwrap(), model.now, value));
            model.make_room();
        }
    }

    /// Items must expire neither early nor more than a second late.
    fn pass_time(&mut self, step: &Step) {
        self.loopback.advance(Duration::from_millis(step.pick(&[1, 499, 500, 1_000, 2_500])));
        // Queries see the time of the last entry.
        self.client.run(RemoveReader { name: String::new() });
        let model = &mut self.model;
        model.now = self.loopback.applied().1.0 as i64;
        let dropped = model.items.len() - self.client.ask(Inspect {}).items as usize;
        assert!((model.expired(1_000)..=model.expired(0)).contains(&dropped), "{dropped} items are dropped");
        model.dropped = dropped;
    }

    fn move_reader(&mut self, step: &Step) {
        let Test { client, model, .. } = self;
        let (name, start) = (draw_name(step), model.draw_start(step));
        let stored = model.reader(&name).map(|reader| reader.position);
        let resolved = model.resolve(start).map(|count| model.after(count));
        let expected = match step.name {
            "AddReader" => {
                let is_valid = ["a", "é b"].contains(&name.as_str());
                let expected = stored.or(if is_valid { resolved } else { Err(Rejection::InvalidName) });
                assert_eq!(client.run(AddReader { name: name.clone(), start }), expected.map(drop));
                expected
            }
            "Rewind" => {
                assert_eq!(client.run(Rewind { name: name.clone(), start }), stored.and(resolved));
                stored.and(resolved)
            }
            _ => {
                let from = stored.ok().filter(|_| !step.one_in(4)).unwrap_or(model.draw_position(step));
                let to = model.draw_position(step);
                let expected = stored.and_then(|position| match position {
                    _ if position != from => Err(Rejection::Moved { position }),
                    _ if to < from => Err(Rejection::Backward),
                    _ => model.find(to).map(|_| to),
                });
                assert_eq!(client.run(Advance { name: name.clone(), from, to }), expected.map(drop));
                expected
            }
        };
        model.readers.extend(expected.map(|position| (name, position)));
    }

    fn adopt(&mut self, step: &Step) {
        let Test { client, model, .. } = self;
        let oldest = Position::from(step.pick(&[7, 7, u64::MAX]));
        let dropped_age_ms = step.pick(&[None, Some(2_000)]);
        let readers = Vec::from_iter(step.pick(&[None, Some(("a".to_owned(), oldest))]));
        let result =
            client.run(Adopt { history: History { oldest, dropped_age_ms, readers: readers.clone() } });
        if model.items.is_empty() && model.readers.is_empty() && oldest == 7.into() {
            assert_eq!(result, Ok(()));
            model.origin = oldest;
            model.items.extend(dropped_age_ms.map(|age| (oldest, model.now - age as i64, Bytes::new())));
            model.dropped = model.items.len();
            model.readers.extend(readers);
        } else {
            assert_eq!(result, Err(Rejection::NotImportable));
        }
    }

    fn import(&mut self, step: &Step) {
        let Test { client, model, .. } = self;
        let newest = u64::from(model.status().newest);
        let (after, position) = (step.around(newest), step.around(newest + 2));
        let (age_ms, value) = (step.pick(&[0, 900]), Bytes::from_static(b"imported"));
        let items = vec![ExportedItem { position: position.into(), age_ms, value: value.clone() }];
        let result = client.run(Import { after: after.into(), items });
        if after == newest && (newest + 1..client.index().0 * 4_096).contains(&position) {
            assert_eq!(result, Ok(()));
            let time = model.items.last().map_or(i64::MIN, |item| item.1).max(model.now - age_ms as i64);
            model.items.push((position.into(), time, value));
            model.make_room();
        } else {
            assert_eq!(result, Err(Rejection::NotImportable));
        }
    }

    fn take(&mut self, step: &Step) {
        let Test { client, model, .. } = self;
        match step.name {
            "Append" => self.append(step),
            "PassTime" => self.pass_time(step),
            "AddReader" | "Advance" | "Rewind" => self.move_reader(step),
            "Adopt" => self.adopt(step),
            "Import" => self.import(step),
            "Trim" => {
                let through = model.draw_position(step);
                let count = model.find(through).map(|count| count - model.dropped);
                assert_eq!(client.run(Trim { through }), count.map(|count| count as u64));
                model.dropped += count.unwrap_or(0);
            }
            "SetRetention" if step.one_in(4) => {
                let (max_age, max_bytes) = step.pick(&[(Duration::ZERO, 64), (Duration::MAX, 63)]);
                let retention = Retention::new(max_age, max_bytes, WhenFull::DropOldest);
                assert_eq!(client.run(SetRetention { retention }), Err(Rejection::InvalidRetention));
            }
            "SetRetention" => {
                (model.retention, model.is_configured) = (draw_retention(step), true);
                assert_eq!(client.run(SetRetention { retention: model.retention }), Ok(()));
                model.dropped = model.expired(0);
                model.make_room();
            }
            "RemoveReader" => {
                let name = draw_name(step);
                assert_eq!(model.readers.remove(&name).is_some(), client.run(RemoveReader { name }));
            }
            "Read" => {
                let (name, start, limit) = (draw_name(step), model.draw_start(step), step.pick(&[0, 2, 999]));
                assert_eq!(
                    client.ask(Read { source: Source::Start(start), limit }),
                    model.page(start, limit)
                );
                let page = model.reader(&name).and_then(|reader| model.page(reader.position.into(), limit));
                assert_eq!(client.ask(Read { source: Source::Reader(name), limit }), page);
            }
            "InspectReader" => {
                let name = draw_name(step);
                assert_eq!(model.reader(&name), client.ask(InspectReader { name }));
            }
            "GetRetention" => assert_eq!(client.ask(GetRetention {}), (model.retention, model.is_configured)),
            "Subscribe" => client.watch(Subscribe {}),
            "Unsubscribe" => client.run(Unsubscribe { subscription: client.draw_watch(step) }),
            // Every step ends with this query.
            "Inspect" => {}
            _ => step.unknown(),
        }
    }
}

// Rule: L40 L41
#[test]
fn a_journal_does_what_its_model_does() {
    let weights =
        [("Append", 14), ("PassTime", 5), ("Read", 8), ("AddReader", 3), ("Advance", 5), ("Import", 2)];
    test_histories::check(JournalOperations::LIST, &weights, |limits, steps| {
        let (loopback, retention) = (crate::register::loopback(), draw_retention(limits));
        let client = Client::<Journal>::open(&loopback, &Some(retention));
        let model = Model {
            retention,
            is_configured: false,
            origin: Position::from(client.handle.resource().0 * 4_096),
            items: Vec::new(),
            dropped: 0,
            readers: BTreeMap::new(),
            now: loopback.applied().1.0 as i64,
        };
        let mut test = Test { loopback, client, model };
        if limits.one_in(3) {
            test.adopt(limits);
        }
        for step in steps {
            let items = test.model.items.len();
            test.take(step);
            assert_eq!(test.client.ask(Inspect {}), test.model.status());
            let wakeups = test.client.events();
            if step.name == "Append" {
                let is_woken = test.client.is_watching() && test.model.items.len() > items;
                assert_eq!(wakeups, Vec::from_iter(is_woken.then_some(Wakeup { is_last: false })));
            }
            if step.one_in(4) {
                test.loopback.snapshot_and_restore(crate::register(Registry::new()));
            }
        }
        test.client.run(Trim { through: test.model.status().newest }).unwrap();
        test.model.readers.into_keys().for_each(|name| assert!(test.client.run(RemoveReader { name })));
        test.loopback.assert_undone();
    });
}
