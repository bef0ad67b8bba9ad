//! Runs on clients: the handle of shards.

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

/// Shards of work, whose members have data of the type `M`, such as an address.
///
/// `atomix.shards(path, layout)` returns this handle. The [module](crate::shards) has the guarantees and an
/// example.
///
/// Clones are cheap and share the open resource. Each method submits its operation when it is called.
pub struct DistributedShards<M = ()> {
    handle: Handle<Shards>,
    data: PhantomData<fn() -> M>,
}

/// # Owning shards
impl<M> DistributedShards<M> {
    /// Prepares a member, which joins when it [runs](ShardMember::run_spawned_until).
    ///
    /// The name must be unique among the processes, and the same after a restart: for example the name of the
    /// host or the pod. Other clients get `data` when they look up an owner.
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
    /// Returns a local table of all owners, which events keep up to date.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn table(&self) -> impl Future<Output = Result<ShardTable<M>, ShardsError>> + Send + use<M> {
        let view = View::new(self.handle.clone());
        async move { Ok(ShardTable::new(view.await?)) }
    }

    /// Returns the owner of a key's [shard](Layout::shard_of). `None` while that shard has no owner, or if
    /// there is no such shard. Linearizable. For a lookup at each request, use [`DistributedShards::table`].
    #[doc = example!(r#"
let shards = DistributedShards::<String>::open(&session, "/orders", 16).await?;
assert!(shards.owner_of("order-4711").await?.is_none()); // no member has joined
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

    /// Returns the owner of a shard, given by its number or name. `None` while it has none. Linearizable.
    ///
    /// # Errors
    /// The same as for [`DistributedShards::owner_of`].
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
    /// Returns the members, and the shards without an owner. Linearizable.
    ///
    /// # Errors
    /// The same as for [`DistributedShards::owner_of`].
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, ShardsError>> + Send + use<M> {
        let inspection = self.handle.query(&Inspect {}, Consistency::Linearizable);
        let suspensions = self.handle.query(&Suspensions {}, Consistency::Linearizable);
        async move {
            let (_, mut inspection) = inspection.await?;
            let mut suspensions = match suspensions.await {
                // Servers up to 0.1.2 suspend no member.
                Err(ResourceError::NotUnderstood { .. }) => BTreeMap::new(),
                suspensions => BTreeMap::from_iter(suspensions?.1),
            };
            for member in &mut inspection.members {
                member.suspension = suspensions.remove(&member.name);
            }
            Ok(inspection)
        }
    }

    /// Returns the layout. Linearizable.
    ///
    /// # Errors
    /// The same as for [`DistributedShards::owner_of`].
    pub fn layout(&self) -> impl Future<Output = Result<Layout, ShardsError>> + Send + use<M> {
        let answer = self.handle.query(&GetLayout {}, Consistency::Linearizable);
        async move { Ok(answer.await?.1.0) }
    }

    /// Replaces the layout, also while members run. From then on, programs can open the shards with any
    /// layout, and get this one.
    ///
    /// New names disturb no other shard, unless the balance requires a move. Another number of shards gives
    /// keys other shards. So all handlers stop first, and then start again with the new number.
    #[doc = example!(r#"
let shards = DistributedShards::<()>::open(&session, "/orders", 16).await?;
shards.set_layout(32).await?;
assert_eq!(shards.layout().await?, 32.into());
"#)]
    /// # Errors
    /// [`ShardsError::Refused`] if the layout exceeds a limit.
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

    /// Removes a member, and returns whether there was one. The shards of an absent member move at once. A
    /// member that runs hands them over, and ends with [`ShardsError::Removed`]. A suspension of the name ends.
    ///
    /// # Errors
    /// [`ResourceError::Deleted`] if the resource was deleted.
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

    /// Prefer `atomix.shards(path, layout)`, unless you have only a [`Session`], as in a test without a
    /// cluster.
    ///
    /// Opens the shards at a path, and creates them with this layout if there are none. They stay until they
    /// are deleted.
    ///
    /// # Errors
    /// - [`ResourceError::OtherConfiguration`] if the shards were created with another layout, unless the
    ///   layout was [set](DistributedShards::set_layout) since.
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

/// Fails if the shards were created with another layout, and that was never set.
async fn compare(handle: Handle<Shards>, wanted: Option<Layout>) -> Result<(), ResourceError> {
    let Some(wanted) = wanted else { return Ok(()) };
    let (_, (found, is_set)) = handle.query(&GetLayout {}, Consistency::Linearizable).await?;
    if is_set || found == wanted {
        return Ok(());
    }
    let path = handle.path().into();
    Err(ResourceError::OtherConfiguration { path, wanted: brief(wanted), found: brief(found) })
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
