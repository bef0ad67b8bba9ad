//! A local copy of the table of owners.

use std::fmt;
use std::marker::PhantomData;

use atomix_resource::stream::StreamEnd;
use atomix_resource::{OrdMap, ResourceError, View};

use super::owner::ShardOwner;
use crate::shards::error::ShardsError;
use crate::shards::layout::{ShardId, locate};
use crate::shards::op::{Key, Ownership, Row};
use crate::shards::state::Shards;

/// A local table of the owners of all shards, for routers. A lookup makes no request.
///
/// Events keep the table up to date. After a recovery of the client, it is read again. While the cluster is
/// out of reach, it has the last known owners. Clones share the table.
#[doc = example!(r#"
let shards = DistributedShards::<String>::open(&session, "/orders", 16).await?;
let table = shards.table().await?;
match table.owner_of("order-4711") {
    Some(owner) => println!("send it to {}", owner.data()?),
    None => println!("retry after `table.changed()`"),
}
"#)]
#[must_use = "dropping its last clone ends the updates"]
pub struct ShardTable<M> {
    view: View<Shards>,
    data: PhantomData<fn() -> M>,
}

impl<M> ShardTable<M> {
    pub(super) fn new(view: View<Shards>) -> Self {
        ShardTable { view, data: PhantomData }
    }

    /// Returns the owner of a key's [shard](crate::shards::Layout::shard_of). `None` while that shard has no
    /// owner, or if there is no such shard.
    #[must_use]
    pub fn owner_of(&self, key: impl AsRef<[u8]>) -> Option<ShardOwner<M>> {
        let rows = self.rows();
        let Row::Count(count) = rows.get(&Key::Count)? else { return None };
        owner_in(&rows, locate(*count, key.as_ref())?)
    }

    /// Returns the owner of a shard, given by its number or name. `None` while it has none.
    #[must_use]
    pub fn owner(&self, shard: impl Into<ShardId>) -> Option<ShardOwner<M>> {
        owner_in(&self.rows(), shard.into())
    }

    /// Returns the owner of each shard that has one, in the order of the shards.
    #[must_use]
    pub fn owners(&self) -> Vec<ShardOwner<M>> {
        let rows = self.rows();
        let owner =
            |key: &Key| if let Key::Grant(shard) = key { owner_in(&rows, shard.clone()) } else { None };
        rows.keys().filter_map(owner).collect()
    }

    /// Waits for a change that this clone has not seen. If the future is dropped, no change is missed.
    ///
    /// # Errors
    /// [`StreamEnd::Ended`] after the table has [ended](ShardTable::end).
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        self.view.changed().await
    }

    /// Waits until the table has all changes that completed before this call. Call it when a member has
    /// refused a request for a shard that it does not own.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn refresh(&self) -> Result<(), ShardsError> {
        Ok(self.view.refresh().await?)
    }

    /// Returns whether the client is in contact with the cluster, and the table has all events so far.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.view.is_confirmed()
    }

    /// Returns why the table can't catch up any more: the shards were deleted, the client has ended, or it
    /// may not read them. From then on the table has no owners.
    #[must_use]
    pub fn end(&self) -> Option<ResourceError> {
        self.view.end()
    }

    fn rows(&self) -> OrdMap<Key, Row> {
        if self.end().is_some() { OrdMap::new() } else { self.view.values() }
    }
}

fn owner_in<M>(rows: &OrdMap<Key, Row>, shard: ShardId) -> Option<ShardOwner<M>> {
    let &Row::Grant { process, token } = rows.get(&Key::Grant(shard.clone()))? else { return None };
    let Row::Process { name, data } = rows.get(&Key::Process(process))?.clone() else { return None };
    Some(ShardOwner::new(Ownership { shard, member: name, data, session: process.session, token }))
}

impl<M> Clone for ShardTable<M> {
    fn clone(&self) -> Self {
        ShardTable::new(self.view.clone())
    }
}

impl<M> fmt::Debug for ShardTable<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ShardTable").field(&self.view).finish()
    }
}
