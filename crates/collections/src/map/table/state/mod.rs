//! The table's state machine, which runs on the servers.
//!
//! This module implements the `Resource` trait, the queries and most commands. The commands that write a
//! single key are in `writes`. An entry with a TTL is removed when a log entry fires its expiry timer (L11).

mod entries;
pub(super) mod export;
pub(super) mod page;
mod publishing;
mod tree;
mod writes;

use std::fmt::Debug;
use std::marker::PhantomData;
use std::mem;
use std::time::Duration;

use atomix_resource::fencing::{Fences, Guarded};
use atomix_resource::idempotency::changed_reply;
use atomix_resource::parts::Deadlines;
use atomix_resource::reservations::{KeyHash, Reservable, Reservation, Reservations};
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, ClusterTime, CommandContext, Content, Context, Deletion, Fact,
    Hooks, Measure, Participants, QueryContext, Reply, Resource, SessionId, SizeChange, Slice, StateSize,
    TimerId, Ttl, decode_as,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::entries::{ENTRY_BYTES, Entries, entry_memory};
use self::page::page;
use self::publishing::Watches;
use super::footprint;
use super::op::{
    Clear, Contains, EndReservation, Get, GetToUpdate, KEY_BYTES, KnowsSet, Len, Range, RemoveRange, Renew,
    Reserve, Scope, Set, Swap, TableOperations, TimeLeft, Unwatch, Watch, When, Write, WriteKeeping, Written,
};
use super::span::Span;
use crate::map::table::op::{Entry, MOST_WATCHES, MapEvent, MapRefusal, Page};

/// The maximum number of keys that one `RemoveRange` command removes.
const MAX_REMOVED: usize = 1_000;

/// A marker trait that says whether a [`Table`] stores a map, a set or a multimap. These are separate
/// resource types, but they share the same operations.
pub trait TableKind: Clone + Debug + Default + PartialEq + Eq + Send + Sync + 'static {
    /// The name of the resource type.
    const KIND: &'static str;
}

/// Marks a [`Table`] as a map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Maps;

/// Marks a [`Table`] as a set. The set's values are stored as keys with no data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sets;

/// Marks a [`Table`] as a multimap. Each key-value pair is stored as a key with no data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MultiMaps;

impl TableKind for Maps {
    const KIND: &'static str = "std/map";
}

impl TableKind for Sets {
    const KIND: &'static str = "std/set";
}

impl TableKind for MultiMaps {
    const KIND: &'static str = "std/multimap";
}

/// The replicated state of a map, set or multimap, including its entries and watches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Table<K: TableKind = Maps> {
    entries: Entries,
    /// The registered watches. Invariant: there are at most [`MOST_WATCHES`].
    watchers: Watches,
    /// The highest fencing token seen for each lock that guards this table.
    fences: Fences,
    /// The deadlines of the entries that have a TTL. Invariant: every key in here is also in `entries`.
    expiry: Deadlines<Bytes>,
    /// The reservations of clients that are waiting to update a contended key.
    #[serde(
        default,
        skip_serializing_if = "Reservations::is_empty",
        deserialize_with = "Reservations::read_last"
    )]
    reservations: Reservations,
    #[serde(skip)]
    kind: PhantomData<K>,
}

impl<K: TableKind> Resource for Table<K> {
    const KIND: &'static str = K::KIND;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        is_removal: Self::is_removal,
        size_change: Self::size_change,
        keys_read: footprint::keys_read,
        keys_written: footprint::keys_written,
        reply_for_record: Self::reply_for_record,
        has_written: Some(Self::has_written),
        read_in_pieces: Hooks::IN_PIECES,
        ..Hooks::NONE
    };
    type Operations = TableOperations;
    type Configuration = ();
    type Event = MapEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Self::default())
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        match self.reservations.end_session(cx, session) {
            Slice::Done => self.watchers.end_session(session),
            Slice::More => Slice::More,
        }
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.reservations.timer_fired(cx, timer);
        while let Some(key) = self.expiry.next_due(cx, timer) {
            let before = self.entries.remove(&key);
            publishing::changed(&mut self.watchers, cx, key, before.as_ref(), None);
        }
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _force: bool) -> Deletion {
        cx.publish(self.watchers.all(), &MapEvent::Deleted);
        self.reservations.wake_all(cx);
        Deletion::Now
    }

    fn participants(&self, list: &mut Participants) {
        self.watchers.list_in(list);
    }
}

/// The functions behind `HOOKS`. See `Hooks` for what each of them must do.
impl<K: TableKind> Table<K> {
    fn state_size(&self) -> StateSize {
        let bytes = self.entries.stored_bytes(self.expiry.len());
        let memory = self.entries.memory(self.expiry.len()) + self.fences.memory();
        StateSize::new(self.entries.len(), bytes).with_memory(memory).with_requests(self.watchers.len())
    }

    fn is_removal(command: u16, body: &Bytes) -> bool {
        decode_as::<Write>(command, body).is_some_and(|write| write.value.is_none())
            || decode_as::<WriteKeeping>(command, body).is_some_and(|write| write.value.is_none())
            || decode_as::<Swap>(command, body).is_some_and(|swap| swap.value.is_none())
    }

    fn size_change(&self, measure: Measure, _: Caller, command: u16, body: &Bytes) -> Option<SizeChange> {
        if decode_as::<Clear>(command, body).is_some() {
            let before = match measure {
                Measure::Bytes => self.entries.stored_bytes(self.expiry.len()),
                Measure::Memory => self.entries.memory(self.expiry.len()),
            };
            return Some(SizeChange { before, ..SizeChange::default() });
        }
        if let Some(renew) = decode_as::<Renew>(command, body) {
            return self.first_deadline(renew).filter(|_| measure == Measure::Memory);
        }
        let keeping = decode_as::<WriteKeeping>(command, body);
        let swap = decode_as::<Swap>(command, body);
        let keeps_deadline = keeping.is_some() || swap.as_ref().is_some_and(|swap| swap.keeps_deadline);
        let swap = swap.map(|Swap { key, previous, value, keep_ms, .. }| Write {
            when: self.when_equal(&key, &previous),
            key,
            value,
            keep_ms,
        });
        let keeping =
            keeping.map(|WriteKeeping { key, value, when, keep_ms }| Write { key, value, when, keep_ms });
        let set = decode_as::<Set>(command, body).map(|Set { key, value, keep_ms }| Write {
            key,
            value: Some(value),
            when: When::Always,
            keep_ms,
        });
        let Write { key, value, when, keep_ms } =
            keeping.or(set).or(swap).or_else(|| decode_as(command, body))?;
        let held = self.entries.get(&key);
        let had_deadline = self.expiry.remaining(&key, ClusterTime::ZERO).is_some();
        let has_deadline = if keeps_deadline && held.is_some() { had_deadline } else { keep_ms.is_some() };
        let bytes = |value: &Bytes, expires| match measure {
            // An entry with a TTL counts its key twice, because the deadline stores a copy of it.
            Measure::Bytes => value.len() + (key.len() + ENTRY_BYTES) * (1 + usize::from(expires)),
            Measure::Memory => entry_memory(&key, value, expires),
        };
        let after = value.map_or(0, |value| bytes(&value, has_deadline));
        let before = held.as_ref().map_or(0, |held| bytes(&held.value, had_deadline));
        // A write whose condition fails leaves the old entry in place, so don't predict that it frees any
        // space.
        let before =
            if when.holds(held.as_ref().map(|held| held.version)) { before } else { before.min(after) };
        Some(SizeChange { key, before, after })
    }

    /// Predicts the change in memory if a `Renew` adds a deadline to an entry that doesn't have one. This
    /// matters because a deadline uses several times as much memory as a small entry.
    fn first_deadline(&self, Renew { key, keep_ms }: Renew) -> Option<SizeChange> {
        let is_first = keep_ms.is_some() && self.expiry.remaining(&key, ClusterTime::ZERO).is_none();
        let held = self.entries.get(&key).filter(|_| is_first)?;
        let [before, after] = [false, true].map(|expires| entry_memory(&key, &held.value, expires));
        Some(SizeChange { key, before, after })
    }

    fn reply_for_record(command: u16, reply: &[u8]) -> Option<Bytes> {
        let without_value = |written: Written| Written {
            before: written.before.map(|entry| Entry { value: Bytes::new(), ..entry }),
            ..written
        };
        changed_reply::<Write>(command, reply, |reply| reply.map(without_value))
            .or_else(|| changed_reply::<WriteKeeping>(command, reply, |reply| reply.map(without_value)))
    }

    fn has_written(&self, _command: u16) -> bool {
        !self.entries.is_empty() || self.fences != Fences::default()
    }
}

impl<K: TableKind> Guarded for Table<K> {
    fn fences(&mut self) -> &mut Fences {
        &mut self.fences
    }
}

impl<K: TableKind> Reservable for Table<K> {
    type Take = Reserve;
    type End = EndReservation;
}

fn check(key: &[u8]) -> Result<(), MapRefusal> {
    if key.len() > KEY_BYTES { Err(MapRefusal::KeyTooLong) } else { Ok(()) }
}

impl<K: TableKind> Apply<Renew> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Renew { key, keep_ms }: Renew) -> bool {
        let exists = self.entries.contains_key(&key);
        match keep_ms.filter(|_| exists) {
            Some(keep) => self.expiry.set(cx, key, Duration::from_millis(keep)),
            None => {
                self.expiry.clear(cx, &key);
            }
        }
        exists
    }
}

impl<K: TableKind> Apply<TimeLeft> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, TimeLeft { key }: TimeLeft) -> Ttl {
        match self.expiry.remaining(&key, cx.time()) {
            Some(remaining) => Ttl::Remaining(remaining),
            None if self.entries.contains_key(&key) => Ttl::Unlimited,
            None => Ttl::Absent,
        }
    }
}

impl<K: TableKind> Apply<Reserve> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Reserve { request }: Reserve) -> Reservation {
        self.reservations.take(cx, request)
    }
}

impl<K: TableKind> Apply<EndReservation> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, EndReservation { reservation }: EndReservation) {
        let caller = Caller { sequence: reservation, ..cx.caller() };
        self.reservations.end(cx, caller);
    }
}

impl<K: TableKind> Apply<Clear> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Clear) {
        // Freeing many deadlines is slow, so leave that to `discard`, which frees large values on another
        // thread. This clone shares its nodes with `expiry`, which keeps `clear_all` from freeing them.
        let deadlines = self.expiry.clone();
        self.expiry.clear_all(cx);
        let held = mem::take(&mut self.entries);
        cx.audit_emptying("clear", held.len());
        publishing::cleared(&mut self.watchers, cx, &held);
        cx.discard(held.stored_bytes(deadlines.len()), (held, deadlines));
    }
}

impl<K: TableKind> Apply<RemoveRange> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, RemoveRange { span }: RemoveRange) -> Page {
        let removed = page(self.entries.range(&span, false), MAX_REMOVED);
        for (key, old) in &removed.entries {
            self.expiry.clear(cx, key);
            self.entries.remove(key);
            publishing::changed(&mut self.watchers, cx, key.clone(), Some(old), None);
        }
        removed
    }
}

impl<K: TableKind> Apply<Watch> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, watch: Watch) -> Result<Option<Entry>, MapRefusal> {
        let held = match &watch.scope {
            Scope::All => None,
            Scope::Key(key) => {
                check(key)?;
                self.entries.get(key)
            }
            Scope::Span(Span { from, to }) => {
                check(from)?;
                if let Some(to) = to {
                    check(to)?;
                }
                None
            }
        };
        if self.watchers.len() >= MOST_WATCHES {
            return Err(MapRefusal::TooManyWatches);
        }
        self.watchers.add(cx.caller(), watch.scope);
        Ok(held)
    }
}

impl<K: TableKind> Apply<Unwatch> for Table<K> {
    fn apply(&mut self, cx: &mut CommandContext<'_>, unwatch: Unwatch) {
        self.watchers.remove(Caller { sequence: unwatch.watch, ..cx.caller() });
    }
}

impl<K: TableKind> Answer<Get> for Table<K> {
    fn answer(&self, _: &QueryContext, get: Get) -> Option<Entry> {
        self.entries.get(&get.key)
    }

    fn answer_encoded(&self, get: &[u8]) -> Option<Reply> {
        Some(Reply::ok(&self.entries.borrow(writes::borrowed(get)?)))
    }
}

impl<K: TableKind> Answer<KnowsSet> for Table<K> {
    fn answer(&self, _: &QueryContext, _: KnowsSet) {}
}

impl<K: TableKind> Answer<GetToUpdate> for Table<K> {
    fn answer(&self, _: &QueryContext, GetToUpdate { key }: GetToUpdate) -> (Option<Entry>, bool) {
        (self.entries.get(&key), self.reservations.is_taken(KeyHash::of(&key)))
    }
}

impl<K: TableKind> Answer<Contains> for Table<K> {
    fn answer(&self, _: &QueryContext, contains: Contains) -> bool {
        self.entries.contains_key(&contains.key)
    }
}

impl<K: TableKind> Answer<Len> for Table<K> {
    fn answer(&self, _: &QueryContext, _: Len) -> u64 {
        self.entries.len() as u64
    }
}

impl<K: TableKind> Answer<Range> for Table<K> {
    fn answer(&self, _: &QueryContext, Range { span, is_backwards, limit }: Range) -> Page {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        page(self.entries.range(&span, is_backwards), limit)
    }
}

impl Content for Table {
    type Key = Bytes;
    type Value = Entry;
    type Watch = Watch;
    type Unwatch = Unwatch;
    type Page = Range;

    fn is_last(page: &Page) -> bool {
        !page.more
    }

    fn watch() -> Watch {
        Watch { scope: Scope::All }
    }

    fn told(event: MapEvent) -> Fact<Bytes, Entry> {
        event.into()
    }
}

impl From<Option<Bytes>> for Range {
    fn from(after: Option<Bytes>) -> Self {
        let span = after.map_or_else(Span::default, |after| Span::default().beyond(&after, false));
        Range { span, is_backwards: false, limit: u64::MAX }
    }
}
