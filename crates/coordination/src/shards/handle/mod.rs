//! The client-side handle for shards.
//!
//! `member` runs a member across sessions, `membership` tracks its process within one session, and `tenure`
//! runs the handler for one shard. `table` and `owner` look up the owners of shards.

mod in_order;
mod membership;
pub(super) mod owner;
pub(super) mod shard;
pub(super) mod table;
mod tenure;

// Rustdoc shows the methods of these modules in this order. Blank lines keep rustfmt from sorting them.
mod spawned;

pub(super) mod member;

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use atomix_resource::idempotency::{Keyable, KeyedRequest};
use atomix_resource::text::brief;
use atomix_resource::{
    Bytes, Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, View, open, open_checked,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::member::ShardMember;
use self::owner::ShardOwner;
use self::table::ShardTable;
use super::error::ShardsError;
use super::layout::{Layout, ShardId};
use super::op::{GetLayout, Inspect, Inspection, OwnerOfKey, OwnerOfShard, Remove, SetLayout, Suspensions};
use super::state::Shards;

/// A handle to a set of shards, which divide long-running work among the instances of a service.
///
/// You get this handle from `atomix.shards(path, layout)`. `M` is the type of the data that each member
/// publishes, such as its address. See the [module documentation](crate::shards) for the guarantees and an
/// example.
///
/// Each method submits its request when you call it, not when you first poll the future. The handle is cheap
/// to clone, and all clones refer to the same shards.
pub struct DistributedShards<M = ()> {
    handle: Handle<Shards>,
    data: PhantomData<fn() -> M>,
}

/// # Owning shards
impl<M> DistributedShards<M> {
    /// Returns a builder for a member with the given name. The member joins when you
    /// [run](ShardMember::run_spawned_until) it.
    ///
    /// You should choose a name that is unique to this instance and stays the same across restarts, such as
    /// the host or pod name. Other clients receive `data` when they look up a shard that this member owns.
    #[track_caller]
    pub fn member(&self, name: &str, data: &M) -> ShardMember
    where
        M: Serialize + DeserializeOwned,
    {
        let data = self.handle.encoder().readable_value::<M, M>(data);
        ShardMember::new(self.handle.clone(), name, data.map_err(|error| error.not_sent()))
    }
}

/// # Finding an owner
impl<M> DistributedShards<M> {
    /// Returns a local table that lists the owner of each shard. The client keeps the table up to date.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn table(&self) -> impl Future<Output = Result<ShardTable<M>, ShardsError>> + Send + use<M> {
        let view = View::new(self.handle.clone());
        async move { Ok(ShardTable::new(view.await?)) }
    }

    /// Asks the cluster for the owner of the [shard](Layout::shard_of) that `key` belongs to. Returns `None`
    /// if that shard currently has no owner, or if there is no such shard.
    ///
    /// The read is linearizable. If you need to look up an owner for every request that you route, use
    /// [`DistributedShards::table`] to avoid the round trip.
    #[doc = example!(r#"
let shards = DistributedShards::<String>::open(&session, "/orders", 16).await?;
assert!(shards.owner_of("order-4711").await?.is_none()); // No member has joined yet.
assert!(shards.owner(3).await?.is_none());
"#)]
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn owner_of<K: AsRef<[u8]>>(
        &self,
        key: K,
    ) -> impl Future<Output = Result<Option<ShardOwner<M>>, ShardsError>> + Send + use<M, K> {
        let query = OwnerOfKey { key: Bytes::copy_from_slice(key.as_ref()) };
        let answer = self.handle.query(&query, Consistency::Linearizable);
        async move { Ok(answer.await?.1.map(ShardOwner::new)) }
    }

    /// Asks the cluster for the owner of the shard with the given number or name. Returns `None` if the shard
    /// currently has no owner. The read is linearizable.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedShards::owner_of`].
    pub fn owner<S: Into<ShardId>>(
        &self,
        shard: S,
    ) -> impl Future<Output = Result<Option<ShardOwner<M>>, ShardsError>> + Send + use<M, S> {
        let answer = self.handle.query(&OwnerOfShard { shard: shard.into() }, Consistency::Linearizable);
        async move { Ok(answer.await?.1.map(ShardOwner::new)) }
    }
}

/// # Managing shards and members
impl<M> DistributedShards<M> {
    /// Returns the status of each member, and the shards that have no owner. The read is linearizable.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedShards::owner_of`].
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, ShardsError>> + Send + use<M> {
        let inspection = self.handle.query(&Inspect {}, Consistency::Linearizable);
        let suspensions = self.handle.query(&Suspensions {}, Consistency::Linearizable);
        async move {
            let (_, mut inspection) = inspection.await?;
            let mut suspensions = BTreeMap::from_iter(suspensions.await?.1);
            for member in &mut inspection.members {
                member.suspension = suspensions.remove(&member.name);
            }
            Ok(inspection)
        }
    }

    /// Returns the current layout. The read is linearizable.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedShards::owner_of`].
    pub fn layout(&self) -> impl Future<Output = Result<Layout, ShardsError>> + Send + use<M> {
        let answer = self.handle.query(&GetLayout {}, Consistency::Linearizable);
        async move { Ok(answer.await?.1.0) }
    }

    /// Replaces the layout. You can do this while members are running.
    ///
    /// Adding names to a layout doesn't disturb the existing shards, unless some have to move to keep the
    /// members balanced.
    ///
    /// Changing the number of shards maps keys to different shards. All handlers therefore stop first, and
    /// only then restart with the new number.
    ///
    /// After this call, applications can open the shards with any layout, and they get the one that you set.
    #[doc = example!(r#"
let shards = DistributedShards::<()>::open(&session, "/orders", 16).await?;
shards.set_layout(32).await?;
assert_eq!(shards.layout().await?, 32.into());
"#)]
    /// # Errors
    /// Returns [`ShardsError::Refused`] if the layout exceeds a limit.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn set_layout<L: Into<Layout>>(
        &self,
        layout: L,
    ) -> impl Future<Output = Result<(), ShardsError>> + Send + use<M, L> {
        let layout = layout.into();
        let reply = layout.check().map(|()| self.handle.command(&SetLayout { layout }));
        async move { Ok(reply?.await?.1?) }
    }

    /// Removes the member with the given name, and returns whether it existed.
    ///
    /// If the member is absent, its shards move immediately. If the member is running, it hands off its
    /// shards and then fails with [`ShardsError::Removed`]. Removing a member also clears any suspension of
    /// its name.
    ///
    /// # Errors
    /// Returns [`ResourceError::Deleted`] if the shards were deleted.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove(&self, member: &str) -> impl Future<Output = Result<bool, ShardsError>> + Send + use<M> {
        self.handle.command(&Remove { name: member.into() }).reply()
    }
}

/// # Path and opening
impl<M> DistributedShards<M> {
    /// Returns the path of the shards.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Opens the shards at `path`, creating them with the given layout if they don't exist. The cluster keeps
    /// the shards until you delete them.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.shards(path, layout)` instead.
    ///
    /// # Errors
    /// - [`ResourceError::OtherConfiguration`] if the shards were created with a different layout. This check
    ///   no longer applies once the layout has been [set](DistributedShards::set_layout).
    /// - [`ResourceError::Declined`] if the layout exceeds a limit.
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open<L: Into<Layout>>(
        session: &Arc<dyn Session>,
        path: &str,
        layout: L,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<M, L> {
        let layout = layout.into();
        let opening = layout.check().map(|()| open(session, path, &Some(layout), Sharing::Shared));
        async move { opening.map_err(|refusal| ResourceError::with_effect_of(&refusal))?.await }
    }
}

impl<M> ResourceHandle for DistributedShards<M> {
    type State = Shards;

    fn from_handle(handle: Handle<Shards>) -> Self {
        DistributedShards { handle, data: PhantomData }
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        layout: &Option<Layout>,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<M> {
        let wanted = layout.clone();
        let opening = open_checked(session, path, layout, sharing, move |it| compare(it, wanted.clone()));
        async move { opening.await.map(Self::from_handle) }
    }
}

/// Checks that the shards have the layout `wanted`. Any layout is accepted once a client has applied
/// `SetLayout`.
async fn compare(handle: Handle<Shards>, wanted: Option<Layout>) -> Result<(), ResourceError> {
    let Some(wanted) = wanted else { return Ok(()) };
    let (_, (found, is_set)) = handle.query(&GetLayout {}, Consistency::Linearizable).await?;
    if is_set || found == wanted {
        return Ok(());
    }
    let path = handle.path().into();
    Err(ResourceError::OtherConfiguration { path, wanted: brief(wanted), found: brief(found) })
}

impl<M> Keyable for DistributedShards<M> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        Self::from_handle(self.handle.keyed(request))
    }
}

impl<M> Clone for DistributedShards<M> {
    fn clone(&self) -> Self {
        Self::from_handle(self.handle.clone())
    }
}

impl<M> fmt::Debug for DistributedShards<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DistributedShards").field(&self.handle).finish()
    }
}
