//! The future for a single read in a transaction.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::draft::SharedDraft;
use super::error::{Part, TransactionError};
use super::reads::Key;
use crate::encoding::EncodingError;
use crate::error::reason::Reason;

/// A future for the result of one read in a transaction.
///
/// If you start several reads before you poll any of them, the client sends them in a single request.
#[must_use = "a read counts only when it is awaited"]
pub struct Read<T> {
    pub(super) draft: SharedDraft,
    pub(super) part: Part,
    pub(super) key: Result<Key, TransactionError>,
    pub(super) decode: fn(&[u8]) -> Result<T, EncodingError>,
}

impl<T> Read<T> {
    /// Waits for the result of the read, and converts it with `convert`.
    ///
    /// # Errors
    /// Returns an error if the read fails or if `convert` fails. An error from `convert` is reported as a
    /// failure of this read.
    pub async fn and_then<U, E: fmt::Display>(
        self,
        convert: impl FnOnce(T) -> Result<U, E>,
    ) -> Result<U, TransactionError> {
        let part = self.part.clone();
        convert(self.await?).map_err(|error| TransactionError::declined(part, error.to_string()))
    }

    /// Like [`Read::and_then`], but keeps the error from `convert`.
    #[doc(hidden)]
    pub async fn and_then_keeping<U, E: std::error::Error + Send + Sync + 'static>(
        self,
        convert: impl FnOnce(T) -> Result<U, E>,
    ) -> Result<U, TransactionError> {
        let part = self.part.clone();
        convert(self.await?)
            .map_err(|error| TransactionError::declined(part, Reason::keeping(error.to_string(), error)))
    }
}

impl<T> Future for Read<T> {
    type Output = Result<T, TransactionError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let key = self.key.as_ref().map_err(Clone::clone)?;
        let reply = ready!(self.draft.lock().poll_reply(key, cx))?;
        let unreadable = |error| {
            TransactionError::declined(self.part.clone(), format!("its reply can't be decoded: {error}"))
        };
        Poll::Ready((self.decode)(&reply).map_err(unreadable))
    }
}

impl<T> fmt::Debug for Read<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Read").field(&self.part).finish()
    }
}
