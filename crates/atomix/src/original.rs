//! Finding the original error inside an [`Error`].

use std::any::Any;

use crate::Error;

impl Error {
    /// Returns the error that this one was converted from, if it has the type `T`.
    ///
    /// Use this method to handle one specific failure after `?` has converted it. `T` can be:
    ///
    /// - the error type of a handle, such as `QueueError` or `MapError`;
    /// - the error type of a custom resource, or its [`CallError`](crate::CallError);
    /// - [`TransactionError`](crate::TransactionError), or the error with which a resource rejected a write in
    ///   the transaction.
    ///
    /// A failure that isn't specific to one resource type, such as a timeout, is converted to its own variant.
    /// For example, `QueueError::Resource(error)` becomes `Error::Resource(error)`, so you must ask for a
    /// [`ResourceError`](crate::ResourceError). That includes a call that failed partway through, even if its
    /// last step found the queue full. `QueueError::Full` therefore always means that nothing was added.
    ///
    /// ```
    /// # #[cfg(feature = "collections")] {
    /// use atomix::QueueError;
    ///
    /// fn submit() -> Result<(), atomix::Error> {
    ///     Err(QueueError::Full)?
    /// }
    ///
    /// assert_eq!(submit().unwrap_err().downcast_ref(), Some(&QueueError::Full));
    /// # }
    /// ```
    #[must_use]
    pub fn downcast_ref<T: 'static>(&self) -> Option<&T> {
        let (inner, reason): (&dyn Any, _) = match self {
            Error::Refused(reason) => return reason.downcast_ref(),
            Error::Resource(error) => (error, error.reason()),
            Error::Transaction(error) => (error, error.reason()),
            Error::Lost(error) => (error, None),
            Error::StreamEnded(error) => (error, None),
            Error::Denied(error) => (error, None),
            Error::DifferentClusters(error) => (error, None),
            _ => return None,
        };
        inner.downcast_ref().or_else(|| reason?.downcast_ref())
    }

    /// Returns `true` if a write was rejected because its fencing token is no longer valid, usually because
    /// the lock, leadership, shard or task has a newer holder.
    ///
    /// Retrying with the same guard won't help, so you should stop the work that the guard protects. Use this
    /// method instead of matching on the variant, which differs between resources. It covers:
    ///
    /// - a write through the `fenced` handle of any resource, including a custom one;
    /// - a transaction that failed because the guard of a fenced write, or a guard that you passed to
    ///   [`require_held`](crate::Transaction::require_held), was no longer held;
    /// - a call with several steps, such as `remove_range`, that was rejected partway through (its effect is
    ///   *unknown*, whereas the others are *not done*);
    /// - a stale token that a `Fence` rejected.
    ///
    /// A former holder can also get errors for which this method returns `false`. If its session expired, its
    /// fenced handles fail with [`NotDone::SessionEnded`](crate::NotDone::SessionEnded), and `guard.run(..)`
    /// fails with [`Error::Lost`].
    ///
    /// ```
    /// # #[cfg(all(unix, feature = "tcp", feature = "collections", feature = "coordination"))]
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = atomix::Cluster::dev(1).await?;
    /// # let atomix = cluster.client().await?;
    /// let lock = atomix.lock("/jobs/nightly").await?;
    /// let first = lock.lock().await?;
    /// let reports = atomix.map::<String, u32>("/reports").await?.fenced(&first);
    /// first.unlock().await?;
    /// let second = lock.lock().await?;
    ///
    /// let error = atomix::Error::from(reports.put("nightly", &1).await.unwrap_err());
    /// assert!(error.is_fenced());
    /// # second.unlock().await?;
    /// # Ok(cluster.shutdown().await?) }
    /// # #[cfg(not(all(unix, feature = "tcp", feature = "collections", feature = "coordination")))]
    /// # fn main() {}
    /// ```
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        #[cfg(feature = "maps")]
        if let Some(crate::MapError::Fenced(_)) = self.downcast_ref() {
            return true;
        }
        #[cfg(feature = "coordination")]
        if let Some(crate::FenceError::Stale { .. }) = self.downcast_ref() {
            return true;
        }
        #[cfg(feature = "variables")]
        if let Some(crate::ValueError::Fenced(_)) = self.downcast_ref() {
            return true;
        }
        match self {
            Error::Refused(reason) => reason.is_fenced(),
            Error::Resource(error) => error.is_fenced(),
            Error::Transaction(error) => error.is_fenced(),
            _ => false,
        }
    }
}

#[cfg(all(
    test,
    feature = "collections",
    feature = "coordination",
    feature = "messaging",
    feature = "variables"
))]
mod tests {
    use std::fmt::{self, Debug};

    use atomix_collections::queue::Failure;
    use atomix_resource::is_shortage;

    use super::*;
    use crate::{
        BusError, CallError, Effect, EncodingError, FenceRefusal, GroupError, LockError, Lost, MapError,
        MessageError, NotDone, QueueError, ResourceError, ValueError,
    };

    /// A custom resource's error doesn't have to implement `Error` or `Debug`.
    #[derive(PartialEq)]
    struct SoldOut;

    impl fmt::Display for SoldOut {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            fmt::Display::fmt(&QueueError::Full, f)
        }
    }

    #[track_caller]
    fn check<E: Into<Error> + Clone + Debug + PartialEq + 'static>(original: E) {
        let error: Error = original.clone().into();
        assert_eq!(error.downcast_ref(), Some(&original));
        assert_eq!(error.downcast_ref::<std::num::ParseIntError>(), None);
    }

    #[test]
    fn the_original_error_survives_the_conversion_whatever_its_effect() {
        let reason = || EncodingError::new("r");
        check(QueueError::Full);
        check(QueueError::Unreadable { value: "1".into(), reason: reason().with_effect(Effect::Done) });
        check(MapError::Fenced(FenceRefusal::NoSuchLock));
        check(ValueError::Fenced(FenceRefusal::NoSuchLock));
        check(LockError::Broken);
        check(GroupError::Lost { may_have_run: true });
        check(BusError::TimedOut);
        check(BusError::UnreadableAnswer(reason()));
        check(MessageError::Unreadable(reason()));
        check(CallError::Refused(crate::Overflow));
        check(ResourceError::Deleted);
        check(Lost);
    }

    #[test]
    fn a_custom_error_is_kept_and_its_message_decides_nothing() {
        let error = Error::from(CallError::Refused(SoldOut));
        assert!(error.downcast_ref() == Some(&SoldOut));
        assert!(error.downcast_ref::<QueueError>().is_none() && !is_shortage(&error));
        let fenced = Error::from(MapError::Fenced(FenceRefusal::NoSuchLock));
        assert!(fenced.is_fenced() && !Error::Refused(fenced.to_string().into()).is_fenced());
    }

    #[test]
    fn a_shortage_reaches_the_worker_through_every_wrapper() {
        #[derive(Debug, thiserror::Error)]
        enum Own {
            #[error(transparent)]
            Transparent(Error),
            #[error("can't send the order")]
            Source(#[source] Error),
        }
        let shortages: [Error; 3] =
            [QueueError::Full.into(), NotDone::OverQuota.into(), crate::queue::op::Rejected::Full.into()];
        for (error, is_full) in shortages.map(|error| (error, true)).into_iter().chain([(Lost.into(), false)])
        {
            let failures = [
                Failure::from(error.clone()),
                Failure::new(anyhow::Error::from(error.clone()).context("in a handler")),
                Failure::new(Box::<dyn std::error::Error>::from(error.clone())),
                Failure::new(Own::Transparent(error.clone())),
                Failure::new(Own::Source(error)),
            ];
            for failure in failures {
                // Only a shortage makes a failure differ from one that has just its message.
                assert_eq!(failure != Failure::new(failure.to_string()), is_full, "{failure}");
            }
        }
    }
}
