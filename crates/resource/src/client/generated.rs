//! Support items for the code that `#[resource]` generates. Applications should not use them directly.

use std::fmt::Display;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use serde;

use crate::client::call::Call;
use crate::client::transaction::error::TransactionError;
use crate::client::transaction::read::Read;
use crate::client::transaction::scope::describe;
pub use crate::encoding::outline::Outline;
use crate::error::ResourceError;
use crate::error::call::CallError;
use crate::error::reason::Reason;
pub use crate::state::required::{Form, HasDefault, LacksDefault, Probe, Required};

/// Waits for the reply to `call`, or returns the error that prevented the call from being submitted.
pub async fn reply<T: DeserializeOwned>(call: Result<Call<T>, ResourceError>) -> Result<T, ResourceError> {
    call?.reply().await
}

/// Waits for a reply of type `Result`, and converts its `Err` into [`CallError::Refused`].
pub async fn refusable<T: DeserializeOwned, E: DeserializeOwned>(
    call: Result<Call<Result<T, E>>, ResourceError>,
) -> Result<T, CallError<E>> {
    call?.reply::<ResourceError>().await?.map_err(CallError::Refused)
}

/// Waits for the result of a read in a transaction, or returns the error that prevented the read from
/// starting.
pub async fn read<T>(read: Result<Read<T>, TransactionError>) -> Result<T, TransactionError> {
    read?.await
}

/// Chooses how to format a command's error of the concrete type `E`.
///
/// If `E` implements `Display`, the inherent `TEXT` constant takes precedence over the one from
/// [`LacksDisplay`].
#[derive(Debug)]
pub struct Explanation<E>(PhantomData<E>);

impl<E: Display> Explanation<E> {
    /// Formats the error with its `Display` implementation.
    pub const TEXT: fn(E) -> String = |error| error.to_string();
}

/// The fallback [`Explanation`] for error types that don't implement `Display`.
pub trait LacksDisplay<E: Serialize> {
    /// Formats the error as JSON.
    const TEXT: fn(E) -> String = describe;
}

impl<E: Serialize> LacksDisplay<E> for Explanation<E> {}

/// Detects whether the concrete type `T` is a `Result`, even if it is written as a type alias.
///
/// If `T` is a `Result`, the inherent `explain` function takes precedence over the one from [`NoResult`].
#[derive(Debug)]
pub struct Refusable<T>(PhantomData<T>);

impl<T, E: Serialize> Refusable<Result<T, E>> {
    /// Returns a function that keeps the reply's error and formats it as JSON.
    ///
    /// The bounds must stay on this function. On the `impl` block, they would make a `Result` that doesn't
    /// meet them fall back to [`NoResult`], so that its `Err` would no longer reject a transaction.
    #[must_use]
    pub fn explain() -> Option<ExplainReply<Result<T, E>>>
    where
        E: Send + Sync + 'static,
    {
        Some(|reply| reply.err().map(|error| Reason::rejection(describe(&error), error)))
    }
}

/// The fallback for [`Refusable`] when the reply type is not a `Result`.
pub trait NoResult<T> {
    /// Always returns `None`, because a reply of this type can't reject a transaction.
    #[must_use]
    fn explain() -> Option<ExplainReply<T>> {
        None
    }
}

impl<T> NoResult<T> for Refusable<T> {}

/// A function that explains the error in a reply, or `None` if the reply is not an error.
pub type ExplainReply<T> = fn(T) -> Option<Reason>;
