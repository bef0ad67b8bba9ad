//! The handle of a number.

use std::sync::Arc;

use atomix_resource::fencing::Fencing;
use atomix_resource::receipts::{Keyable, KeyedRequest};
use atomix_resource::{
    CallError, Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, ValueWatch, WatchEvent,
    open,
};

use super::op::{Add, Get, LongEvent, Overflow, Set, Unwatch, Watch};
use super::state::Long;

/// A shared counter: an `i64` that clients change atomically.
///
/// `atomix.long(path)` returns this handle. The [module](crate::long) has the guarantees and an example.
///
/// Clones are cheap and share the open number. Each method submits its operation when it is called.
#[derive(Clone, Debug)]
pub struct DistributedLong {
    handle: Handle<Long>,
    /// The handle for commands that change the number. It may be fenced.
    pub(super) writer: Handle<Long>,
    consistency: Consistency,
}

/// # Counting and reading
impl DistributedLong {
    /// Adds to the number, and returns the sum.
    ///
    /// # Errors
    /// [`CallError::Refused`] with [`Overflow`] if the sum does not fit into an `i64`.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn add_and_get(
        &self,
        delta: i64,
    ) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        let add = self.writer.command(&Add { delta });
        async move { add.await?.1.map_err(CallError::Refused) }
    }

    /// Adds one, and returns the sum.
    ///
    /// # Errors
    /// The same as for [`DistributedLong::add_and_get`].
    pub fn increment_and_get(&self) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        self.add_and_get(1)
    }

    /// Subtracts one, and returns the difference.
    ///
    /// # Errors
    /// The same as for [`DistributedLong::add_and_get`].
    pub fn decrement_and_get(&self) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        self.add_and_get(-1)
    }

    /// Returns the number.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get(&self) -> impl Future<Output = Result<i64, ResourceError>> + Send + use<> {
        self.handle.query(&Get {}, self.consistency).reply()
    }

    /// Sets the number.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn set(&self, value: i64) -> impl Future<Output = Result<(), ResourceError>> + Send + use<> {
        let set = self.get_and_set(value);
        async move { set.await.map(drop) }
    }

    /// Sets the number if it is `old`. Returns whether the number was set.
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

    /// Follows the number. The stream begins with the current one.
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

/// # Writes that return the previous number
impl DistributedLong {
    /// Adds to the number, and returns the previous number.
    ///
    /// # Errors
    /// The same as for [`DistributedLong::add_and_get`].
    pub fn get_and_add(
        &self,
        delta: i64,
    ) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        let add = self.add_and_get(delta);
        async move { Ok(add.await? - delta) }
    }

    /// Adds one, and returns the number before.
    ///
    /// # Errors
    /// The same as for [`DistributedLong::add_and_get`].
    pub fn get_and_increment(&self) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        self.get_and_add(1)
    }

    /// Subtracts one, and returns the number before.
    ///
    /// # Errors
    /// The same as for [`DistributedLong::add_and_get`].
    pub fn get_and_decrement(&self) -> impl Future<Output = Result<i64, CallError<Overflow>>> + Send + use<> {
        self.get_and_add(-1)
    }

    /// Sets the number, and returns the previous number.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn get_and_set(&self, value: i64) -> impl Future<Output = Result<i64, ResourceError>> + Send + use<> {
        self.writer.command(&Set { value, when: None }).reply()
    }
}

/// # Fencing and other options of a handle
impl DistributedLong {
    /// Returns the same number, but with writes that carry the fencing token of a lock's guard. Once the lock
    /// has a later holder, they fail with [`ResourceError::Fenced`]. See [`Handle::fenced`].
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        DistributedLong { writer: self.writer.fenced(guard), ..self.clone() }
    }

    /// Returns the same number with another consistency for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedLong { consistency, ..self.clone() }
    }
}

/// # Path and opening
impl DistributedLong {
    /// Returns the path of the number.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Prefer `atomix.long(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the number at a path, and creates it if there is none.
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
