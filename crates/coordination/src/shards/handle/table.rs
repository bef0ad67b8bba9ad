//! A client's local copy of the table of shard owners.

use std::fmt;
use std::marker::PhantomData;

use atomix_resource::stream::StreamEnd;
use atomix_resource::{OrdMap, ResourceError, View};

use super::owner::ShardOwner;
use crate::shards::error::ShardsError;
use crate::shards::layout::{ShardId, locate};
use crate::shards::op::{Key, Ownership, Row};
use crate::shards::state::Shards;

/// A local table of the owners of all shards, which lets you route requests without asking the cluster.
///
/// The client keeps the table up to date, and reloads it after recovering from a lost session. While the
/// cluster is unreachable, the table contains the last known owners. All clones share the same table.
#[doc = example!(r#"
let shards = DistributedShards::<String>::open(&session, "/orders", 16).await?;
let table = shards.table().await?;
match table.owner_of("order-4711")? {
    Some(owner) => println!("send it to {}", owner.data()?),
    None => println!("retry after `table.changed()`"),
}
"#)]
#[must_use = "dropping the last clone stops the updates"]
pub struct ShardTable<M> {
    view: View<Shards>,
    data: PhantomData<fn() -> M>,
}

impl<M> ShardTable<M> {
    pub(super) fn new(view: View<Shards>) -> Self {
        ShardTable { view, data: PhantomData }
    }

    /// Returns the owner of the [shard](crate::shards::Layout::shard_of) that `key` belongs to. Returns
    /// `None` if that shard currently has no owner, or if there is no such shard.
    ///
    /// # Errors
    /// Fails if the table has [stopped updating](ShardTable::end), and while a lost guard blocks the client's
    /// recovery.
    pub fn owner_of(&self, key: impl AsRef<[u8]>) -> Result<Option<ShardOwner<M>>, ShardsError> {
        let rows = self.view.values()?;
        let Some(Row::Count(count)) = rows.get(&Key::Count) else { return Ok(None) };
        Ok(locate(*count, key.as_ref()).and_then(|shard| owner_in(&rows, shard)))
    }

    /// Returns the owner of the shard with the given number or name, or `None` if the shard currently has no
    /// owner.
    ///
    /// # Errors
    /// Fails for the same reasons as [`ShardTable::owner_of`].
    pub fn owner(&self, shard: impl Into<ShardId>) -> Result<Option<ShardOwner<M>>, ShardsError> {
        Ok(owner_in(&self.view.values()?, shard.into()))
    }

    /// Returns the owner of every shard that has one, sorted by shard.
    ///
    /// # Errors
    /// Fails for the same reasons as [`ShardTable::owner_of`].
    pub fn owners(&self) -> Result<Vec<ShardOwner<M>>, ShardsError> {
        let rows = self.view.values()?;
        let owner =
            |key: &Key| if let Key::Grant(shard) = key { owner_in(&rows, shard.clone()) } else { None };
        Ok(rows.keys().filter_map(owner).collect())
    }

    /// Waits until the table changes. Returns immediately if there is a change that this clone of the table
    /// hasn't reported yet.
    ///
    /// This method is cancel safe: dropping the future doesn't lose a change.
    ///
    /// # Errors
    /// Returns [`StreamEnd::Ended`] once the table has [stopped updating](ShardTable::end).
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        self.view.changed().await
    }

    /// Waits until the table reflects all changes that completed before this call.
    ///
    /// If a member rejects your request because it doesn't own the shard, you should call this method before
    /// you retry.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn refresh(&self) -> Result<(), ShardsError> {
        Ok(self.view.refresh().await?)
    }

    /// Returns whether the table is known to be up to date, meaning that the client is in contact with the
    /// cluster and hasn't missed any events.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.view.is_confirmed()
    }

    /// Returns the reason why the table permanently stopped updating, or `None` if it hasn't stopped.
    ///
    /// A table stops when the shards are deleted, the client shuts down, or the client isn't allowed to read
    /// the shards. From then on, lookups fail.
    #[must_use]
    pub fn end(&self) -> Option<ResourceError> {
        self.view.end()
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
