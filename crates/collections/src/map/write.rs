//! How writes are submitted, and what they return.

use std::marker::PhantomData;
use std::pin::Pin;

use atomix_resource::{Index, ResourceError};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{MapError, read_entry};
use super::handle::DistributedMap;
use super::op::Entry;
use super::range::Read;
use crate::encoding::Encoding;
use crate::table::op::Write;
use crate::table::{Span, When, Written};

impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    pub(crate) fn set<Q, W>(&self, key: &Q, value: &W, when: When) -> Result<Writes<V>, ResourceError>
    where
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let encoding = self.opened.encoding();
        let (key, value) = (encoding.new_key::<K, Q>(key)?, encoding.value::<V, W>(value)?);
        Ok(self.write(Write { key, value: Some(value), when, keep_ms: self.keep_ms() }))
    }

    pub(crate) fn unset<Q: Serialize + ?Sized>(
        &self,
        key: &Q,
        when: When,
    ) -> Result<Writes<V>, ResourceError> {
        let key = self.opened.encoding().key(key)?;
        Ok(self.write(Write { key, value: None, when, keep_ms: None }))
    }

    /// Removes the keys of a range, and returns what `read` makes of their entries.
    pub(crate) fn remove_span<T>(
        &self,
        span: Result<Span, ResourceError>,
        read: Read<T>,
    ) -> impl Future<Output = Result<Vec<T>, MapError>> + Send + use<K, V, T> {
        let (opened, fence) = (self.opened.clone(), self.fence);
        let first = span.map(|span| (opened.remove_range(fence, &span), span));
        async move {
            let (mut removing, span) = first?;
            let mut all = Vec::new();
            loop {
                let (_, page) = removing.await?;
                all.extend(page.entries);
                if !page.more {
                    break;
                }
                removing = opened.remove_range(fence, &span);
            }
            all.iter().map(|(key, entry)| read(opened.encoding(), key, entry)).collect()
        }
    }

    /// How long written entries live.
    pub(super) fn keep_ms(&self) -> Option<u64> {
        self.ttl.map(|ttl| u64::try_from(ttl.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX))
    }

    /// Submits a write immediately.
    fn write(&self, write: Write) -> Writes<V> {
        let (encoding, key) = (self.opened.encoding(), write.key.clone());
        let writing = self.opened.write(self.fence, write);
        Box::pin(async move {
            let (index, Written { done, before }) = writing.await?;
            Ok((index, Before { done, key, entry: before, encoding, value: PhantomData }))
        })
    }
}

/// The future of a submitted write. It returns the index of the write, and the key's previous entry.
pub(crate) type Writes<V> = Pin<Box<dyn Future<Output = Result<(Index, Before<V>), MapError>> + Send>>;

/// The previous entry of a key that was to be written.
pub(crate) struct Before<V> {
    /// Whether the key was written.
    pub(crate) done: bool,
    key: Bytes,
    entry: Option<Entry>,
    encoding: Encoding,
    value: PhantomData<fn() -> V>,
}

impl<V: DeserializeOwned> Before<V> {
    pub(super) fn value(self) -> Result<Option<V>, MapError> {
        let read = |entry| read_entry(self.encoding, &self.key, &entry);
        self.entry.map(read).transpose()
    }
}
