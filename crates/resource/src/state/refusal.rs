//! Recognizes the responses with which a command rejects a call, so that the servers can roll it back (M9).
//!
//! The encoded response can't tell us that. In postcard, for example, `Err(())` has the same bytes as `true`.

use std::marker::PhantomData;

/// Detects whether the concrete type `T` is a `Result`, even if it is written as a type alias.
///
/// If `T` is a `Result`, the inherent `is_refusal` function takes precedence over the one from
/// [`NeverRefuses`].
#[derive(Debug)]
pub struct ReplyType<T>(PhantomData<T>);

impl<T, E> ReplyType<Result<T, E>> {
    /// Returns whether the response is an `Err`.
    #[must_use]
    pub fn is_refusal(reply: &Result<T, E>) -> bool {
        reply.is_err()
    }
}

/// The fallback for [`ReplyType`] when the response type is not a `Result`.
pub trait NeverRefuses<T> {
    /// Always returns `false`.
    fn is_refusal(_reply: &T) -> bool {
        false
    }
}

impl<T> NeverRefuses<T> for ReplyType<T> {}
