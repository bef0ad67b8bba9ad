//! Tracks the values that a transaction has read or compared, so that writing one back
//! preserves its unknown fields.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::draft::{Draft, SharedDraft};
use super::error::{Part, TransactionError};
use crate::encoding::{Encoder, EncodingError, Original};

/// Encodes the arguments of a write again, with another value.
pub(super) type Rebuild = Box<dyn Fn(Bytes) -> Result<Bytes, EncodingError> + Send + Sync>;

/// What one attempt knows about the values of one resource.
#[derive(Default)]
pub(super) struct Values {
    /// The current value of each key that the attempt has read.
    read: BTreeMap<Bytes, Original>,
    /// The latest value that the attempt wrote to each key without having read it.
    unread: BTreeMap<Bytes, Original>,
    /// The keys that the attempt has removed. A later read must not bring their fields back.
    removed: BTreeSet<Bytes>,
    /// Whether the attempt has removed every key.
    is_cleared: bool,
}

impl Values {
    fn is_removed(&self, key: &Bytes) -> bool {
        self.is_cleared || self.removed.contains(key)
    }
}

impl Draft {
    /// Adds the unknown fields of `stored`, which the condition `compared` has found, to the write that
    /// replaces it. The write already has them if the transaction read the value.
    pub(super) fn carry_compared(&mut self, compared: &Part, stored: &Bytes) {
        let (path, key) = (compared.path(), compared.encoded_key());
        let written = path.and_then(|path| self.values.get(path)?.unread.get(key));
        let effect =
            self.effects.iter_mut().find(|it| it.part.path() == path && it.part.encoded_key() == key);
        let Some((written, effect)) = written.zip(effect) else { return };
        let Some(rebuild) = &effect.rebuild else { return };
        let whole = written.replacing(stored).map_err(EncodingError::not_sent);
        match whole.and_then(|whole| rebuild(whole).map_err(EncodingError::of_operation)) {
            Ok(body) => {
                self.bytes = self.bytes + body.len() - effect.call.body.len();
                effect.call.body = body;
            }
            Err(error) => self.error = Some(TransactionError::Failed(effect.part.clone(), error)),
        }
    }
}

/// Records which values of one resource a transaction has read.
#[derive(Clone)]
pub struct Rewrites {
    pub(super) draft: SharedDraft,
    pub(super) path: Arc<str>,
}

impl Rewrites {
    /// Records that the application read `stored` at `key` as a `T`.
    pub fn note_read<T: Serialize + DeserializeOwned>(&self, key: &Bytes, stored: &Bytes) {
        if let Some(original) = Original::new::<T>(stored) {
            self.values(|values| {
                if !values.is_removed(key) {
                    values.read.entry(key.clone()).or_insert(original);
                }
            });
        }
    }

    /// Encodes a value that the transaction writes to `key`. If the transaction has read that key, the
    /// result includes the fields that the application doesn't know.
    ///
    /// # Errors
    /// Fails in the same cases as [`Encoder::value_replacing`].
    pub fn encode<T, Q>(&self, encoder: Encoder, key: &Bytes, value: &Q) -> Result<Bytes, EncodingError>
    where
        T: Serialize + DeserializeOwned,
        Q: Serialize + ?Sized,
    {
        let original = self.values(|values| {
            values.unread.remove(key);
            values.read.remove(key)
        });
        let written = encoder.value_replacing::<T, Q>(value, original.as_ref())?;
        if original.is_some() {
            // Another write builds on this one, so that it doesn't bring back what this one removed.
            self.note_read::<T>(key, &written);
        } else if let Some(unread) = Original::new::<T>(&written) {
            self.values(|values| {
                if !values.is_removed(key) {
                    values.unread.insert(key.clone(), unread);
                }
            });
        }
        Ok(written)
    }

    /// Records that the transaction removes `key`.
    pub fn forget(&self, key: &Bytes) {
        self.values(|values| {
            values.read.remove(key);
            values.unread.remove(key);
            values.removed.insert(key.clone());
        });
    }

    /// Records that the transaction removes every key.
    pub fn forget_all(&self) {
        self.values(|values| *values = Values { is_cleared: true, ..Values::default() });
    }

    fn values<T>(&self, access: impl FnOnce(&mut Values) -> T) -> T {
        access(self.draft.lock().values.entry(self.path.clone()).or_default())
    }
}

impl fmt::Debug for Rewrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rewrites").field(&self.path).finish()
    }
}
