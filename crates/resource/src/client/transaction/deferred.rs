//! The result of a write in a transaction, which is available only after the commit.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::error::TransactionError;
use crate::encoding::EncodingError;
use crate::error::ResourceError;

/// The cell in which the commit stores a write's reply.
pub(super) type Slot = OnceLock<Bytes>;

type Decode<T> = Box<dyn Fn(&[u8]) -> Result<T, EncodingError> + Send + Sync>;

/// The result of a write in a transaction, such as a counter's new value, which becomes available after the
/// commit.
///
/// If you drop this value before the commit, the servers don't send the result.
pub struct Deferred<T> {
    pub(super) slot: Arc<Slot>,
    decode: Decode<T>,
}

impl<T: 'static> Deferred<T> {
    pub(super) fn new(decode: impl Fn(&[u8]) -> Result<T, EncodingError> + Send + Sync + 'static) -> Self {
        Deferred { slot: Arc::default(), decode: Box::new(decode) }
    }

    /// Returns a `Deferred` that applies `convert` to the result. Typed handles use this method to decode the
    /// application's values.
    pub fn and_then<U: 'static>(
        self,
        convert: impl Fn(T) -> Result<U, EncodingError> + Send + Sync + 'static,
    ) -> Deferred<U> {
        let Deferred { slot, decode } = self;
        Deferred { slot, decode: Box::new(move |reply| decode(reply).and_then(&convert)) }
    }
}

impl<T> Deferred<T> {
    /// Returns the result of the write. Call this method after the transaction has committed.
    ///
    /// # Errors
    /// Returns an error if no successful commit has provided the result, or if the result can't be decoded.
    pub fn get(&self) -> Result<T, TransactionError> {
        let Some(reply) = self.slot.get() else {
            let reason = "this result isn't available until the transaction commits successfully";
            return Err(ResourceError::Declined(reason.into()).into());
        };
        let unreadable =
            |error| ResourceError::Done(format!("done, but the result can't be decoded: {error}").into());
        Ok((self.decode)(reply).map_err(unreadable)?)
    }

    /// Returns `true` if the transaction has committed and the result is available.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.slot.get().is_some()
    }
}

impl<T> fmt::Debug for Deferred<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Deferred").field("is_ready", &self.is_ready()).finish_non_exhaustive()
    }
}
