//! The future for a submitted operation, which waits for the reply and decodes it.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use atomix_protocol::envelope::OperationStatus;
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::stop::stop_reason;
use atomix_protocol::{Effect, HasEffect, Index, codec};
use atomix_session::{Completion, NotDone, Outcome, SessionError};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::instance::OpenInstance;
use crate::client::idempotency::Attempt;
use crate::client::meters::CallTimer;
use crate::client::own_writes::OwnWrite;
use crate::encoding::EncodingError;
use crate::error::ResourceError;
use crate::wire::fencing as wire;

/// Converts a failure to decode a reply into the error that the caller sees.
fn unreadable(error: EncodingError) -> ResourceError {
    if error.is_beyond_limit() {
        ResourceError::Done(format!("done, but the reply can't be decoded: {error}").into())
    } else {
        ResourceError::Undecodable
    }
}

/// Returns the response that the servers would send for an operation on a deleted resource.
pub(crate) fn deleted() -> Outcome {
    Outcome { index: Index::ZERO, body: codec::to_bytes(&OperationStatus::Deleted) }
}

/// A future for the reply to an operation that has already been submitted.
///
/// The future resolves to an entry number and the reply. For a command, the index is that of the command's
/// log entry. For a query, it is that of the last entry applied to the state that the query read.
#[must_use = "the operation was already submitted, but you must await this future to get its result"]
pub struct Call<T> {
    pub(crate) untyped: UntypedCall,
    /// Decodes the reply, using the resource type's encoding.
    pub(crate) decode: fn(&[u8]) -> Result<T, EncodingError>,
}

/// The non-generic part of a [`Call`], which is compiled once instead of once per reply type.
pub(crate) struct UntypedCall {
    /// The pending outcome, or the reason why the operation wasn't submitted. The error is boxed to keep
    /// every call's future small.
    pub(crate) completion: Result<Completion, Box<ResourceError>>,
    pub(crate) kind: &'static str,
    pub(crate) operation: u16,
    /// Set if the command has an idempotency key.
    pub(crate) attempt: Option<Attempt>,
    /// Set if the write is attributed to a transaction or update closure.
    pub(crate) own_write: Option<Arc<OwnWrite>>,
    /// Keeps the instance open until the call finishes. Otherwise, the command that closes the instance could
    /// reach the server before this call's query does.
    ///
    /// If opening the resource was deferred and the call never reached it, the instance also provides the
    /// error to report.
    pub(crate) instance: Option<Arc<OpenInstance>>,
    pub(crate) timer: CallTimer,
}

impl<T: DeserializeOwned> Call<T> {
    /// Waits for the reply and returns it without the entry number.
    ///
    /// # Errors
    /// Returns the same error as awaiting the call directly, converted to `E`.
    pub async fn reply<E: From<ResourceError>>(self) -> Result<T, E> {
        Ok(self.await?.1)
    }
}

/// A callback that decodes a reply and stores it for the caller.
type Keep<'a> = dyn FnMut(Index, &[u8]) -> Result<(), EncodingError> + 'a;

impl UntypedCall {
    fn poll(&mut self, cx: &mut Context<'_>, keep: &mut Keep<'_>) -> Poll<Result<(), ResourceError>> {
        let result = ready!(self.poll_reply(cx, keep));
        let effect = result.as_ref().map_or_else(HasEffect::effect, |()| Effect::Done);
        self.timer.stop(effect);
        if let Some(write) = self.own_write.take() {
            write.ended(effect);
        }
        Poll::Ready(result)
    }

    fn poll_reply(&mut self, cx: &mut Context<'_>, keep: &mut Keep<'_>) -> Poll<Result<(), ResourceError>> {
        let completion = self.completion.as_mut().map_err(|error| ResourceError::clone(error))?;
        let outcome = ready!(Pin::new(completion).poll(cx));
        if outcome == Err(SessionError::NotDone(NotDone::UnknownKind))
            && let Some(deferred) = self.instance.as_ref().and_then(|instance| instance.deferred.as_ref())
        {
            // No server saw the idempotency key, so free the key for a retry of the request.
            self.attempt
                .iter()
                .for_each(|attempt| _ = attempt.settle(Err(SessionError::NotDone(NotDone::Busy))));
            deferred.retry_now();
            return Poll::Ready(Err(deferred.error()));
        }
        let outcome = match &self.attempt {
            Some(attempt) => attempt.settle(outcome)??,
            None => outcome?,
        };
        let reply = own_reply(&outcome.body, self.kind, self.operation)?;
        Poll::Ready(keep(outcome.index, &reply).map_err(unreadable))
    }
}

impl<T: DeserializeOwned> Future for Call<T> {
    type Output = Result<(Index, T), ResourceError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let decode = self.decode;
        let mut kept = None;
        ready!(self.untyped.poll(cx, &mut |index, reply| {
            kept = Some((index, decode(reply)?));
            Ok(())
        }))?;
        Poll::Ready(Ok(kept.expect("a successful call should have a reply")))
    }
}

/// Extracts the resource's own reply from a response body. Returns an error if the servers sent a failure
/// status instead, for example because the resource was deleted.
pub(crate) fn own_reply(body: &Bytes, kind: &'static str, operation: u16) -> Result<Bytes, ResourceError> {
    match codec::take_from_bytes::<OperationStatus>(body) {
        Ok((OperationStatus::Ok, reply)) => Ok(reply),
        Ok((OperationStatus::UnknownInstance, _)) => Err(ResourceError::NotOpen),
        Ok((OperationStatus::Deleted, _)) => Err(ResourceError::Deleted),
        Ok((OperationStatus::UnknownOperation | OperationStatus::Malformed, _)) => {
            Err(ResourceError::NotUnderstood { kind, operation })
        }
        Err(_) if let Some(ReplyTooLarge { bytes, most }) = ReplyTooLarge::decode(body) => {
            Err(ResourceError::ReplyTooLarge { bytes, most })
        }
        Err(_) if let Some(refusal) = wire::refusal_in(body) => Err(ResourceError::Fenced(refusal)),
        Err(_) => Err(stop_reason(body).map_or(ResourceError::Undecodable, ResourceError::Stopped)),
    }
}

impl<T> fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("kind", &self.untyped.kind)
            .field("operation", &self.untyped.operation)
            .finish_non_exhaustive()
    }
}
