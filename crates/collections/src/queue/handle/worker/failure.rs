//! What a handler reports instead of a result.

use std::any::{TypeId, type_name};
use std::error::Error;
use std::fmt::{self, Display, Write};
use std::iter::successors;
use std::time::Duration;
use std::{io, ptr};

use atomix_resource::ResourceError;

use crate::map::MapError;
use crate::queue::error::QueueError;
use crate::queue::op::{ERROR_BYTES, Retry};
use crate::queue::settings::milliseconds;

/// Why a handler has not done its task, and when the task should run again.
///
/// `?` converts errors and texts to a `Failure`, with the texts of their sources. The task then runs again
/// after the [backoff](crate::queue::QueueSettings::backoff) of its queue, if it has attempts left.
///
/// ```
/// use std::time::Duration;
/// use atomix_collections::queue::Failure;
///
/// fn check(status: &str) -> Result<(), Failure> {
///     match status.parse::<u16>()? {
///         200 => Ok(()),
///         404 => Err(Failure::permanent("no such mailbox")),
///         429 => Err(Failure::retry_after(Duration::from_secs(30), "too many requests")),
///         other => Err(Failure::new(format_args!("status {other}"))),
///     }
/// }
/// assert_eq!(check("503").unwrap_err().to_string(), "status 503");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub(super) text: String,
    pub(super) retry: Retry,
}

impl Failure {
    /// Creates a failure from anything that has a text. The queue keeps the first 1,024 bytes.
    #[must_use]
    pub fn new(error: impl Display) -> Self {
        let mut text = error.to_string();
        text.truncate(text.floor_char_boundary(ERROR_BYTES));
        Failure { text, retry: Retry::AfterBackoff }
    }

    /// The task never runs again: it is dead at once.
    #[must_use]
    pub fn permanent(error: impl Into<Failure>) -> Self {
        Failure { retry: Retry::Never, ..error.into() }
    }

    /// The task runs again after this time, in place of the backoff. The attempt counts.
    #[must_use]
    pub fn retry_after(delay: Duration, error: impl Into<Failure>) -> Self {
        Failure { retry: Retry::After(milliseconds(delay)), ..error.into() }
    }

    /// The task runs again after this time, and the attempt does not count. Use it if the task is fine, but
    /// has come too early.
    #[must_use]
    pub fn postpone(delay: Duration, reason: impl Into<Failure>) -> Self {
        Failure { retry: Retry::Postponed(milliseconds(delay)), ..reason.into() }
    }

    fn with_sources(error: &dyn Error) -> Self {
        let mut text = error.to_string();
        // A faulty error could be its own source.
        for source in successors(error.source(), |error| (*error).source()).take(16) {
            let source = source.to_string();
            if !text.contains(&source) {
                let _ = write!(text, ": {source}");
            }
        }
        Failure::new(text)
    }

    /// Converts the error of [`work`](crate::DistributedTaskQueue::work). That method was released without a
    /// bound on the error's type, so this can only recognise common types.
    #[expect(
        unsafe_code,
        reason = "`Any` needs a `'static` type, and a further bound would break released programs"
    )]
    pub(super) fn of_any<E>(error: &E) -> Self {
        /// # Safety
        /// The lifetimes in `E` may be shorter than those in `K`. So `convert` must keep nothing that it
        /// borrows.
        unsafe fn if_is<E, K: 'static>(error: &E, convert: fn(&K) -> Failure) -> Option<Failure> {
            // SAFETY: `E` and `K` differ at most in lifetimes, which all last for this call.
            (typeid::of::<E>() == TypeId::of::<K>())
                .then(|| convert(unsafe { &*ptr::from_ref(error).cast::<K>() }))
        }
        // SAFETY: each function only copies texts.
        let known = unsafe {
            if_is(error, Failure::clone)
                .or_else(|| if_is(error, |text: &&str| Failure::new(text)))
                .or_else(|| if_is(error, |text: &String| Failure::new(text)))
                .or_else(|| if_is(error, |error: &io::Error| Failure::with_sources(error)))
                .or_else(|| if_is(error, |error: &MapError| Failure::with_sources(error)))
                .or_else(|| if_is(error, |error: &QueueError| Failure::with_sources(error)))
                .or_else(|| if_is(error, |error: &ResourceError| Failure::with_sources(error)))
                .or_else(|| if_is::<E, Box<dyn Error>>(error, |error| Failure::with_sources(&**error)))
                .or_else(|| {
                    if_is::<E, Box<dyn Error + Send + Sync>>(error, |error| Failure::with_sources(&**error))
                })
        };
        known.unwrap_or_else(|| {
            Failure::new(format_args!(
                "an error of the type `{}`; return a `Failure` to keep its text",
                type_name::<E>()
            ))
        })
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::with_sources(&*error.into())
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("the mail was not sent")]
    struct NotSent(#[source] io::Error);

    #[test]
    fn errors_of_common_types_keep_their_text() {
        let borrowed = String::from("refused");
        let not_sent = || NotSent(io::Error::other("refused"));
        assert_eq!(Failure::of_any(&borrowed.as_str()).text, "refused");
        assert_eq!(Failure::of_any(&borrowed).text, "refused");
        assert_eq!(Failure::of_any(&io::Error::other("refused")).text, "refused");
        assert_eq!(
            Failure::of_any(&Box::<dyn Error>::from(not_sent())).text,
            "the mail was not sent: refused"
        );
        assert_eq!(Failure::of_any(&Box::<dyn Error + Send + Sync>::from("refused")).text, "refused");
        assert_eq!(Failure::of_any(&Failure::permanent("no")), Failure::permanent("no"));
        assert!(Failure::of_any(&not_sent()).text.contains("NotSent`; return a `Failure`"));
        assert_eq!(Failure::from(not_sent()).text, "the mail was not sent: refused");
        assert_eq!(Failure::new("€".repeat(1_000)).text, "€".repeat(341));
    }
}
