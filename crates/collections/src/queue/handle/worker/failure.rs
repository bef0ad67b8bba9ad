//! The error that a handler returns, and the conversions to it from other error types.

use std::any::{TypeId, type_name};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{self, Display, Write};
use std::iter::successors;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, ptr};

use atomix_resource::shortage::{FullQueue, named_in};
use atomix_resource::{CallError, ResourceError, TransactionError, is_shortage};

use crate::map::MapError;
use crate::queue::error::QueueError;
use crate::queue::op::{ERROR_BYTES, Retry};
use crate::queue::settings::milliseconds;

/// The marker that replaces the middle of an error message that is too long.
const GAP: &str = "\n[...]\n";

/// A function that casts a type-erased pointer back to a specific error type, and returns it as a
/// `dyn Error`.
type Cast = fn(*const ()) -> *const (dyn Error + 'static);

/// The error types that were registered with [`Failure::recognize`]. Other crates have to register their
/// types because this crate can't refer to them directly.
static REGISTERED_TYPES: Mutex<BTreeMap<TypeId, Cast>> = Mutex::new(BTreeMap::new());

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exhausted {
    Queue,
    QuotaOrDisk,
}

impl Exhausted {
    fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut chain = successors(Some(error), |error| (*error).source()).take(16);
        let is_queue = chain.any(|error| error.is::<FullQueue>());
        is_shortage(error).then_some(if is_queue { Exhausted::Queue } else { Exhausted::QuotaOrDisk })
    }
}

/// Returns whether `E` is a [`CallError`], possibly behind references, a `Box` or an `Arc`. The check
/// compares type names, because the type parameter of the `CallError` could be anything.
fn is_call_error<E>() -> bool {
    fn outer_name<T>() -> Option<&'static str> {
        type_name::<T>().split('<').next()
    }
    let pointers = [outer_name::<Box<()>>(), outer_name::<Arc<()>>()];
    let mut names = type_name::<E>().split('<').map(|name| name.trim_start_matches('&'));
    names.find(|name| !pointers.contains(&Some(name))) == outer_name::<CallError<()>>()
}

impl Failure {
    /// Creates a failure from any value that implements `Display`. The task is retried after its backoff if
    /// it has attempts left.
    ///
    /// A message longer than 1,024 bytes is shortened by removing its middle. The end is kept because a
    /// traceback has its cause on the last line.
    ///
    /// This function recognizes a full quota, disk or queue in Atomix's own errors, including a custom
    /// resource's [`CallError`], and in a `Box<dyn Error>`.
    /// For an `anyhow::Error` or a custom error type, you should use `?` or `Failure::from` instead, because
    /// they also examine the error's sources.
    #[must_use]
    pub fn new(error: impl Display) -> Self {
        fn exhausted<E>(error: &E, text: &str) -> Option<Exhausted> {
            if is_call_error::<E>() {
                Exhausted::of(named_in(text)?)
            } else {
                Failure::of_known(error)?.exhausted
            }
        }
        let text = error.to_string();
        Failure { exhausted: exhausted(&error, &text), ..Failure::of_text(text) }
    }

    /// Registers the error type `E`, so that [`Failure::new`] and `work` can examine errors of that type and
    /// their sources.
    ///
    /// # Safety
    /// `E` must not contain any lifetime, not even `'static`. Types are compared without their lifetimes, so
    /// an `E<'a>` would be treated as an `E<'static>`, whose methods could hold on to the borrowed data.
    #[doc(hidden)]
    #[expect(unsafe_code, reason = "a trait bound can't express that a type has no lifetime parameters")]
    pub unsafe fn recognize<E: Error + 'static>() {
        fn cast<K: Error + 'static>(error: *const ()) -> *const (dyn Error + 'static) {
            error.cast::<K>()
        }
        REGISTERED_TYPES.lock().unwrap_or_else(PoisonError::into_inner).insert(TypeId::of::<E>(), cast::<E>);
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

    fn with_sources(error: &(dyn Error + 'static)) -> Self {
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

    /// Converts an error returned by a handler of [`work`](crate::DistributedTaskQueue::work). That method
    /// was released without a bound on the error type, so only common and registered types can be recognized.
    pub(super) fn of_any<E>(error: &E) -> Self {
        Failure::of_known(error).unwrap_or_else(|| {
            Failure::new(format_args!(
                "an error of type `{}`; return a `Failure` to preserve the error message",
                type_name::<E>()
            ))
        })
    }

    #[expect(
        unsafe_code,
        reason = "`Any` requires a `'static` type, and adding that bound would break existing applications"
    )]
    fn of_known<E>(error: &E) -> Option<Self> {
        /// Calls `convert` if `E` and `K` are the same type, ignoring lifetimes.
        ///
        /// # Safety
        /// The lifetimes in `E` may be shorter than those in `K`, so `convert` must not keep anything that it
        /// borrows from the error.
        unsafe fn if_is<E, K: 'static>(error: &E, convert: fn(&K) -> Failure) -> Option<Failure> {
            // SAFETY: `E` and `K` differ only in their lifetimes, if at all, and those lifetimes outlive this
            // call.
            (typeid::of::<E>() == TypeId::of::<K>())
                .then(|| convert(unsafe { &*ptr::from_ref(error).cast::<K>() }))
        }
        // SAFETY: each conversion copies what it needs from the error, and keeps no references to it.
        let known = unsafe {
            if_is(error, Failure::clone)
                .or_else(|| if_is(error, |text: &&str| Failure::of_text((*text).to_owned())))
                .or_else(|| if_is(error, |text: &String| Failure::of_text(text.clone())))
                .or_else(|| if_is(error, |error: &io::Error| Failure::with_sources(error)))
                .or_else(|| if_is(error, |error: &CallError<String>| Failure::with_sources(error)))
                .or_else(|| if_is(error, |error: &MapError| Failure::with_sources(error)))
                .or_else(|| if_is(error, |error: &QueueError| Failure::with_sources(error)))
                .or_else(|| if_is(error, |error: &ResourceError| Failure::with_sources(error)))
                .or_else(|| if_is(error, |error: &TransactionError| Failure::with_sources(error)))
                .or_else(|| if_is::<E, Box<dyn Error>>(error, |error| Failure::with_sources(&**error)))
                .or_else(|| {
                    if_is::<E, Box<dyn Error + Send + Sync>>(error, |error| Failure::with_sources(&**error))
                })
        };
        known.or_else(|| {
            let cast =
                *REGISTERED_TYPES.lock().unwrap_or_else(PoisonError::into_inner).get(&typeid::of::<E>())?;
            // SAFETY: `cast` was registered for `E`, which contains no lifetimes, so the result points to
            // `error` and has the correct type.
            Some(Failure::with_sources(unsafe { &*cast(ptr::from_ref(error).cast()) }))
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
    use atomix_resource::NotDone;

    use super::*;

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
    }

    #[test]
    fn a_long_error_keeps_its_beginning_and_its_end() {
        let text = Failure::new(format_args!("Traceback {} KeyError", "€".repeat(1_000))).text;
        assert_eq!(text, format!("Traceback {0}{GAP}{0} KeyError", "€".repeat(166)));
        assert_eq!(Failure::new("x".repeat(ERROR_BYTES)).text.len(), ERROR_BYTES);
    }

    #[test]
    #[expect(unsafe_code, reason = "the test registers a type")]
    fn only_a_lack_of_room_uses_no_attempt() {
        let over_quota = || ResourceError::NotDone(NotDone::OverQuota);
        // SAFETY: the type has no lifetime.
        unsafe { Failure::recognize::<Wrapper>() };
        let shortages = [
            Failure::new(QueueError::Full),
            Failure::of_any(&Wrapper(QueueError::Full)),
            Failure::from(NotSent(io::Error::other(QueueError::Full))),
            Failure::from(ResourceError::with_effect_of(&QueueError::Full)),
            Failure::from(over_quota()),
            Failure::from(QueueError::Full),
            Failure::from(MapError::from(ResourceError::NotDone(NotDone::Full))),
            Failure::of_any(&TransactionError::from(over_quota())),
            Failure::from(CallError::<String>::Resource(over_quota())),
            Failure::new(CallError::<u8>::Resource(over_quota())),
            Failure::new(Box::new(&CallError::<&str>::Resource(over_quota()))),
        ];
        assert!(shortages.iter().all(|failure| failure.exhausted.is_some()), "{shortages:?}");
        let others = [
            Failure::from(ResourceError::NotDone(NotDone::TooLarge)),
            Failure::from("the printer says: not done: the queue is full"),
            Failure::new(QueueError::Full.to_string()),
            Failure::new(CallError::Refused(over_quota().to_string())),
            Failure::from(ResourceError::with_effect_of(&MapError::EarlierMap("/the queue is full".into()))),
            Failure::permanent(over_quota()),
        ];
        assert!(others.iter().all(|failure| failure.exhausted.is_none()), "{others:?}");
    }
}
