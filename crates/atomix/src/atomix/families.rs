//! Methods that open the built-in resources, and conversions from those resources' errors.
//!
//! The resources are grouped into *families*, such as collections, each of which has its own Cargo feature.

#[cfg(feature = "maps")]
mod maps {
    use atomix_collections::{DistributedMap, DistributedMultiMap, DistributedSet, MapError, WatchEnd};
    use atomix_resource::ResourceError;
    use atomix_resource::stream::StreamEnd;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::{Atomix, Error};

    /// # Maps and sets
    impl Atomix {
        /// Opens the [map](crate::collections::map) at `path`, creating it if it doesn't exist.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn map<K, V>(&self, path: &str) -> Result<DistributedMap<K, V>, Error>
        where
            K: Serialize + DeserializeOwned,
            V: Serialize + DeserializeOwned,
        {
            self.get(path).await
        }

        /// Opens the [set](crate::collections::set) at `path`, creating it if it doesn't exist.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn set<T>(&self, path: &str) -> Result<DistributedSet<T>, Error> {
            self.get(path).await
        }

        /// Opens the [multimap](crate::collections::multimap) at `path`, creating it if it doesn't exist.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn multimap<K, V>(&self, path: &str) -> Result<DistributedMultiMap<K, V>, Error> {
            self.get(path).await
        }
    }

    impl From<MapError> for Error {
        fn from(error: MapError) -> Self {
            match error {
                MapError::Resource(error) => Error::Resource(error),
                other => Error::with_effect_of(&other),
            }
        }
    }

    impl From<WatchEnd> for Error {
        fn from(end: WatchEnd) -> Self {
            match end {
                WatchEnd::Lagged => Error::StreamEnded(StreamEnd::Lagged),
                WatchEnd::SessionEnded => Error::SessionEnded,
                WatchEnd::Deleted => Error::Resource(ResourceError::Deleted),
                WatchEnd::Undecodable => Error::Resource(ResourceError::Undecodable),
                WatchEnd::Unread(error) | WatchEnd::RecoveryBlocked(error) => Error::Resource(error),
                other => Error::with_effect_of(&other),
            }
        }
    }
}

#[cfg(feature = "queues")]
mod queues {
    use atomix_collections::queue::QueueSettings;
    use atomix_collections::{DistributedQueue, DistributedTaskQueue, QueueError};
    use atomix_resource::Sharing;

    use crate::{Atomix, Error};

    /// # Queues
    impl Atomix {
        /// Opens the [queue](crate::queue) at `path`, creating it if it doesn't exist.
        ///
        /// You take items from this queue in your own loop. If you want workers that run and retry jobs for
        /// you, use [`Atomix::task_queue`] instead.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn queue<T>(&self, path: &str) -> Result<DistributedQueue<T>, Error> {
            self.get(path).await
        }

        /// Opens the [task queue](crate::queue) at `path`, creating it with the given settings if it doesn't
        /// exist.
        ///
        /// To change the settings of an existing queue, open it with [`Atomix::get`] and call
        /// [`DistributedTaskQueue::configure`].
        ///
        /// # Errors
        /// Fails if the queue already exists with different settings, and for the same reasons as
        /// [`Atomix::get`].
        pub async fn task_queue<T>(
            &self,
            path: &str,
            settings: QueueSettings,
        ) -> Result<DistributedTaskQueue<T>, Error> {
            self.open(path, &Some(settings), Sharing::Shared).await
        }
    }

    impl From<QueueError> for Error {
        fn from(error: QueueError) -> Self {
            match error {
                QueueError::Resource(error) => Error::Resource(error),
                QueueError::Ended(end) => Error::StreamEnded(end),
                other => Error::with_effect_of(&other),
            }
        }
    }
}

#[cfg(feature = "coordination")]
mod coordination {
    use atomix_coordination::shards::{DistributedShards, Layout, ShardsError};
    use atomix_coordination::{
        DistributedBarrier, DistributedCountDownLatch, DistributedLeaderElection, DistributedLock,
        DistributedMembershipGroup, DistributedRateLimiter, DistributedReadWriteLock, DistributedSemaphore,
        FenceError, GroupError, LockError, Rate, RateLimitError,
    };
    use atomix_resource::Sharing;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::{Atomix, Error};

    /// # Coordination
    impl Atomix {
        /// Opens the [lock](crate::coordination::lock) at `path`, creating it if it doesn't exist.
        ///
        /// Opening a lock doesn't acquire it. To do that, call [`DistributedLock::lock`] on the returned
        /// handle.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn lock(&self, path: &str) -> Result<DistributedLock, Error> {
            self.get(path).await
        }

        /// Opens the [election](crate::coordination::election) at `path`, creating it if it doesn't exist.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn election(&self, path: &str) -> Result<DistributedLeaderElection, Error> {
            self.get(path).await
        }

        /// Opens the [shards](crate::coordination::shards) at `path`, creating them if they don't exist.
        ///
        /// `layout` is either the number of shards or [a list of their names](Layout::names). `M` is the type
        /// of the data that each shard member provides. To open existing shards without specifying their
        /// layout, use [`Atomix::get`].
        ///
        /// # Errors
        /// Fails if the shards were created with a different layout. This check no longer applies once the
        /// layout has been [changed](DistributedShards::set_layout). Also fails for the same reasons as
        /// [`Atomix::get`].
        pub async fn shards<M>(
            &self,
            path: &str,
            layout: impl Into<Layout>,
        ) -> Result<DistributedShards<M>, Error> {
            let layout = layout.into();
            self.open_with(|session| DistributedShards::open(session, path, layout.clone())).await
        }

        /// Opens the [group](crate::coordination::group) at `path`, creating it if it doesn't exist.
        ///
        /// `M` is the type of the data that each group member provides.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn group<M>(&self, path: &str) -> Result<DistributedMembershipGroup<M>, Error>
        where
            M: Serialize + DeserializeOwned,
        {
            self.get(path).await
        }

        /// Opens the [read-write lock](crate::coordination::read_write_lock) at `path`, creating it if it
        /// doesn't exist.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn read_write_lock(&self, path: &str) -> Result<DistributedReadWriteLock, Error> {
            self.get(path).await
        }

        /// Opens the [semaphore](crate::coordination::semaphore) at `path`, creating it with the given number
        /// of permits if it doesn't exist.
        ///
        /// # Errors
        /// Fails if the semaphore was created with a different number of permits. This check no longer
        /// applies once the number has been [changed](DistributedSemaphore::set_permits). Also fails for the
        /// same reasons as [`Atomix::get`].
        pub async fn semaphore(&self, path: &str, permits: u32) -> Result<DistributedSemaphore, Error> {
            self.open(path, &Some(permits), Sharing::Shared).await
        }

        /// Opens the semaphore at `path` regardless of how many permits it has, creating it with `permits`
        /// permits if it doesn't exist.
        ///
        /// Use this method instead of [`Atomix::semaphore`] when a new version of your application changes
        /// the number of permits. The new version can run these two lines at startup, even while instances of
        /// the old version are still running:
        ///
        /// ```
        /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
        /// # let cluster = atomix::Cluster::dev(1).await?;
        /// # let atomix = cluster.client().await?;
        /// # let _former = atomix.semaphore("/downloads", 3).await?;
        /// let downloads = atomix.semaphore_as_is("/downloads", 5).await?;
        /// downloads.set_permits(5).await?;
        /// # assert_eq!(downloads.available().await?, 5);
        /// # Ok(()) }
        /// ```
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn semaphore_as_is(&self, path: &str, permits: u32) -> Result<DistributedSemaphore, Error> {
            self.open_with(|session| DistributedSemaphore::open_as_is(session, path, permits)).await
        }

        /// Opens the [rate limiter](crate::coordination::rate_limiter) at `path`, creating it if it doesn't
        /// exist. The calls of the returned handle use `rate`, and other handles may use other rates.
        ///
        /// # Errors
        /// Fails if the rate is [invalid](Rate::check), and for the same reasons as [`Atomix::get`]. During
        /// an upgrade from a version before 0.2.0, it fails with
        /// [`UnknownKind`](crate::ResourceError::UnknownKind) until the upgrade is finished.
        pub async fn rate_limiter(&self, path: &str, rate: Rate) -> Result<DistributedRateLimiter, Error> {
            rate.check(1)?;
            Ok(self.get::<DistributedRateLimiter>(path).await?.with_rate(rate))
        }

        /// Opens the [barrier](crate::coordination::barrier) at `path`, creating it for the given number of
        /// parties if it doesn't exist.
        ///
        /// # Errors
        /// Fails if the barrier already exists with a different number of parties, and for the same reasons
        /// as [`Atomix::get`].
        pub async fn barrier(&self, path: &str, parties: u32) -> Result<DistributedBarrier, Error> {
            self.open(path, &Some(parties), Sharing::Shared).await
        }

        /// Opens the [latch](crate::coordination::latch) at `path`, creating it with the given count if it
        /// doesn't exist.
        ///
        /// # Errors
        /// Fails if the latch was created with a different count, and for the same reasons as
        /// [`Atomix::get`].
        pub async fn latch(&self, path: &str, count: u64) -> Result<DistributedCountDownLatch, Error> {
            self.open(path, &Some(count), Sharing::Shared).await
        }
    }

    impl From<GroupError> for Error {
        fn from(error: GroupError) -> Self {
            match error {
                GroupError::Resource(error) => Error::Resource(error),
                other => Error::with_effect_of(&other),
            }
        }
    }

    impl From<ShardsError> for Error {
        fn from(error: ShardsError) -> Self {
            match error {
                ShardsError::Resource(error) => Error::Resource(error),
                other => Error::with_effect_of(&other),
            }
        }
    }

    impl From<RateLimitError> for Error {
        fn from(error: RateLimitError) -> Self {
            match error {
                RateLimitError::Resource(error) => Error::Resource(error),
                other => Error::with_effect_of(&other),
            }
        }
    }

    impl From<FenceError> for Error {
        fn from(refusal: FenceError) -> Self {
            Error::with_effect_of(&refusal)
        }
    }

    impl From<LockError> for Error {
        fn from(error: LockError) -> Self {
            match error {
                LockError::Resource(error) => Error::Resource(error),
                other => Error::with_effect_of(&other),
            }
        }
    }
}

#[cfg(feature = "messaging")]
mod messaging {
    use atomix_messaging::{
        BusError, DistributedJournal, DistributedMessageBus, DistributedTopic, JournalError, MessageError,
        Retention,
    };
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::{Atomix, Error};

    /// # Messaging
    impl Atomix {
        /// Opens the [topic](crate::messaging::topic) at `path`, creating it if it doesn't exist.
        ///
        /// `T` is the type of the topic's messages.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn topic<T>(&self, path: &str) -> Result<DistributedTopic<T>, Error>
        where
            T: Serialize + DeserializeOwned,
        {
            self.get(path).await
        }

        /// Opens the [journal](crate::messaging::journal) at `path`, creating it with `retention` if it doesn't
        /// exist. To open an existing journal without knowing its retention, call [`Atomix::get`].
        ///
        /// # Errors
        /// Fails if the retention is [invalid](Retention::check), and for the same reasons as
        /// [`Atomix::get`]. Also fails if the journal was created with another retention, unless that was
        /// later [changed](DistributedJournal::set_retention). During an upgrade from a version before 0.3.0,
        /// it fails with [`UnknownKind`](crate::ResourceError::UnknownKind) until the upgrade is finished.
        #[doc(alias = "stream")]
        pub async fn journal<T>(
            &self,
            path: &str,
            retention: Retention,
        ) -> Result<DistributedJournal<T>, Error>
        where
            T: Serialize + DeserializeOwned,
        {
            retention.check()?;
            self.open_with(|session| DistributedJournal::open(session, path, retention)).await
        }

        /// Opens the [message bus](crate::messaging::bus) at `path`, creating it if it doesn't exist.
        ///
        /// The bus uses this client's transport for its direct connections to other clients.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn bus(&self, path: &str) -> Result<DistributedMessageBus, Error> {
            let session = self.session().await?;
            Ok(DistributedMessageBus::find_on(self.host(), &session, path, self.transport()).await?)
        }
    }

    impl From<BusError> for Error {
        fn from(error: BusError) -> Self {
            match error {
                BusError::Resource(error) => Error::Resource(error),
                other => Error::with_effect_of(&other),
            }
        }
    }

    impl From<JournalError> for Error {
        fn from(error: JournalError) -> Self {
            match error {
                JournalError::Resource(error) => Error::Resource(error),
                JournalError::Transaction(error) => error.into(),
                other => Error::with_effect_of(&other),
            }
        }
    }

    impl From<MessageError> for Error {
        fn from(error: MessageError) -> Self {
            match error {
                MessageError::Ended(end) => Error::StreamEnded(end),
                other => Error::with_effect_of(&other),
            }
        }
    }
}

#[cfg(feature = "variables")]
mod variables {
    use atomix_variables::{DistributedIdGenerator, DistributedLong, DistributedValue, ValueError};

    use crate::{Atomix, Error};

    /// # Variables
    impl Atomix {
        /// Opens the [value](crate::variables::value) at `path`, creating it if it doesn't exist.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn value<T>(&self, path: &str) -> Result<DistributedValue<T>, Error> {
            self.get(path).await
        }

        /// Opens the [counter](crate::variables::long) at `path`, creating it if it doesn't exist.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn long(&self, path: &str) -> Result<DistributedLong, Error> {
            self.get(path).await
        }

        /// Opens the [ID generator](crate::variables::ids) at `path`, creating it if it doesn't exist.
        ///
        /// # Errors
        /// Fails for the same reasons as [`Atomix::get`].
        pub async fn ids(&self, path: &str) -> Result<DistributedIdGenerator, Error> {
            self.get(path).await
        }
    }

    impl From<ValueError> for Error {
        fn from(error: ValueError) -> Self {
            match error {
                ValueError::Resource(error) => Error::Resource(error),
                ValueError::Ended(end) => Error::StreamEnded(end),
                other => Error::with_effect_of(&other),
            }
        }
    }
}
