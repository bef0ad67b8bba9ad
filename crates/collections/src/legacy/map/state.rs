//! The state machine of a map created by Atomix 0.1.0.

use std::ops::Bound;

use atomix_resource::fencing::{Fences, Guarded};
use atomix_resource::parts::Watchers;
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Content, Context, Deletion, Fact, Hooks,
    Participants, QueryContext, Resource, SessionId, Slice, limits,
};
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::footprint;
use super::op::{
    Clear, ContainsKey, Entries, Entry, Get, Len, MOST_WATCHES, MapEvent, MapOperations, MapRefusal, Page,
    Put, PutIfAbsent, Remove, RemoveIf, Replace, ReplaceIf, Scope, Unwatch, Watch,
};
use crate::map::table::page;

/// The replicated state of a map created by Atomix 0.1.0, including its entries and watches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapState {
    /// The entries, by encoded key. `OrdMap` shares its nodes with its clones, so cloning the state for a
    /// snapshot is cheap regardless of the map's size.
    ///
    /// Invariant: keys and values own their bytes. They are copied when a command is decoded, because a slice
    /// would keep the command's entire buffer in memory.
    #[serde(with = "atomix_resource::ordered")]
    entries: OrdMap<Bytes, Entry>,
    /// The registered watches. Invariant: there are at most [`MOST_WATCHES`].
    watches: Watchers<Scope>,
    /// The highest fencing token seen for each lock that guards this map.
    fences: Fences,
}

impl Resource for MapState {
    const KIND: &'static str = "map";
    const HOOKS: Hooks<Self> = Hooks {
        keys_read: footprint::keys_read,
        keys_written: footprint::keys_written,
        read_in_pieces: Hooks::IN_PIECES,
        ..Hooks::NONE
    };
    type Operations = MapOperations;
    type Configuration = ();
    type Event = MapEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Self::default())
    }

    fn session_ended(&mut self, _: &mut Context<'_>, session: SessionId) -> Slice {
        self.watches.end_session(session)
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _force: bool) -> Deletion {
        cx.publish(self.watches.all(), &MapEvent::Deleted);
        Deletion::Now
    }

    fn participants(&self, list: &mut Participants) {
        self.watches.list_in(list);
    }
}

impl Guarded for MapState {
    fn fences(&mut self) -> &mut Fences {
        &mut self.fences
    }
}

impl MapState {
    fn set(&mut self, cx: &mut CommandContext<'_>, key: Bytes, value: Bytes) -> Option<Entry> {
        let new = Entry { value, version: cx.index() };
        let old = self.entries.insert(key.clone(), new.clone());
        let event = match old.clone() {
            None => MapEvent::Added { key: key.clone(), entry: new },
            Some(old) => MapEvent::Updated { key: key.clone(), old, new },
        };
        self.publish(cx, key, &event);
        old
    }

    fn unset(&mut self, cx: &mut CommandContext<'_>, key: Bytes) -> Option<Entry> {
        let old = self.entries.remove(&key)?;
        let event = MapEvent::Removed { key: key.clone(), old: old.clone() };
        self.publish(cx, key, &event);
        Some(old)
    }

    /// Publishes an event to the watchers of `key` and the watchers of the whole map.
    ///
    /// This doesn't use [`Watchers::tell`], which removes the watches of a client that falls behind. Atomix
    /// 0.1.0 didn't do that, and this type's behavior must not change.
    fn publish(&self, cx: &mut CommandContext<'_>, key: Bytes, event: &MapEvent) {
        let watchers = self.watches.of_scope(Scope::All).chain(self.watches.of_scope(Scope::Key(key)));
        cx.publish(watchers, event);
    }
}

fn check(key: &Bytes) -> Result<(), MapRefusal> {
    if key.len() > limits::KEY_BYTES {
        return Err(MapRefusal::KeyTooLong);
    }
    Ok(())
}

impl Apply<Put> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, put: Put) -> Result<Option<Entry>, MapRefusal> {
        check(&put.key)?;
        Ok(self.set(cx, put.key, put.value))
    }
}

impl Apply<PutIfAbsent> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, put: PutIfAbsent) -> Result<Option<Entry>, MapRefusal> {
        check(&put.key)?;
        match self.entries.get(&put.key) {
            Some(held) => Ok(Some(held.clone())),
            None => Ok(self.set(cx, put.key, put.value)),
        }
    }
}

impl Apply<Replace> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, replace: Replace) -> Option<Entry> {
        match self.entries.contains_key(&replace.key) {
            true => self.set(cx, replace.key, replace.value),
            false => None,
        }
    }
}

impl Apply<ReplaceIf> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, replace: ReplaceIf) -> bool {
        let matches = self.entries.get(&replace.key).is_some_and(|held| held.version == replace.version);
        if matches {
            self.set(cx, replace.key, replace.value);
        }
        matches
    }
}

impl Apply<Remove> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, remove: Remove) -> Option<Entry> {
        self.unset(cx, remove.key)
    }
}

impl Apply<RemoveIf> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, remove: RemoveIf) -> bool {
        let matches = self.entries.get(&remove.key).is_some_and(|held| held.version == remove.version);
        if matches {
            self.unset(cx, remove.key);
        }
        matches
    }
}

impl Apply<Clear> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Clear: Clear) {
        if self.entries.is_empty() {
            return;
        }
        let held = std::mem::take(&mut self.entries);
        let concerned = self.watches.scopes().filter(|scope| match scope {
            Scope::All => true,
            Scope::Key(key) => held.contains_key(key),
        });
        cx.publish(concerned.flat_map(|scope| self.watches.of_scope(scope.clone())), &MapEvent::Cleared);
        cx.audit_emptying("clear", held.len());
        cx.discard(held.len() * size_of::<(Bytes, Bytes)>(), held);
    }
}

impl Apply<Watch> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, watch: Watch) -> Result<Option<Entry>, MapRefusal> {
        let held = match &watch.scope {
            Scope::All => None,
            Scope::Key(key) => {
                check(key)?;
                self.entries.get(key).cloned()
            }
        };
        if self.watches.len() >= MOST_WATCHES {
            return Err(MapRefusal::TooManyWatches);
        }
        self.watches.add(cx.caller(), watch.scope);
        Ok(held)
    }
}

impl Apply<Unwatch> for MapState {
    fn apply(&mut self, cx: &mut CommandContext<'_>, unwatch: Unwatch) {
        self.watches.remove(Caller { sequence: unwatch.watch, ..cx.caller() });
    }
}

impl Answer<Get> for MapState {
    fn answer(&self, _: &QueryContext, get: Get) -> Option<Entry> {
        self.entries.get(&get.key).cloned()
    }
}

impl Answer<ContainsKey> for MapState {
    fn answer(&self, _: &QueryContext, contains: ContainsKey) -> bool {
        self.entries.contains_key(&contains.key)
    }
}

impl Answer<Len> for MapState {
    fn answer(&self, _: &QueryContext, Len: Len) -> u64 {
        self.entries.len() as u64
    }
}

impl Answer<Entries> for MapState {
    fn answer(&self, _: &QueryContext, Entries { after }: Entries) -> Page {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.entries.range::<_, Bytes>((from, Bound::Unbounded));
        page(entries.map(|(key, entry)| (key.clone(), entry.clone())), usize::MAX)
    }
}

impl Content for MapState {
    type Key = Bytes;
    type Value = Entry;
    type Watch = Watch;
    type Unwatch = Unwatch;
    type Page = Entries;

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
