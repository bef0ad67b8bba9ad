//! The open resources of a transaction.
//!
//! A path without a resource is opened too. Otherwise the servers could not check that it is still empty at
//! the commit. They remove such a resource with the session, unless the transaction has written it.

use std::collections::BTreeMap;

use atomix::collections::queue::Queue;
use atomix::coordination::election::Election;
use atomix::coordination::legacy::lock::LockState;
use atomix::coordination::lock::Lock;
use atomix::coordination::shards::Shards;
use atomix::resource::encoding::Any;
use atomix::resource::{Handle, Resource, ResourceHandle};
use atomix::{
    Atomix, DistributedLong, DistributedMap, DistributedMultiMap, DistributedQueue, DistributedSet,
    DistributedTaskQueue, DistributedTopic, DistributedValue, Error, FencingToken, Index, NotDone,
    ResourceError, Right, Sharing,
};

use super::compared::Compared;
use super::plan::Place;
use crate::exit::{Failure, Result};

/// The handle that an operation needs.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Map,
    ComparedMap,
    Set,
    MultiMap,
    Value,
    ComparedValue,
    Long,
    Queue,
    Tasks,
    Topic,
    LockGrants,
    ElectionGrants,
    ShardGrants,
    TaskGrants,
}

type ByPath<H> = BTreeMap<String, H>;

#[derive(Default)]
pub(super) struct Handles {
    pub(super) maps: ByPath<DistributedMap<Any, Any>>,
    pub(super) compared_maps: ByPath<DistributedMap<Any, Compared>>,
    pub(super) sets: ByPath<DistributedSet<Any>>,
    pub(super) multimaps: ByPath<DistributedMultiMap<Any, Any>>,
    pub(super) values: ByPath<DistributedValue<Any>>,
    pub(super) compared_values: ByPath<DistributedValue<Compared>>,
    pub(super) longs: ByPath<DistributedLong>,
    pub(super) queues: ByPath<DistributedQueue<Any>>,
    pub(super) tasks: ByPath<DistributedTaskQueue<Any>>,
    pub(super) topics: ByPath<DistributedTopic<Any>>,
    /// Tokens that name the resource at each path, and lack their number.
    pub(super) grants: ByPath<FencingToken>,
}

impl Handles {
    /// Opens the resource of a part. Returns `false` if the part is about a grant of a path without a
    /// resource.
    pub(super) async fn open(&mut self, atomix: &Atomix, Place { kind, path, .. }: &Place) -> Result<bool> {
        let grants = &mut self.grants;
        match kind {
            Kind::Map => open(atomix, path, &mut self.maps).await?,
            Kind::ComparedMap => open(atomix, path, &mut self.compared_maps).await?,
            Kind::Set => open(atomix, path, &mut self.sets).await?,
            Kind::MultiMap => open(atomix, path, &mut self.multimaps).await?,
            Kind::Value => open(atomix, path, &mut self.values).await?,
            Kind::ComparedValue => open(atomix, path, &mut self.compared_values).await?,
            Kind::Long => open(atomix, path, &mut self.longs).await?,
            Kind::Queue => open(atomix, path, &mut self.queues).await?,
            Kind::Tasks => open(atomix, path, &mut self.tasks).await?,
            Kind::Topic => open(atomix, path, &mut self.topics).await?,
            _ if atomix.exists(path).await?.is_none() => return Ok(false),
            Kind::LockGrants => _ = grants.insert(path.clone(), blank_token_of_lock(atomix, path).await?),
            Kind::ElectionGrants => {
                _ = grants.insert(path.clone(), blank_token::<Election>(atomix, path).await?)
            }
            Kind::ShardGrants => _ = grants.insert(path.clone(), blank_token::<Shards>(atomix, path).await?),
            Kind::TaskGrants => _ = grants.insert(path.clone(), blank_token::<Queue>(atomix, path).await?),
        }
        Ok(true)
    }
}

async fn open<H: ResourceHandle>(atomix: &Atomix, path: &str, handles: &mut ByPath<H>) -> Result
where
    <H::State as Resource>::Configuration: Default,
{
    if !handles.contains_key(path) {
        match atomix.get(path).await {
            Ok(handle) => _ = handles.insert(path.into(), handle),
            Err(error) => return Err(explained(atomix, path, error).await),
        }
    }
    Ok(())
}

/// Explains why a client that only reads needs a further right.
async fn explained(atomix: &Atomix, path: &str, error: Error) -> Failure {
    let is_forbidden = error == Error::Resource(ResourceError::NotDone(NotDone::Forbidden));
    let mut failure = Failure::from(error);
    // Without the right to read, the question would replace the missing right of the opening.
    let may_read = atomix.missing_right().is_some_and(|missing| missing.right() != Right::Read);
    if is_forbidden && may_read && matches!(atomix.exists(path).await, Ok(None)) {
        failure.message += &format!("; {path} does not exist yet, and a transaction has to create it first");
    }
    failure
}

/// Returns a token without its number. It has the id of the resource, of which jobs know only the path.
async fn blank_token<R: Resource<Configuration: Default>>(
    atomix: &Atomix,
    path: &str,
) -> Result<FencingToken, Error> {
    let session = atomix.session().await?;
    let handle = Handle::<R>::open(&session, path, &Default::default(), Sharing::Shared).await?;
    Ok(FencingToken { lock: handle.resource(), token: Index::ZERO })
}

async fn blank_token_of_lock(atomix: &Atomix, path: &str) -> Result<FencingToken, Error> {
    match blank_token::<Lock>(atomix, path).await {
        Err(Error::Resource(ResourceError::WrongKind { found, .. })) if found == LockState::KIND => {
            blank_token::<LockState>(atomix, path).await
        }
        token => token,
    }
}
