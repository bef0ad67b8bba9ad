//! Hides the difference between the two resource types that can back a map: a [`Table`], or a *legacy* map,
//! which has the format of Atomix 0.1.0.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use atomix_resource::fencing::{Fenceable, Fenced, Fencing, FencingToken};
use atomix_resource::reservations::{Update, Updates};
use atomix_resource::{
    Apply, Call, Consistency, Effect, Handle, Index, PerSession, Resource, ResourceError, Sequence,
};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::dispatch::SessionWatches;
use super::encoding::Encoding;
use crate::legacy::map::{MapState, handle as legacy, op};
use crate::map::error::{MapError, read_entry};
use crate::map::table::op as table;
use crate::map::table::op::{Entry, MapRefusal, Page, Range, RemoveRange, Scope, Write};
use crate::map::table::{Span, Table, Written};

/// The open resource behind a map handle. Clones share the same resource instance.
#[derive(Clone, Debug)]
pub(super) enum MapBackend {
    /// The current resource type.
    Table(Handle<Table>),
    /// The resource type of Atomix 0.1.0.
    Legacy(Handle<MapState>),
}

/// The future of a write that was already submitted. It resolves to the write's entry number and result.
pub(crate) type WriteFuture<T> = Pin<Box<dyn Future<Output = Result<(Index, T), MapError>> + Send>>;

/// A single-key write that was submitted and is waiting for its response.
pub(crate) struct PendingWrite {
    pub(crate) reply: WriteReply,
    key: Bytes,
    encoding: Encoding,
}

/// Resolves to a write's entry number, whether the write took effect, and the key's previous entry.
pub(crate) enum WriteReply {
    /// An ordinary write to a table. This is by far the most common case, so it isn't boxed.
    Plain(Call<Result<Written, MapRefusal>>),
    Other(WriteFuture<Written>),
}

impl Future for WriteReply {
    type Output = Result<(Index, Written), MapError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            WriteReply::Plain(call) => Pin::new(call).poll(cx).map(|result| {
                let (index, written) = result?;
                Ok((index, written.map_err(MapError::Refused)?))
            }),
            WriteReply::Other(write) => write.as_mut().poll(cx),
        }
    }
}

impl PendingWrite {
    /// Waits for the response, and decodes the value that the key had before the write.
    pub(super) async fn before<V: DeserializeOwned>(self) -> Result<Option<V>, MapError> {
        let (_, written) = self.reply.await?;
        let effect = if written.done { Effect::Done } else { Effect::NotDone };
        let before = written.before.map(|entry| read_entry(self.encoding, &self.key, &entry));
        before.transpose().map_err(|error| error.with_effect(effect))
    }
}

impl MapBackend {
    pub(super) fn encoding(&self) -> Encoding {
        match self {
            MapBackend::Table(table) => Encoding::SelfDescribing(table.encoder()),
            MapBackend::Legacy(map) => Encoding::Postcard(map.encoder()),
        }
    }

    pub(super) fn path(&self) -> &str {
        match self {
            MapBackend::Table(table) => table.path(),
            MapBackend::Legacy(map) => map.path(),
        }
    }

    /// See [`Handle::for_fencing`] and [`Handle::for_guard`].
    pub(super) fn for_fencing(&self, guard: &impl Fencing) -> Self {
        match self {
            MapBackend::Table(table) => MapBackend::Table(table.for_fencing().for_guard(guard)),
            MapBackend::Legacy(map) => MapBackend::Legacy(map.for_fencing().for_guard(guard)),
        }
    }

    /// Returns the registry of streams for this backend's session, creating it on first use.
    pub(super) fn watching(&self, watching: &PerSession<SessionWatches>) -> Arc<SessionWatches> {
        match self {
            MapBackend::Table(table) => watching.of(table, || SessionWatches::new(table)),
            MapBackend::Legacy(map) => watching.of(map, || SessionWatches::new(map)),
        }
    }

    /// Immediately submits a single-key write. If `keeps_deadline` is set, an existing entry keeps its
    /// deadline.
    pub(super) fn submit(
        &self,
        fence: Option<FencingToken>,
        write: Write,
        keeps_deadline: bool,
    ) -> PendingWrite {
        let (key, reply) = match self {
            // In the common case, move the key instead of cloning it, which would allocate.
            MapBackend::Table(table) if fence.is_none() && !keeps_deadline => {
                let call = table.command(&write);
                (write.key, WriteReply::Plain(call))
            }
            _ => (write.key.clone(), WriteReply::Other(self.write(fence, write, keeps_deadline))),
        };
        PendingWrite { key, encoding: self.encoding(), reply }
    }

    fn write(&self, fence: Option<FencingToken>, write: Write, keeps_deadline: bool) -> WriteFuture<Written> {
        match self {
            MapBackend::Table(table) if keeps_deadline => {
                let Write { key, value, when, keep_ms } = write;
                sent(table, fence, table::WriteKeeping { key, value, when, keep_ms }, |written| written)
            }
            MapBackend::Table(table) => sent(table, fence, write, |written| written),
            MapBackend::Legacy(map) => legacy::write(map, fence, write),
        }
    }

    pub(super) fn clear(&self, fence: Option<FencingToken>) -> WriteFuture<Written> {
        let cleared = |()| Ok(Written { done: true, before: None });
        match self {
            MapBackend::Table(table) => sent(table, fence, table::Clear {}, cleared),
            MapBackend::Legacy(map) => sent(map, fence, op::Clear, cleared),
        }
    }

    pub(super) fn get(&self, get: &table::Get, consistency: Consistency) -> Call<Option<Entry>> {
        match self {
            MapBackend::Table(table) => table.query(get, consistency),
            MapBackend::Legacy(map) => map.query(&op::Get { key: get.key.clone() }, consistency),
        }
    }

    /// See [`Updates::of`].
    pub(super) fn updates(&self) -> Arc<Updates> {
        match self {
            MapBackend::Table(table) => Updates::of(table),
            MapBackend::Legacy(map) => Updates::of(map),
        }
    }

    /// See [`Update::read`].
    pub(super) async fn get_to_update(
        &self,
        update: &mut Update<'_>,
        key: Bytes,
    ) -> Result<Option<Entry>, ResourceError> {
        match self {
            MapBackend::Table(table) => {
                update.read(table, &table::Get { key: key.clone() }, &table::GetToUpdate { key }).await
            }
            MapBackend::Legacy(map) => update.read_unreserved(map, &op::Get { key }).await,
        }
    }

    pub(super) fn contains(&self, key: Bytes, consistency: Consistency) -> Call<bool> {
        match self {
            MapBackend::Table(table) => table.query(&table::Contains { key }, consistency),
            MapBackend::Legacy(map) => map.query(&op::ContainsKey { key }, consistency),
        }
    }

    pub(super) fn len(&self, consistency: Consistency) -> Call<u64> {
        match self {
            MapBackend::Table(table) => table.query(&table::Len {}, consistency),
            MapBackend::Legacy(map) => map.query(&op::Len, consistency),
        }
    }

    /// Requests the next page of `range`. `last` is the last key of the previous page, if there was one.
    pub(super) fn page(
        &self,
        range: &Range,
        last: Option<&Bytes>,
        consistency: Consistency,
    ) -> Result<Call<Page>, MapError> {
        match self {
            MapBackend::Table(table) => {
                let Range { span, is_backwards, limit } = range;
                let span = last.map_or_else(|| span.clone(), |last| span.beyond(last, *is_backwards));
                let range = Range { span, is_backwards: *is_backwards, limit: *limit };
                Ok(table.query(&range, consistency))
            }
            MapBackend::Legacy(map) => legacy::page(map, range, last, consistency),
        }
    }

    /// Immediately submits a command that removes and returns the first batch of entries in `span`.
    pub(super) fn remove_range(&self, fence: Option<FencingToken>, span: &Span) -> WriteFuture<Page> {
        match self {
            MapBackend::Table(table) => sent(table, fence, RemoveRange { span: span.clone() }, Ok),
            MapBackend::Legacy(map) => Box::pin(ready(Err(legacy::unsupported(map)))),
        }
    }

    /// Registers a watch. `numbered` is called with the command's sequence number before any event can
    /// arrive.
    pub(super) fn watch(
        &self,
        scope: Scope,
        numbered: impl FnMut(Sequence),
    ) -> Result<Call<Result<Option<Entry>, MapRefusal>>, MapError> {
        match self {
            MapBackend::Table(table) => Ok(table.command_numbered(&table::Watch { scope }, numbered)),
            MapBackend::Legacy(map) => legacy::watch(map, scope, numbered),
        }
    }

    pub(super) fn unwatch(&self, watch: Sequence) {
        match self {
            MapBackend::Table(table) => table.command_detached(&table::Unwatch { watch }),
            MapBackend::Legacy(map) => map.command_detached(&op::Unwatch { watch }),
        }
    }
}

fn unfenced<R: DeserializeOwned + 'static, T>(
    call: Call<R>,
    written: impl FnOnce(R) -> Result<T, MapRefusal> + Send + 'static,
) -> WriteFuture<T> {
    Box::pin(async move {
        let (index, reply) = call.await?;
        Ok((index, written(reply).map_err(MapError::Refused)?))
    })
}

/// Immediately submits `operation`, with the fencing token if there is one. `written` converts the response.
pub(crate) fn sent<R, O, T>(
    handle: &Handle<R>,
    fence: Option<FencingToken>,
    operation: O,
    written: impl FnOnce(O::Reply) -> Result<T, MapRefusal> + Send + 'static,
) -> WriteFuture<T>
where
    T: Send + 'static,
    R: Apply<O> + Apply<Fenced<O>> + Resource,
    O: Fenceable<Reply: 'static>,
{
    match fence {
        None => unfenced(handle.command::<O>(&operation), written),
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
