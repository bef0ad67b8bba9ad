//! The client-side handle for a counter.

use std::sync::Arc;

use atomix_resource::fencing::Fencing;
use atomix_resource::idempotency::{Keyable, KeyedRequest};
use atomix_resource::{
    CallError, Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, ValueWatch, WatchEvent,
    open,
};

use super::op::{Add, Get, LongEvent, Overflow, Set, Unwatch, Watch};
use super::state::Long;

/// A handle to a replicated counter, which holds an `i64` that clients can change atomically.
///
/// Call `atomix.long(path)` to get a handle. See the [module documentation](crate::long) for guarantees and
/// an example.
///
/// Cloning a handle is cheap, and all clones share the same open counter. Each method submits its operation
/// as soon as you call it, without waiting for the future to be polled.
#[derive(Clone, Debug)]
pub struct DistributedLong {
    handle: Handle<Long>,
    /// The handle for commands that change the counter. Unlike `handle`, it may carry a fencing token or an
    /// idempotency key.
    pub(super) writer: Handle<Long>,
    consistency: Consistency,
}

/// # Counting and reading
impl DistributedLong {
    /// Atomically adds `delta` to the counter and returns the new value.
    ///
    /// # Errors
    /// Fails with [`CallError::Refused`], containing [`Overflow`], if the result doesn't fit in an `i64`.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn add_and_get(
        &self,
        delta: i64,
    ) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        let add = self.writer.command(&Add { delta });
        async move { add.await?.1.map_err(CallError::Refused) }
    }

    /// Atomically adds one to the counter and returns the new value.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLong::add_and_get`].
    pub fn increment_and_get(&self) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        self.add_and_get(1)
    }

    /// Atomically subtracts one from the counter and returns the new value.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLong::add_and_get`].
    pub fn decrement_and_get(&self) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        self.add_and_get(-1)
    }

    /// Returns the counter's current value.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get(&self) -> impl Future<Output = Result<i64, ResourceError>> + Send + use<> {
        self.handle.query(&Get {}, self.consistency).reply()
    }

    /// Sets the counter to `value`.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn set(&self, value: i64) -> impl Future<Output = Result<(), ResourceError>> + Send + use<> {
        let set = self.get_and_set(value);
        async move { set.await.map(drop) }
    }

    /// Atomically sets the counter to `new` if its current value is `old`. Returns `true` if the counter was
    /// set.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn compare_and_set(
        &self,
        old: i64,
        new: i64,
    ) -> impl Future<Output = Result<bool, ResourceError>> + Send + use<> {
        let set = self.writer.command(&Set { value: new, when: Some(old) });
        async move { Ok(set.await?.1 == old) }
    }

    /// Starts watching the counter, and returns a stream that yields its current value and then each new
    /// value.
    #[doc = example!(r#"
let stock = DistributedLong::open(&session, "/stock").await?;
let mut numbers = stock.watch().await?;
stock.add_and_get(5).await?;
assert_eq!((numbers.next().await?, numbers.next().await?), (0, 5));
"#)]
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn watch(&self) -> impl Future<Output = Result<ValueWatch<i64>, ResourceError>> + Send + use<> {
        ValueWatch::start::<_, _, Unwatch>(&self.handle, &Watch {}, |event| match event {
            LongEvent::Value(value) => WatchEvent::Value(value),
            LongEvent::Deleted => WatchEvent::End,
        })
    }
}

/// # Writes that return the previous value
impl DistributedLong {
    /// Atomically adds `delta` to the counter and returns the previous value.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLong::add_and_get`].
    pub fn get_and_add(
        &self,
        delta: i64,
    ) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        let add = self.add_and_get(delta);
        async move { Ok(add.await? - delta) }
    }

    /// Atomically adds one to the counter and returns the previous value.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLong::add_and_get`].
    pub fn get_and_increment(&self) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        self.get_and_add(1)
    }

    /// Atomically subtracts one from the counter and returns the previous value.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLong::add_and_get`].
    pub fn get_and_decrement(&self) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        self.get_and_add(-1)
    }

    /// Atomically sets the counter to `value` and returns the previous value.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn get_and_set(&self, value: i64) -> impl Future<Output = Result<i64, ResourceError>> + Send + use<> {
        self.writer.command(&Set { value, when: None }).reply()
    }
}

/// # Fencing and other handle options
impl DistributedLong {
    /// Returns a handle to the same counter that sends `guard`'s fencing token with every write.
    ///
    /// Once the lock has a newer holder, writes through the returned handle fail with
    /// [`ResourceError::Fenced`]. See [`Handle::fenced`] for details.
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        DistributedLong { writer: self.writer.fenced(guard), ..self.clone() }
    }

    /// Returns a handle to the same counter that uses the given consistency level for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedLong { consistency, ..self.clone() }
    }
}

/// # Opening a counter and getting its path
impl DistributedLong {
    /// Returns the path of the counter.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Opens the counter at `path`, creating it if it doesn't exist.
    ///
    /// Most applications should call `atomix.long(path)` instead. This function is for code that has only a
    /// [`Session`], such as a test that runs without a cluster.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl Keyable for DistributedLong {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        DistributedLong { writer: self.writer.keyed(request), ..self.clone() }
    }
}

impl ResourceHandle for DistributedLong {
    type State = Long;

    fn from_handle(handle: Handle<Long>) -> Self {
        DistributedLong { writer: handle.clone(), handle, consistency: Consistency::default() }
    }
}
