//! The open resource behind a map: a [`Table`], or a map that the first release created.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;

use atomix_resource::fencing::{Fenceable, Fenced, FencingToken};
use atomix_resource::turns::{Update, Updates};
use atomix_resource::{
    Apply, Call, Consistency, Effect, Handle, Index, Renewed, Resource, ResourceError, Sequence,
};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::dispatch::Watching;
use super::encoding::Encoding;
use crate::legacy::map::op::{Entry, MapRefusal, Page};
use crate::legacy::map::{MapState, op};
use crate::map::error::{MapError, read_entry};
use crate::map::table::op as table;
use crate::map::table::op::{Range, RemoveRange, Scope, Write};
use crate::map::table::{Span, Table, When, Written};

/// The open resource. Clones share the instance.
#[derive(Clone, Debug)]
pub(super) enum Opened {
    /// A table: the kind of all new maps.
    Table(Handle<Table>),
    /// A map that the first release created.
    Earlier(Handle<MapState>),
}

/// The future of a submitted write.
pub(crate) type Sending<T> = Pin<Box<dyn Future<Output = Result<(Index, T), MapError>> + Send>>;

/// A write of one key that was submitted.
pub(crate) struct Submitted {
    /// The index of the write, and whether the key was written.
    pub(crate) reply: Sending<Written>,
    key: Bytes,
    encoding: Encoding,
}

impl Submitted {
    /// Waits for the reply, and returns the previous value of the key.
    pub(super) async fn before<V: DeserializeOwned>(self) -> Result<Option<V>, MapError> {
        let (_, written) = self.reply.await?;
        let effect = if written.done { Effect::Done } else { Effect::NotDone };
        let before = written.before.map(|entry| read_entry(self.encoding, &self.key, &entry));
        before.transpose().map_err(|error| error.of_call_that_is(effect))
    }
}

impl Opened {
    pub(super) fn encoding(&self) -> Encoding {
        match self {
            Opened::Table(table) => Encoding::SelfDescribing(table.encoder()),
            Opened::Earlier(map) => Encoding::Postcard(map.encoder()),
        }
    }

    pub(super) fn path(&self) -> &str {
        match self {
            Opened::Table(table) => table.path(),
            Opened::Earlier(map) => map.path(),
        }
    }

    /// See [`Handle::for_fencing`].
    pub(super) fn for_fencing(&self) -> Self {
        match self {
            Opened::Table(table) => Opened::Table(table.for_fencing()),
            Opened::Earlier(map) => Opened::Earlier(map.for_fencing()),
        }
    }

    /// What passes the events of this session to streams.
    pub(super) fn watching(&self, watching: &Renewed<Watching>) -> Arc<Watching> {
        match self {
            Opened::Table(table) => watching.of(table, || Watching::new(table)),
            Opened::Earlier(map) => watching.of(map, || Watching::new(map)),
        }
    }

    /// Submits a write immediately.
    pub(super) fn submit(
        &self,
        fence: Option<FencingToken>,
        write: Write,
        keeps_deadline: bool,
    ) -> Submitted {
        let key = write.key.clone();
        Submitted { key, encoding: self.encoding(), reply: self.write(fence, write, keeps_deadline) }
    }

    fn write(&self, fence: Option<FencingToken>, write: Write, keeps_deadline: bool) -> Sending<Written> {
        let map = match self {
            Opened::Table(table) if keeps_deadline => {
                let Write { key, value, when, keep_ms } = write;
                return sent(table, fence, table::WriteKeeping { key, value, when, keep_ms }, |written| {
                    written
                });
            }
            Opened::Table(table) => return sent(table, fence, write, |written| written),
            Opened::Earlier(map) => map,
        };
        let Write { key, value, when, keep_ms } = write;
        if keep_ms.is_some() {
            return Box::pin(ready(Err(self.has_no_ranges())));
        }
        let done_if_held = |before: Option<Entry>| Ok(Written { done: before.is_some(), before });
        let done_if = |done| Ok(Written { done, before: None });
        match (value, when) {
            (Some(value), When::Always) => {
                sent(map, fence, op::Put { key, value }, |before| Ok(Written { done: true, before: before? }))
            }
            (Some(value), When::Absent) => sent(map, fence, op::PutIfAbsent { key, value }, |held| {
                held.map(|before| Written { done: before.is_none(), before })
            }),
            (Some(value), When::Present) => sent(map, fence, op::Replace { key, value }, done_if_held),
            (Some(value), When::Version(version)) => {
                sent(map, fence, op::ReplaceIf { key, version, value }, done_if)
            }
            (None, When::Version(version)) => sent(map, fence, op::RemoveIf { key, version }, done_if),
            (None, _) => sent(map, fence, op::Remove { key }, done_if_held),
        }
    }

    pub(super) fn clear(&self, fence: Option<FencingToken>) -> Sending<Written> {
        let cleared = |()| Ok(Written { done: true, before: None });
        match self {
            Opened::Table(table) => sent(table, fence, table::Clear {}, cleared),
            Opened::Earlier(map) => sent(map, fence, op::Clear, cleared),
        }
    }

    pub(super) fn get(&self, key: Bytes, consistency: Consistency) -> Call<Option<Entry>> {
        match self {
            Opened::Table(table) => table.query(&table::Get { key }, consistency),
            Opened::Earlier(map) => map.query(&op::Get { key }, consistency),
        }
    }

    /// See [`Updates::of`].
    pub(super) fn updates(&self) -> Arc<Updates> {
        match self {
            Opened::Table(table) => Updates::of(table),
            Opened::Earlier(map) => Updates::of(map),
        }
    }

    /// See [`Updates::begin`].
    pub(super) async fn begin_update<'a>(&'a self, updates: &'a Updates, key: &[u8]) -> Update<'a> {
        match self {
            Opened::Table(table) => updates.begin(table.session(), key).await,
            Opened::Earlier(map) => updates.begin(map.session(), key).await,
        }
    }

    /// See [`Update::read`].
    pub(super) async fn get_to_update(
        &self,
        update: &mut Update<'_>,
        key: Bytes,
    ) -> Result<Option<Entry>, ResourceError> {
        match self {
            Opened::Table(table) => {
                update.read(table, &table::Get { key: key.clone() }, &table::GetToUpdate { key }).await
            }
            Opened::Earlier(map) => update.read_without_turn(map, &op::Get { key }).await,
        }
    }

    pub(super) fn contains(&self, key: Bytes, consistency: Consistency) -> Call<bool> {
        match self {
            Opened::Table(table) => table.query(&table::Contains { key }, consistency),
            Opened::Earlier(map) => map.query(&op::ContainsKey { key }, consistency),
        }
    }

    pub(super) fn len(&self, consistency: Consistency) -> Call<u64> {
        match self {
            Opened::Table(table) => table.query(&table::Len {}, consistency),
            Opened::Earlier(map) => map.query(&op::Len, consistency),
        }
    }

    /// Reads a page of the entries behind the last one of the pages before.
    pub(super) fn page(
        &self,
        range: &Range,
        last: Option<&Bytes>,
        consistency: Consistency,
    ) -> Result<Call<Page>, MapError> {
        let Range { span, is_backwards, limit } = range;
        match self {
            Opened::Table(table) => {
                let span = last.map_or_else(|| span.clone(), |last| span.beyond(last, *is_backwards));
                let range = Range { span, is_backwards: *is_backwards, limit: *limit };
                Ok(table.query(&range, consistency))
            }
            Opened::Earlier(map) if !is_backwards && *span == Span::default() => {
                Ok(map.query(&op::Entries { after: last.cloned() }, consistency))
            }
            Opened::Earlier(_) => Err(self.has_no_ranges()),
        }
    }

    /// Removes the first entries of a range, and returns them.
    pub(super) fn remove_range(&self, fence: Option<FencingToken>, span: &Span) -> Sending<Page> {
        match self {
            Opened::Table(table) => sent(table, fence, RemoveRange { span: span.clone() }, Ok),
            Opened::Earlier(_) => Box::pin(ready(Err(self.has_no_ranges()))),
        }
    }

    pub(super) fn has_no_ranges(&self) -> MapError {
        MapError::EarlierMap(self.path().into())
    }

    /// Registers for changes. `numbered` gets the sequence number of the registration before any event can
    /// arrive.
    pub(super) fn watch(
        &self,
        scope: Scope,
        numbered: impl FnMut(Sequence),
    ) -> Result<Call<Result<Option<Entry>, MapRefusal>>, MapError> {
        let map = match self {
            Opened::Table(table) => return Ok(table.command_numbered(&table::Watch { scope }, numbered)),
            Opened::Earlier(map) => map,
        };
        let scope = match scope {
            Scope::All => op::Scope::All,
            Scope::Key(key) => op::Scope::Key(key),
            Scope::Span(_) => return Err(self.has_no_ranges()),
        };
        Ok(map.command_numbered(&op::Watch { scope }, numbered))
    }

    pub(super) fn unwatch(&self, watch: Sequence) {
        match self {
            Opened::Table(table) => table.command_detached(&table::Unwatch { watch }),
            Opened::Earlier(map) => map.command_detached(&op::Unwatch { watch }),
        }
    }
}

/// Submits a write immediately.
pub(super) fn sent<R, O, T>(
    handle: &Handle<R>,
    fence: Option<FencingToken>,
    operation: O,
    written: impl FnOnce(O::Reply) -> Result<T, MapRefusal> + Send + 'static,
) -> Sending<T>
where
    T: Send + 'static,
    R: Apply<O> + Apply<Fenced<O>> + Resource,
    O: Fenceable<Reply: 'static>,
{
    match fence {
        None => {
            let call = handle.command::<O>(&operation);
            Box::pin(async move {
                let (index, reply) = call.await?;
                Ok((index, written(reply).map_err(MapError::Refused)?))
            })
        }
        Some(token) => {
            let call = handle.command_fenced(&token, operation);
            Box::pin(async move {
                let (index, reply) = call.await?;
                let reply = reply.map_err(MapError::Fenced)?;
                Ok((index, written(reply).map_err(MapError::Refused)?))
            })
        }
    }
}
