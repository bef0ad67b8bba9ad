//! Opens the resources that a transaction uses.
//!
//! A resource that doesn't exist yet is opened too, because the servers otherwise couldn't check at commit
//! time that it is still empty. If nothing is written to such a resource, the servers remove it once no
//! session has it open. A journal is the exception, because it can't be created without a retention.

use std::collections::{BTreeMap, BTreeSet};

use atomix::collections::queue::Queue;
use atomix::coordination::election::Election;
use atomix::coordination::legacy::lock::LockState;
use atomix::coordination::lock::Lock;
use atomix::coordination::shards::Shards;
use atomix::resource::encoding::Any;
use atomix::resource::{Handle, Resource, ResourceId, delegation};
use atomix::{
    Atomix, DistributedJournal, DistributedLong, DistributedMap, DistributedMultiMap, DistributedQueue,
    DistributedSet, DistributedTaskQueue, DistributedTopic, DistributedValue, Error, FencingToken, Index,
    NotDone, ResourceError, Sharing,
};
use futures_util::future::join_all;

use super::compared::Compared;
use super::plan::{Place, Plan};
use crate::callers::{Client, Plain};
use crate::request::idempotency::is_replay;

/// The maximum number of resources that a transaction opens concurrently.
const OPENED_TOGETHER: usize = 256;

/// The type of handle that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// A task queue in which the transaction completes a task. This requires a cluster whose transactions can
    /// complete the tasks of delegated sessions.
    TakenTasks,
    Topic,
    Journal,
    LockGrants,
    ElectionGrants,
    ShardGrants,
    TaskGrants,
}

/// The reason why the resource of one part of a transaction wasn't opened.
#[derive(Debug)]
pub enum NotOpened<'a> {
    /// The part requires holding a lock or similar resource that doesn't exist.
    Missing(&'a Place),
    /// Opening the part's resource failed, with one of the errors of [`Atomix::get`].
    Failed(&'a Place, Error),
}

type ByPath<H> = BTreeMap<String, H>;

/// The handles of a transaction, by path.
#[derive(Default)]
pub struct Handles {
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
    pub(super) journals: ByPath<DistributedJournal<Any>>,
    /// A fencing token template for each path. Only the resource's ID is set, and the condition supplies the
    /// token number.
    pub(super) grants: ByPath<FencingToken>,
}

impl std::fmt::Debug for Handles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handles").finish_non_exhaustive()
    }
}

impl Handles {
    /// Opens the resources of a transaction.
    ///
    /// # Errors
    /// Returns the first part whose resource wasn't opened.
    pub async fn open<'a>(atomix: &Atomix, plan: &'a Plan) -> Result<Self, NotOpened<'a>> {
        Self::open_all(Source { atomix, client: None }, plan).await
    }

    /// Like [`Handles::open`], but uses the client's cache of handles.
    pub(crate) async fn open_kept<'a>(client: &Client, plan: &'a Plan) -> Result<Self, NotOpened<'a>> {
        Self::open_all(Source { atomix: &client.atomix, client: Some(client) }, plan).await
    }

    /// Removes a part's handle from the client's cache.
    pub(crate) fn forget(client: &Client, Place { kind, path, .. }: &Place) {
        match kind {
            Kind::Map => client.forget::<DistributedMap<Any, Any>>(path),
            Kind::ComparedMap => client.forget::<DistributedMap<Any, Compared>>(path),
            Kind::Set => client.forget::<DistributedSet<Any>>(path),
            Kind::MultiMap => client.forget::<DistributedMultiMap<Any, Any>>(path),
            Kind::Value => client.forget::<DistributedValue<Any>>(path),
            Kind::ComparedValue => client.forget::<DistributedValue<Compared>>(path),
            Kind::Long => client.forget::<DistributedLong>(path),
            Kind::Queue => client.forget::<DistributedQueue<Any>>(path),
            Kind::Tasks | Kind::TakenTasks => client.forget::<DistributedTaskQueue<Any>>(path),
            Kind::Topic => client.forget::<DistributedTopic<Any>>(path),
            Kind::Journal => client.forget::<DistributedJournal<Any>>(path),
            // These handles are never cached. The cluster rejects a token for a deleted lock as "not held"
            // rather than "deleted", so we couldn't tell that a cached handle was stale.
            Kind::LockGrants | Kind::ElectionGrants | Kind::ShardGrants | Kind::TaskGrants => {}
        }
    }

    /// Opens the resources concurrently, so that their log entries share a few disk syncs.
    async fn open_all<'a>(source: Source<'_>, plan: &'a Plan) -> Result<Self, NotOpened<'a>> {
        let mut seen = BTreeSet::new();
        let places = Vec::from_iter(plan.places().filter(|place| seen.insert((place.kind, &place.path))));
        let mut all = Handles::default();
        for places in places.chunks(OPENED_TOGETHER) {
            let mut opened = Vec::from_iter(places.iter().map(|_| Handles::default()));
            let mut openings = Vec::new();
            for (handles, place) in opened.iter_mut().zip(places) {
                openings.push(handles.open_from(source, place));
            }
            for (mut result, place) in join_all(openings).await.into_iter().zip(places) {
                // The client only remembers the permission that its latest denied request lacked. Repeat this
                // request alone, so that the caller reports the right one.
                if places.len() > 1
                    && result == Err(Error::Resource(ResourceError::NotDone(NotDone::Forbidden)))
                {
                    result = all.open_from(source, place).await;
                }
                if !result.map_err(|error| NotOpened::Failed(place, error))? {
                    return Err(NotOpened::Missing(place));
                }
            }
            opened.into_iter().for_each(|handles| all.extend(handles));
        }
        Ok(all)
    }

    fn extend(&mut self, other: Handles) {
        self.maps.extend(other.maps);
        self.compared_maps.extend(other.compared_maps);
        self.sets.extend(other.sets);
        self.multimaps.extend(other.multimaps);
        self.values.extend(other.values);
        self.compared_values.extend(other.compared_values);
        self.longs.extend(other.longs);
        self.queues.extend(other.queues);
        self.tasks.extend(other.tasks);
        self.topics.extend(other.topics);
        self.journals.extend(other.journals);
        self.grants.extend(other.grants);
    }

    /// Opens the resource of one part. Returns `false` if it is [missing](NotOpened::Missing).
    async fn open_from(&mut self, source: Source<'_>, place: &Place) -> Result<bool, Error> {
        let Place { kind, path, .. } = place;
        let atomix = source.atomix;
        let grants = &mut self.grants;
        match kind {
            Kind::Map => source.open(path, &mut self.maps).await?,
            Kind::ComparedMap => source.open(path, &mut self.compared_maps).await?,
            Kind::Set => source.open(path, &mut self.sets).await?,
            Kind::MultiMap => source.open(path, &mut self.multimaps).await?,
            Kind::Value => source.open(path, &mut self.values).await?,
            Kind::ComparedValue => source.open(path, &mut self.compared_values).await?,
            Kind::Long => source.open(path, &mut self.longs).await?,
            Kind::Queue => source.open(path, &mut self.queues).await?,
            Kind::Tasks => source.open(path, &mut self.tasks).await?,
            Kind::TakenTasks => {
                source.open(path, &mut self.tasks).await?;
                source.check_completions().await?;
            }
            Kind::Topic => source.open(path, &mut self.topics).await?,
            Kind::Journal => source.open(path, &mut self.journals).await?,
            _ if atomix.exists(path).await?.is_none() => {
                // An idle lock may have been removed since the original request. A replay can use a
                // placeholder token, because its result comes from the idempotency record.
                if !is_replay() {
                    return Ok(false);
                }
                grants.insert(path.clone(), FencingToken { lock: ResourceId(0), token: Index::ZERO });
            }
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

/// Opens handles, optionally through a cache.
#[derive(Clone, Copy)]
struct Source<'a> {
    atomix: &'a Atomix,
    /// The client that caches handles between requests, since opening a resource costs a write.
    client: Option<&'a Client>,
}

/// A marker in the client's cache, which records that this cluster supports completing tasks in transactions.
struct HasCompletions;

impl Source<'_> {
    async fn check_completions(self) -> Result<(), Error> {
        if self.client.is_some_and(|client| client.kept::<HasCompletions>("").is_some()) {
            return Ok(());
        }
        let session = self.atomix.session().await?;
        delegation::check_completions(&*session).await?;
        if let Some(client) = self.client {
            client.keep("", HasCompletions);
        }
        Ok(())
    }

    async fn open<H: Plain>(self, path: &str, handles: &mut ByPath<H>) -> Result<(), Error> {
        let handle = match self.client {
            Some(client) if let Some(kept) = client.kept::<H>(path) => H::clone(&kept),
            Some(client) => H::clone(&client.keep(path, client.open::<H>(path).await?)),
            None => self.atomix.get(path).await?,
        };
        handles.insert(path.into(), handle);
        Ok(())
    }
}

/// Returns a fencing token that contains only the resource's ID. Users identify the resource by its path, so
/// the ID has to be looked up.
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
