//! Compares every table operation with a reference model. Maps, sets and multimaps share this state machine.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::{Index, Registry, Sequence, SessionId, Ttl};
use atomix_testkit::loopback::Loopback;
use bytes::Bytes;
use test_histories::{Client, ReservationModel, Step};

use crate::map::table::op::*;
use crate::map::table::{Span, Table};
use crate::register::loopback;

/// Reservations are taken at the first key.
const KEYS: [&str; 4] = ["a", "a\0", "b", "c"];
/// A value that ends its page.
const LARGE: usize = 256 << 10;

#[derive(Default)]
struct Model {
    longest_value: usize,
    entries: BTreeMap<Bytes, Entry>,
    /// Milliseconds until each key expires.
    left: BTreeMap<Bytes, u64>,
    watches: Vec<(SessionId, Sequence, Scope)>,
    /// The events of the current step, each with the keys that it concerns.
    events: Vec<(Vec<Bytes>, MapEvent)>,
    greatest_token: Index,
    reservations: ReservationModel,
}

fn span(step: &Step) -> Span {
    Span {
        from: step.pick(&["", "a\0", "b"]).into(),
        to: step.pick(&[None, Some("b"), Some("c")]).map(Bytes::from),
    }
}

impl Model {
    fn renew(&mut self, key: &Bytes, keep_ms: Option<u64>) {
        self.left.remove(key);
        self.left.extend(keep_ms.filter(|_| self.entries.contains_key(key)).map(|left| (key.clone(), left)));
    }

    fn set(&mut self, key: Bytes, new: Option<Entry>, keep_ms: Option<u64>) {
        let old = self.entries.remove(&key);
        self.entries.extend(new.clone().map(|new| (key.clone(), new)));
        self.renew(&key, keep_ms);
        let keys = vec![key.clone()];
        let event = match (old, new) {
            (None, Some(entry)) => MapEvent::Added { key, entry },
            (Some(old), Some(new)) => MapEvent::Updated { key, old, new },
            (Some(old), None) => MapEvent::Removed { key, old },
            (None, None) => return,
        };
        self.events.push((keys, event));
    }

    fn page(&self, span: &Span, is_backwards: bool, limit: usize) -> Page {
        let mut entries =
            Vec::from_iter(self.entries.clone().into_iter().filter(|(key, _)| span.contains(key)));
        if is_backwards {
            entries.reverse();
        }
        let large = entries.iter().position(|(_, entry)| entry.value.len() == LARGE);
        let length = large.map_or(limit, |position| limit.min(position + 1));
        let more = entries.len() > length;
        entries.truncate(length);
        Page { entries, more }
    }

    fn swap(
        &mut self,
        client: &Client<Table>,
        step: &Step,
        key: Bytes,
        value: Bytes,
        keep_ms: Option<u64>,
    ) -> Option<()> {
        let held = self.entries.get(&key).map(|entry| entry.value.clone());
        let previous = held.clone().filter(|_| !step.one_in(3)).unwrap_or_default();
        let is_equal = held.as_ref() == Some(&previous);
        let (new, keeps_deadline) = ((!step.one_in(4)).then_some(value), step.one_in(2));
        let swap = Swap { key: key.clone(), previous, value: new.clone(), keep_ms, keeps_deadline };
        assert_eq!(client.run_as(step, &mut self.greatest_token, swap)?, is_equal);
        if is_equal {
            let keep_ms = if keeps_deadline { self.left.get(&key).copied() } else { keep_ms };
            self.set(key, new.map(|value| Entry { value, version: client.index() }), keep_ms);
        }
        Some(())
    }

    /// Applies a command that has a fenced form. Returns `None` if its token was refused.
    fn change(&mut self, client: &Client<Table>, step: &Step, key: Bytes) -> Option<()> {
        let value = Bytes::from(vec![step.below(256) as u8; step.pick(&[1, self.longest_value])]);
        let keep_ms = step.pick(&[None, None, Some(1), Some(2), Some(3)]);
        let before = self.entries.get(&key).cloned();
        let exists = before.is_some();
        let greatest = &mut self.greatest_token;
        match step.unfenced() {
            name @ ("Write" | "WriteKeeping") => {
                let version = before.as_ref().map_or(Index::ZERO, |entry| entry.version);
                let drawn = Index(step.around(version.0));
                let at_version = (When::Version(drawn), exists && drawn == version);
                let (when, done) = step.pick(&[
                    (When::Always, true),
                    (When::Absent, !exists),
                    (When::Present, exists),
                    at_version,
                    at_version,
                    at_version,
                ]);
                let new = (!step.one_in(4)).then_some(value);
                let value = new.clone();
                let written = match name {
                    "Write" => {
                        client.run_as(step, greatest, Write { key: key.clone(), value, when, keep_ms })
                    }
                    _ => {
                        client.run_as(step, greatest, WriteKeeping { key: key.clone(), value, when, keep_ms })
                    }
                };
                assert_eq!(written?, Ok(Written { done, before }));
                if done {
                    let keep_ms =
                        if name == "WriteKeeping" && exists { self.left.get(&key).copied() } else { keep_ms };
                    self.set(key, new.map(|value| Entry { value, version: client.index() }), keep_ms);
                }
            }
            "Set" => {
                client
                    .run_as(step, greatest, Set { key: key.clone(), value: value.clone(), keep_ms })?
                    .unwrap();
                self.set(key, Some(Entry { value, version: client.index() }), keep_ms);
            }
            "Swap" => self.swap(client, step, key, value, keep_ms)?,
            "Renew" => {
                assert_eq!(client.run_as(step, greatest, Renew { key: key.clone(), keep_ms })?, exists);
                self.renew(&key, keep_ms);
            }
            "Clear" => {
                client.run_as(step, greatest, Clear {})?;
                self.left.clear();
                self.events
                    .push((std::mem::take(&mut self.entries).into_keys().collect(), MapEvent::Cleared));
            }
            "RemoveRange" => {
                let span = span(step);
                let removed = client.run_as(step, greatest, RemoveRange { span: span.clone() })?;
                assert_eq!(removed, self.page(&span, false, usize::MAX));
                removed.entries.into_iter().for_each(|(key, _)| self.set(key, None, None));
            }
            _ => step.unknown(),
        }
        Some(())
    }

    fn oldest_watch(&self, client: &Client<Table>) -> Option<Sequence> {
        self.watches.iter().find(|(session, ..)| *session == client.session()).map(|(_, watch, _)| *watch)
    }

    fn unwatch(&mut self, client: &Client<Table>, watch: Sequence) {
        client.run(Unwatch { watch });
        self.watches.retain(|(session, other, _)| (*session, *other) != (client.session(), watch));
    }

    fn take(&mut self, client: &Client<Table>, step: &Step) {
        let key = Bytes::from(step.pick(&KEYS));
        let held = self.entries.get(&key).cloned();
        match step.name {
            "Watch" => {
                // The audit would compare the shapes of two trees of ranges, which may differ. It skips large states.
                let span =
                    if self.longest_value == LARGE { span(step) } else { Span::starting_with("a".into()) };
                let (scope, held) =
                    step.pick(&[(Scope::All, None), (Scope::Key(key), held), (Scope::Span(span), None)]);
                assert_eq!(client.run(Watch { scope: scope.clone() }), Ok(held));
                self.watches.push((client.session(), client.sequence(), scope));
            }
            "Unwatch" => self.unwatch(client, step.request(self.oldest_watch(client))),
            "TimeLeft" => {
                let left = self.left.get(&key).map(|left| Ttl::Remaining(Duration::from_millis(*left)));
                assert_eq!(
                    client.run(TimeLeft { key }),
                    held.map_or(Ttl::Absent, |_| left.unwrap_or(Ttl::Unlimited))
                );
            }
            "Reserve" => {
                let reservation =
                    client.run(Reserve { request: ReservationModel::request(KEYS[0].as_bytes()) });
                assert_eq!(reservation, self.reservations.take(client.session(), client.sequence()));
            }
            "EndReservation" => {
                client.run(EndReservation { reservation: self.reservations.end(client.session(), step) })
            }
            "Get" => assert_eq!(client.ask(Get { key }), held),
            "Contains" => assert_eq!(client.ask(Contains { key }), held.is_some()),
            "Len" => assert_eq!(client.ask(Len {}), self.entries.len() as u64),
            "Range" => {
                let range = Range { span: span(step), is_backwards: step.one_in(2), limit: step.below(4) };
                let expected = self.page(&range.span, range.is_backwards, range.limit as usize);
                assert_eq!(client.ask(range), expected);
            }
            "GetToUpdate" => self.compare(client),
            "KnowsSet" => client.ask(KnowsSet {}),
            _ => _ = self.change(client, step, key),
        }
    }

    fn pass(&mut self) {
        self.reservations.pass();
        for (key, left) in self.left.clone() {
            if left == 1 { self.set(key, None, None) } else { self.renew(&key, Some(left - 1)) }
        }
    }

    fn compare(&self, client: &Client<Table>) {
        for key in KEYS {
            let expected =
                (self.entries.get(key.as_bytes()).cloned(), key == KEYS[0] && self.reservations.is_taken());
            assert_eq!(client.ask(GetToUpdate { key: key.into() }), expected);
        }
    }

    fn events_of(&self, session: SessionId) -> Vec<MapEvent> {
        let is_watched =
            |key: &Bytes| self.watches.iter().any(|(of, _, scope)| *of == session && scope.covers(key));
        self.events
            .iter()
            .filter(|(keys, _)| keys.iter().any(is_watched))
            .map(|(_, event)| event.clone())
            .collect()
    }
}

#[test]
fn a_table_does_what_its_model_does() {
    let weights = [
        ("Write", 8),
        ("WriteKeeping", 8),
        ("Set", 10),
        ("Swap", 5),
        ("Renew", 3),
        ("TimeLeft", 3),
        ("Range", 5),
        ("Watch", 4),
        ("Reserve", 3),
        ("Pass", 8),
        ("EndSession", 1),
    ];
    test_histories::check(TableOperations::LIST, &weights, |limits, steps| {
        // The audit of a large state takes too long.
        let is_large = limits.one_in(4);
        let loopback = if is_large { Loopback::new(crate::register(Registry::new())) } else { loopback() };
        let mut model = Model { longest_value: if is_large { LARGE } else { 2 }, ..Model::default() };
        let mut clients = [0; 3].map(|_| Client::<Table>::open(&loopback, &()));
        let first_size = clients[0].size();
        for step in steps {
            let client = &mut clients[step.index(3)];
            match step.name {
                "Pass" => {
                    loopback.advance(Duration::from_millis(1));
                    model.pass();
                }
                "EndSession" => {
                    loopback.close(client.session());
                    model.reservations.end_session(client.session());
                    *client = Client::open(&loopback, &());
                }
                _ => model.take(client, step),
            }
            model.compare(client);
            for client in &clients {
                assert_eq!(client.events(), model.events_of(client.session()));
            }
            model.events.clear();
        }
        for client in &clients {
            while let Some(watch) = model.oldest_watch(client) {
                model.unwatch(client, watch);
            }
        }
        // `Clear` would reset the counters.
        while clients[0].run(RemoveRange { span: Span::default() }).more {}
        clients[0].assert_size(first_size);
        if !is_large {
            loopback.assert_undone();
        }
    });
}
