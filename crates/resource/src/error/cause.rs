//! Determines the cause of an error from its message, for errors that store nothing else.
//!
//! Some released variants, such as `atomix::Error::Refused`, hold nothing but a string. This module is the
//! only place that reads those strings. It compares the *whole* message with the messages that Atomix writes,
//! so a key, path or stored value inside a longer message can never match. Where an application chooses the
//! whole message, [`quoted_if_ambiguous`] keeps it from matching.

use std::error::Error;

use atomix_protocol::Index;
use atomix_session::NotDone;

use super::shortage::FullQueue;
use super::{NOT_DONE, PARTLY_DONE, REFUSED, SENT_AGAIN, UNKNOWN};
use crate::wire::fencing::FenceRefusal;

/// The message of `FenceError::Stale`, with the two token values left out. We can't refer to that type
/// directly, because its crate depends on this one.
const STALE_AT_FENCE: &str = "token  is out of date: a holder with token  has been here";

/// The error causes that applications or task queue workers need to recognize.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    FullQueue,
    FullDisks,
    OverQuota,
    Fenced,
}

impl Cause {
    /// Returns the cause that a complete error message reports.
    pub(crate) fn of_message(message: &str) -> Option<Cause> {
        match message.strip_prefix(PARTLY_DONE).or_else(|| message.strip_prefix(UNKNOWN)) {
            Some(reason) => Cause::of_interruption(reason),
            None => Cause::of_rejection(message),
        }
    }

    /// Extracts the cause from the string in a `PartlyDone` or `Unknown` error. The string may start by
    /// describing how far the call got, followed by a colon and the message of the step that failed.
    pub(crate) fn of_interruption(reason: &str) -> Option<Cause> {
        let reason = reason.strip_prefix(PARTLY_DONE).unwrap_or(reason);
        let reason = reason.strip_suffix(SENT_AGAIN).unwrap_or(reason);
        Cause::of_rejection(reason).or_else(|| Cause::of_rejection(reason.split_once(": ")?.1))
    }

    fn of_rejection(message: &str) -> Option<Cause> {
        if let Some(reason) = message.strip_prefix(REFUSED) {
            return is_fence_refusal(reason).then_some(Cause::Fenced);
        }
        if without_numbers(message) == STALE_AT_FENCE {
            return Some(Cause::Fenced);
        }
        let reason = message.strip_prefix(NOT_DONE).unwrap_or(message);
        [Cause::FullQueue, Cause::FullDisks, Cause::OverQuota]
            .into_iter()
            .find(|cause| cause.shortage().is_some_and(|error| error.to_string() == reason))
    }

    /// Returns the error that `Error::source` should report if this cause is a full queue, disk or quota.
    pub(crate) fn shortage(self) -> Option<&'static (dyn Error + 'static)> {
        match self {
            Cause::FullQueue => Some(&FullQueue),
            Cause::FullDisks => Some(&NotDone::Full),
            Cause::OverQuota => Some(&NotDone::OverQuota),
            Cause::Fenced => None,
        }
    }
}

fn is_fence_refusal(reason: &str) -> bool {
    use FenceRefusal::{LockDoesNotTell, NoSuchLock, NotAToken, OutOfDate, TooManyLocks};
    let out_of_date = OutOfDate { token: Index::ZERO, greatest: Index::ZERO };
    without_numbers(reason) == without_numbers(&out_of_date.to_string())
        || [NoSuchLock, NotAToken, TooManyLocks, LockDoesNotTell]
            .iter()
            .any(|known| known.to_string() == reason)
}

fn without_numbers(text: &str) -> String {
    text.replace(|letter: char| letter.is_ascii_digit(), "")
}

/// Puts an application's `text` in quotes if `prefix` followed by `text` would otherwise be mistaken for one
/// of the Atomix messages that this module recognizes.
pub(crate) fn quoted_if_ambiguous(prefix: &str, text: String) -> String {
    if Cause::of_message(&format!("{prefix}{text}")).is_some() { format!("\"{text}\"") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::EncodingError;
    use crate::{CallError, ResourceError, is_shortage};

    fn known_errors() -> Vec<(ResourceError, Cause)> {
        let refusals = [
            FenceRefusal::OutOfDate { token: Index(7), greatest: Index(u64::MAX) },
            FenceRefusal::NoSuchLock,
            FenceRefusal::NotAToken,
            FenceRefusal::TooManyLocks,
            FenceRefusal::LockDoesNotTell,
        ];
        let mut all = Vec::from_iter(refusals.map(|refusal| (ResourceError::Fenced(refusal), Cause::Fenced)));
        all.extend([
            (ResourceError::NotDone(NotDone::Full), Cause::FullDisks),
            (ResourceError::NotDone(NotDone::OverQuota), Cause::OverQuota),
            (ResourceError::Declined("not done: the queue is full".into()), Cause::FullQueue),
        ]);
        all
    }

    #[test]
    fn a_cause_survives_every_conversion_to_text() {
        for (error, cause) in known_errors() {
            let partly = ResourceError::PartlyDone(format!("3 keys were removed; the next step: {error}"));
            let converted = [&error, &partly].map(ResourceError::with_effect_of);
            for form in [error.clone().sent_again(), error, partly].into_iter().chain(converted) {
                assert_eq!(Cause::of_message(&form.to_string()), Some(cause), "{form}");
                assert_eq!(form.is_fenced(), cause == Cause::Fenced, "{form}");
                assert_eq!(is_shortage(&form), cause != Cause::Fenced, "{form}");
            }
        }
    }

    #[test]
    fn text_from_an_application_has_no_cause() {
        let messages = known_errors().into_iter().map(|(error, _)| error.to_string());
        let forms = |message: String| {
            let reason = message.split_once(": ").unwrap().1.to_owned();
            [format!("sorry: {message}"), format!("partly done: so far: {message}"), reason, message]
        };
        for text in messages.flat_map(forms) {
            let errors = [
                ResourceError::with_effect_of(&CallError::Refused(&text)),
                ResourceError::with_effect_of(&EncodingError::new(&text)),
                ResourceError::Refused(EncodingError::new(&text)),
                ResourceError::InUse(format!("/{text}")),
                ResourceError::BadPath(text.clone()),
            ];
            for error in errors {
                let partly =
                    ResourceError::PartlyDone(format!("3 keys were removed; the next step: {error}"));
                for form in [ResourceError::with_effect_of(&error), partly] {
                    assert!(!form.is_fenced() && !is_shortage(&form), "{form}");
                }
            }
        }
    }

    #[test]
    fn only_an_ambiguous_rejection_is_quoted() {
        let shown = |text| CallError::Refused(text).to_string();
        assert_eq!(shown("the queue is full"), "refused: the queue is full");
        assert_eq!(shown("the lock was deleted"), r#"refused: "the lock was deleted""#);
        assert!(ResourceError::with_effect_of(&CallError::Refused(FenceRefusal::NoSuchLock)).is_fenced());
    }
}
