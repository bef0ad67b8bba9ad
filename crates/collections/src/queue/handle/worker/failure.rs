//! The error that a handler returns, and the conversions to it from other error types.

use std::error::Error;
use std::fmt::{self, Display, Write};
use std::iter::successors;
use std::time::Duration;

use atomix_resource::shortage::Exhausted;

use crate::queue::op::{ERROR_BYTES, Retry};
use crate::queue::settings::milliseconds;

/// The marker that replaces the middle of an error message that is too long.
const GAP: &str = "\n[...]\n";

/// The error that a task handler returns. It says why the attempt failed and when the task should run again.
///
/// The `?` operator converts errors and strings into a `Failure`, whose message includes the messages of the
/// error's sources. If the task has attempts left, it is then retried after the queue's
/// [backoff](crate::queue::QueueSettings::backoff). To choose a different behavior, use
/// [`Failure::permanent`], [`Failure::retry_after`] or [`Failure::postpone`].
///
/// ```
/// use std::time::Duration;
/// # use atomix_collections::queue::Failure;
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
///
/// # When Atomix is out of space
///
/// A full Atomix quota, disk or queue isn't the task's fault. If you use `?` on such an error, or on any
/// error that has it as a source, the task is [postponed](Failure::postpone) without using up an attempt. The
/// delay grows from 1 second to 30 seconds while the shortage lasts, and other tasks keep running. In a queue
/// that allows only one attempt, the task becomes dead instead.
///
/// A batch that is larger than its queue's capacity can never fit, so that error uses up an attempt like any
/// other. So does a custom resource's own rejection, whatever its message says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub(super) text: String,
    pub(super) retry: Retry,
    /// What was full, if the failure was caused by a full queue, quota or disk. In that case, the worker
    /// decides when the task is retried.
    pub(super) exhausted: Option<Exhausted>,
}

impl Failure {
    /// Creates a failure from [an error or a message](IntoFailure). The task is retried after its backoff if it
    /// has attempts left.
    ///
    /// A message longer than 1,024 bytes is shortened by removing its middle. The end is kept because a
    /// traceback has its cause on the last line.
    #[must_use]
    pub fn new<Via>(error: impl IntoFailure<Via>) -> Self {
        Failure { retry: Retry::AfterBackoff, ..error.into_failure() }
    }

    /// Like [`Failure::new`], but borrows the error. Use this function if you still need the error, or if it
    /// isn't `Send` and `Sync`.
    ///
    /// ```
    /// # use atomix_collections::queue::Failure;
    /// let error = "x".parse::<u8>().unwrap_err();
    /// assert_eq!(Failure::from_error(&error).to_string(), error.to_string());
    /// ```
    #[must_use]
    pub fn from_error(error: &(dyn Error + 'static)) -> Self {
        let mut text = error.to_string();
        // Limit the depth, because a faulty error could be its own source.
        for source in successors(error.source(), |error| (*error).source()).take(16) {
            let source = source.to_string();
            if !text.contains(&source) {
                let _ = write!(text, ": {source}");
            }
        }
        Failure { exhausted: Exhausted::of(error), ..Failure::of_text(text) }
    }

    fn of_text(mut text: String) -> Self {
        if text.len() > ERROR_BYTES {
            let kept = (ERROR_BYTES - GAP.len()) / 2;
            text.replace_range(
                text.floor_char_boundary(kept)..text.ceil_char_boundary(text.len() - kept),
                GAP,
            );
        }
        Failure { text, retry: Retry::AfterBackoff, exhausted: None }
    }

    fn with_retry(self, retry: Retry) -> Self {
        Failure { retry, exhausted: None, ..self }
    }

    /// Creates a failure that makes the task dead immediately, even if it has attempts left. The task doesn't
    /// run again unless you revive it.
    #[must_use]
    pub fn permanent(error: impl Into<Failure>) -> Self {
        error.into().with_retry(Retry::Never)
    }

    /// Creates a failure that retries the task after `delay` instead of the queue's backoff.
    ///
    /// This failure uses up an attempt, so the task becomes dead if it has none left.
    #[must_use]
    pub fn retry_after(delay: Duration, error: impl Into<Failure>) -> Self {
        error.into().with_retry(Retry::After(milliseconds(delay)))
    }

    /// Creates a failure that runs the task again after `delay`, without using up an attempt.
    ///
    /// Use this when nothing is wrong with the task, but it is too early to run it.
    #[must_use]
    pub fn postpone(delay: Duration, reason: impl Into<Failure>) -> Self {
        reason.into().with_retry(Retry::Postponed(milliseconds(delay)))
    }
}

/// An error that you can pass to [`Failure::new`], or return from a handler of
/// [`work`](crate::DistributedTaskQueue::work).
///
/// This includes everything that `?` converts into a [`Failure`], such as errors that are `Send` and `Sync`,
/// `anyhow::Error` and strings. It also includes a plain `Box<dyn Error>`, `format_args!` and `()`.
///
/// You never have to name `Via`. It only keeps the implementations from overlapping.
///
/// ```
/// # use atomix_collections::queue::Failure;
/// let error: Box<dyn std::error::Error> = "no such mailbox".into();
/// assert_eq!(Failure::new(error), Failure::new("no such mailbox"));
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be converted into a `Failure`",
    note = "use `Failure::from_error(&error)` if it implements `Error`, and `error.to_string()` otherwise"
)]
pub trait IntoFailure<Via> {
    /// Converts the error, keeping the messages of its sources.
    fn into_failure(self) -> Failure;
}

impl<E: Into<Failure>> IntoFailure<Failure> for E {
    fn into_failure(self) -> Failure {
        self.into()
    }
}

impl IntoFailure<()> for Box<dyn Error> {
    fn into_failure(self) -> Failure {
        Failure::from_error(&*self)
    }
}

impl IntoFailure<()> for fmt::Arguments<'_> {
    fn into_failure(self) -> Failure {
        Failure::of_text(self.to_string())
    }
}

impl IntoFailure<()> for &String {
    fn into_failure(self) -> Failure {
        Failure::of_text(self.clone())
    }
}

impl IntoFailure<()> for () {
    fn into_failure(self) -> Failure {
        Failure::of_text("the handler returned an error".into())
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::from_error(&*error.into())
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use atomix_resource::{CallError, NotDone, ResourceError, TransactionError};

    use super::*;
    use crate::{MapError, QueueError};

    #[derive(Debug, thiserror::Error)]
    #[error("the mail was not sent")]
    struct NotSent(#[source] io::Error);

    #[derive(Debug, thiserror::Error)]
    #[error(transparent)]
    struct Wrapper(QueueError);

    #[test]
    fn errors_of_common_types_keep_their_text() {
        let borrowed = String::from("refused");
        let not_sent = || NotSent(io::Error::other("refused"));
        assert_eq!(Failure::new(borrowed.as_str()).text, "refused");
        assert_eq!(Failure::new(&borrowed).text, "refused");
        assert_eq!(Failure::new(io::Error::other("refused")).text, "refused");
        assert_eq!(Failure::new(Box::<dyn Error>::from(not_sent())).text, "the mail was not sent: refused");
        assert_eq!(Failure::new(Box::<dyn Error + Send + Sync>::from("refused")).text, "refused");
        assert_eq!(Failure::permanent("no").into_failure(), Failure::permanent("no"));
        assert_eq!(Failure::new(Failure::permanent("no")), Failure::new("no"));
        assert_eq!(Failure::new(not_sent()), Failure::from_error(&not_sent()));
        assert_eq!(Failure::from(not_sent()).text, "the mail was not sent: refused");
    }

    #[test]
    fn a_long_error_keeps_its_beginning_and_its_end() {
        let text = Failure::new(format_args!("Traceback {} KeyError", "€".repeat(1_000))).text;
        assert_eq!(text, format!("Traceback {0}{GAP}{0} KeyError", "€".repeat(166)));
        assert_eq!(Failure::new("x".repeat(ERROR_BYTES)).text.len(), ERROR_BYTES);
    }

    #[test]
    fn only_a_lack_of_room_uses_no_attempt() {
        let over_quota = || ResourceError::NotDone(NotDone::OverQuota);
        let shortages = [
            Failure::new(QueueError::Full),
            Failure::new(Wrapper(QueueError::Full)),
            Failure::from(NotSent(io::Error::other(QueueError::Full))),
            Failure::from(ResourceError::with_effect_of(&QueueError::Full)),
            Failure::from(over_quota()),
            Failure::from(QueueError::Full),
            Failure::from(MapError::from(ResourceError::NotDone(NotDone::Full))),
            Failure::new(TransactionError::from(over_quota())),
            Failure::from(CallError::<String>::Resource(over_quota())),
            Failure::new(CallError::<u8>::Resource(over_quota())),
            Failure::new(Box::new(CallError::<&str>::Resource(over_quota()))),
            Failure::new(Box::<dyn Error>::from(Wrapper(QueueError::Full))),
            Failure::new(Box::<dyn Error + Send + Sync>::from(over_quota())),
            Failure::from_error(&Wrapper(over_quota().into())),
            Failure::from(QueueError::Full.after_steps("3 tasks were submitted")),
        ];
        assert!(shortages.iter().all(|failure| failure.exhausted.is_some()), "{shortages:?}");
        let others = [
            Failure::from(ResourceError::NotDone(NotDone::TooLarge)),
            Failure::from("the printer says: not done: the queue is full"),
            Failure::new(QueueError::Full.to_string()),
            Failure::new(CallError::Refused(over_quota().to_string())),
            Failure::from(ResourceError::with_effect_of(&MapError::EarlierMap("/the queue is full".into()))),
            Failure::new(ResourceError::Declined(QueueError::Full.to_string().into())),
            Failure::permanent(over_quota()),
        ];
        assert!(others.iter().all(|failure| failure.exhausted.is_none()), "{others:?}");
    }
}
