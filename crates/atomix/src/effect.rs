//! Finding the `Effect` of a type-erased error.

use std::error::Error as StdError;
use std::io;
use std::iter::successors;
use std::sync::Arc;

use crate::{Effect, Error, HasEffect, NotDone, resource};

type AnyError = dyn StdError + 'static;

/// The maximum number of errors to examine in a source chain. A limit is needed because a faulty error could
/// be its own source.
const MAX_DEPTH: usize = 64;

impl Error {
    /// Returns the effect of an Atomix error that is wrapped in another error, such as `anyhow::Error` or
    /// `Box<dyn Error>`.
    ///
    /// This function follows the error's `source()` chain, so it also works with custom error types. It
    /// returns the effect of the outermost Atomix error in the chain. That effect describes only the call
    /// that failed, and says nothing about calls that your function made before it.
    ///
    /// ```
    /// use atomix::{Effect, Error, NotDone, ResourceError};
    ///
    /// let error = anyhow::Error::from(ResourceError::NotDone(NotDone::Busy)).context("can't count the visit");
    /// assert_eq!(Error::effect_of(&*error), Some(Effect::NotDone));
    /// assert_eq!(Error::effect_of(&*anyhow::anyhow!("the printer is on fire")), None);
    /// ```
    ///
    /// A result of `None` means that the chain contains no Atomix error. You must not treat it as *not done*.
    ///
    /// If you use thiserror, mark the wrapped Atomix error with `#[source]`. This function can't find an
    /// error that is hidden behind `#[error(transparent)]`.
    #[must_use]
    pub fn effect_of(error: &(dyn StdError + 'static)) -> Option<Effect> {
        successors(Some(error), |error| cause_of(*error)).take(MAX_DEPTH).find_map(own_effect)
    }
}

fn cause_of(error: &AnyError) -> Option<&AnyError> {
    // `io::Error::source` skips the wrapped error and returns that error's source, so unwrap it explicitly.
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}

fn own_effect(error: &AnyError) -> Option<Effect> {
    // Ignore these two errors. They can also be the `source` of an error from a call that ran out of space
    // partway through, so they don't prove that the call had no effect.
    if matches!(error.downcast_ref(), Some(NotDone::Full | NotDone::OverQuota)) {
        return None;
    }
    let by_type = TYPES.iter().copied().flatten().find_map(|effect_as| effect_as(error));
    by_type.or_else(|| atomix_resource::effect_of_call_error(error))
}

fn effect_as<E: StdError + HasEffect + 'static>(error: &AnyError) -> Option<Effect> {
    let boxed = || error.downcast_ref::<Box<E>>().map(Box::as_ref);
    let shared = || error.downcast_ref::<Arc<E>>().map(Arc::as_ref);
    error.downcast_ref::<E>().or_else(boxed).or_else(shared).map(E::effect)
}

type Downcast = fn(&AnyError) -> Option<Effect>;

/// A downcast function for each error type that Atomix calls return, grouped by Cargo feature.
const TYPES: &[&[Downcast]] = &[
    &[
        effect_as::<Error>,
        effect_as::<NotDone>,
        effect_as::<crate::Denial>,
        effect_as::<crate::EncodingError>,
        effect_as::<crate::FenceRefusal>,
        effect_as::<crate::Lost>,
        effect_as::<crate::ParseError>,
        effect_as::<crate::ResourceError>,
        effect_as::<crate::StreamEnd>,
        effect_as::<crate::TransactionError>,
        effect_as::<resource::grant::Denied>,
        effect_as::<atomix_client::ClientError>,
        effect_as::<atomix_protocol::change::ChangeRefused>,
        effect_as::<atomix_protocol::change::TransferRefused>,
        effect_as::<atomix_session::SessionError>,
    ],
    #[cfg(all(unix, feature = "file"))]
    &[effect_as::<crate::backup::BackupError>],
    #[cfg(feature = "maps")]
    &[
        effect_as::<crate::MapError>,
        effect_as::<crate::WatchEnd>,
        effect_as::<crate::collections::Unreadable>,
    ],
    #[cfg(feature = "queues")]
    &[effect_as::<crate::QueueError>],
    #[cfg(feature = "cron")]
    &[effect_as::<crate::queue::ScheduleError>],
    #[cfg(feature = "coordination")]
    &[
        effect_as::<crate::FenceError>,
        effect_as::<crate::GroupError>,
        effect_as::<crate::LockError>,
        effect_as::<crate::RateLimitError>,
        effect_as::<crate::shards::ShardsError>,
    ],
    #[cfg(feature = "messaging")]
    &[effect_as::<crate::BusError>, effect_as::<crate::JournalError>, effect_as::<crate::MessageError>],
    #[cfg(feature = "variables")]
    &[effect_as::<crate::ValueError>],
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ResourceError;

    #[derive(Debug, thiserror::Error)]
    enum Wrapper {
        #[error("wrapped")]
        Source(#[source] Box<Error>),
        #[error(transparent)]
        Transparent(Error),
        #[error("its own source")]
        Cycle(#[source] &'static Wrapper),
    }

    #[test]
    fn a_shortage_does_not_make_a_partly_done_call_not_done() {
        let reason =
            crate::Reason::interrupted("halfway".into(), &ResourceError::NotDone(NotDone::OverQuota));
        let error = Error::from(ResourceError::PartlyDone(reason));
        assert!(error.source().is_some());
        assert_eq!(Error::effect_of(&Wrapper::Source(error.clone().into())), Some(Effect::Unknown));
        assert_eq!(Error::effect_of(&io::Error::other(Arc::new(error.clone()))), Some(Effect::Unknown));
        assert_eq!(Error::effect_of(&Wrapper::Transparent(error)), None);
    }

    #[test]
    fn the_error_of_an_own_resource_has_its_effect_and_prints_its_message_once() {
        let refused = crate::CallError::Refused("sold out");
        assert_eq!(Error::effect_of(&Arc::new(Box::new(refused))), Some(Effect::NotDone));
        let unknown =
            anyhow::Error::from(crate::CallError::<String>::from(ResourceError::Unknown("lost".into())));
        assert_eq!(Error::effect_of(&*unknown), Some(Effect::Unknown));
        assert_eq!(format!("{unknown:#}"), unknown.to_string());
    }

    #[test]
    fn a_foreign_error_has_no_effect() {
        static CYCLE: Wrapper = Wrapper::Cycle(&CYCLE);
        assert_eq!(Error::effect_of(&CYCLE), None);
        assert_eq!(Error::effect_of(&io::Error::other("not done: timed out")), None);
    }
}
