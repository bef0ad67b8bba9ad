//! The client side of a group: its handle, the client's own membership, the view of the member list, and
//! sending and serving tasks.

mod inner;
pub(super) mod member;
pub(super) mod members;
mod membership;
mod pool;
mod schedule;
pub(super) mod serve;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::encoding::Encoder;
use atomix_resource::{
    Backoff, Bytes, Consistency, Handle, Joinable, ResourceError, ResourceHandle, Session, Sharing, open,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::inner::GroupInner;
use self::member::GroupMember;
use self::members::{MemberChange, MemberStream, Members};
use self::serve::{Server, Tasks};
use super::error::GroupError;
use super::op::{self, How, Join, Listed, Remove, Status};
use super::state::{Group, is_last_page};

/// A handle to a membership group, which lists the clients that joined it and lets them run tasks for each
/// other.
///
/// You get this handle from `atomix.group(path)`. `M` is the type of the data that each member publishes. See
/// the [module documentation](crate::group) for the guarantees and an example.
///
/// After joining, a client remains a member for as long as it keeps at least one of the following:
///
/// - The handle through which it joined, or a clone of that handle.
/// - A [`GroupMember`] obtained from that handle.
/// - A running call to [`serve`](Self::serve).
///
/// Methods that change the group submit their command when you call them, not when you first poll the future.
/// The handle is cheap to clone, and all clones refer to the same group.
pub struct DistributedMembershipGroup<M = ()> {
    group: Arc<GroupInner>,
    forget_after: Option<Duration>,
    data: PhantomData<fn() -> M>,
}

/// # Joining and leaving
impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Joins the group with default data and an ID that the group chooses, and returns the new member.
    ///
    /// The client remains a member until it leaves or its session ends. If the client recovers from a lost
    /// session, it rejoins automatically.
    ///
    /// You must keep either this handle or the returned member, because dropping both leaves the group.
    /// Dropping the future before it completes also ends the membership.
    ///
    /// By the time the future completes, every live client that is watching the group knows about the new
    /// member. If the member is going to run tasks, you should call [`serve`](Self::serve) before you join.
    ///
    /// # Errors
    /// Returns [`GroupError::NotJoined`] if the group rejects the member, for example because it is full. If
    /// the outcome is unknown, the client ends the membership, so it is safe to retry.
    pub fn join(&self) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M>
    where
        M: Default,
    {
        self.join_with(&M::default())
    }

    /// Joins the group and publishes `data`, such as this instance's address, for other clients to read.
    ///
    /// In all other respects, this method works like [`join`](Self::join).
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMembershipGroup::join`].
    pub fn join_with(
        &self,
        data: &M,
    ) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M> {
        self.join_how(How::Temporary, data)
    }

    /// Joins the group as a persistent member, which keeps the given ID across restarts.
    ///
    /// Unlike a member created by [`join`](Self::join), a persistent member isn't removed when its session
    /// ends. It is listed as [dead](Status::Dead) until a client joins with the same ID.
    ///
    /// If two clients join with the same ID, the later one replaces the earlier one.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMembershipGroup::join`].
    pub fn join_as(
        &self,
        id: &str,
        data: &M,
    ) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M> {
        let forget_after_ms = self
            .forget_after
            .map(|limit| u64::try_from(limit.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX));
        self.join_how(How::Persistent { id: id.into(), forget_after_ms }, data)
    }

    /// Replaces the data that this client publishes as a member.
    ///
    /// By the time the future completes, every live client that is watching the group has the new data.
    ///
    /// # Errors
    /// - [`GroupError::NoMember`] if this client hasn't joined.
    /// - [`GroupError::NotJoined`] with [`JoinRefusal::Full`](super::JoinRefusal::Full) if the group is too
    ///   full for the data. The client remains a member and keeps its previous data.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    pub fn set_data(&self, data: &M) -> impl Future<Output = Result<(), GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let changing = encoded(self.handle().encoder(), data).map(|data| {
            self.handle().for_write().in_open_session(move |present| group.client.set_data(present, &data))
        });
        async move { changing?.await? }
    }

    /// Leaves the group, and returns whether this client was a member.
    ///
    /// The call doesn't wait for tasks that are running on this member. Their callers receive
    /// [`GroupError::Lost`] with an unknown outcome, even if the handler goes on to finish.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(effect)]
    pub fn leave(&self) -> impl Future<Output = Result<bool, GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let leaving = self.handle().in_open_session(move |present| group.client.leave(present));
        async move { Ok(leaving.await?) }
    }

    /// Waits until this client is no longer a member of the group. If the client isn't a member, the future
    /// resolves immediately.
    ///
    /// The future resolves in any of these cases:
    ///
    /// - The client hasn't joined, or it left.
    /// - The member was removed.
    /// - Another client joined with the same ID.
    /// - The session ended and the client doesn't recover.
    pub fn left(&self) -> Joinable<impl Future<Output = ()> + Send + use<M>> {
        let group = self.group.clone();
        Joinable::new(async move { group.client.left().await })
    }
}

/// # Listing and watching members
impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Returns the group's current members, reflecting all changes that completed before this call.
    ///
    /// The result is a snapshot, and the client doesn't keep watching the group. For a copy that stays up to
    /// date, use [`view`](Self::view).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn members(&self) -> Result<Vec<GroupMember<M>>, GroupError> {
        let (_, page) = self.handle().query(&op::Members { after: None }, Consistency::Linearizable).await?;
        if is_last_page(&page) {
            let member = |(id, listed)| GroupMember::new(self.group.clone(), id, listed);
            return Ok(page.into_iter().map(member).collect());
        }
        // The list may not fit in one page. Use a view instead, because separately queried pages could show
        // the group at different times.
        let members = self.view().await?;
        members.refresh().await?;
        members.all()
    }

    /// Returns a local copy of the member list, which the client keeps up to date.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub async fn view(&self) -> Result<Members<M>, GroupError> {
        Members::of(self.group.clone()).await
    }

    /// Returns a stream of all future changes to the group's members, in the order in which they happen.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub async fn on_change(&self) -> Result<MemberStream<M, MemberChange<M>>, GroupError> {
        Ok(self.view().await?.changes(Some))
    }

    /// Returns a stream of the members that join the group from now on.
    #[doc = example!(r#"
let group: DistributedMembershipGroup = DistributedMembershipGroup::open(&session, "/workers").await?;
let mut joined = group.on_join().await?;
let member = group.join().await?;
assert_eq!(joined.next().await?.id(), member.id());
"#)]
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub async fn on_join(&self) -> Result<MemberStream<M>, GroupError> {
        let joined = |change| if let MemberChange::Joined(member) = change { Some(member) } else { None };
        Ok(self.view().await?.changes(joined))
    }

    /// Returns a stream of the members that leave the group from now on, each in its last known state.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub async fn on_leave(&self) -> Result<MemberStream<M>, GroupError> {
        let left = |change| if let MemberChange::Left(member) = change { Some(member) } else { None };
        Ok(self.view().await?.changes(left))
    }

    /// Returns a stream of status changes. It yields a persistent member whenever that member changes from
    /// alive to dead, or from dead to alive.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub async fn on_status(&self) -> Result<MemberStream<M>, GroupError> {
        let with_status = |change| match change {
            MemberChange::Changed { before, now } if before.status() != now.status() => Some(now),
            _ => None,
        };
        Ok(self.view().await?.changes(with_status))
    }
}

/// # Running tasks
impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Runs the tasks that clients send to this member, using the handlers in `tasks`.
    ///
    /// Tasks start in the order in which they arrive, and up to 64 run concurrently. You should spawn the
    /// returned future, because dropping it loses the tasks in progress. If the client recovers from a lost
    /// session, the future continues in the new session.
    ///
    /// You should call this method before [`join`](Self::join), as in `tokio::spawn(group.serve(tasks))`.
    /// Other clients can see a member before its `join` completes, and their tasks are rejected if the member
    /// isn't serving yet.
    ///
    /// # Handlers that panic, block or hang
    /// - If a handler panics, its caller receives [`GroupError::Lost`]. Other tasks keep running.
    /// - If a handler blocks its thread, another thread takes over the other tasks within a second.
    /// - If a handler is stuck, it gets no new tasks until one of its tasks finishes. Its tasks also stop
    ///   counting toward the limit of 64, so that other handlers can run.
    ///
    /// A handler is considered stuck when all of the following are true:
    ///
    /// - The member is running at least 64 tasks.
    /// - The handler is using at least its fair share of those 64 slots, such as 16 if there are four
    ///   handlers.
    /// - Each of the handler's running tasks started at least a second ago.
    ///
    /// # Abandoned tasks
    /// A task is abandoned when its caller stops waiting for it. An abandoned task still runs, but it gives
    /// way to tasks whose callers are waiting:
    ///
    /// - Once an abandoned task has been running for a second, it is canceled if a task with a waiting caller
    ///   needs its slot.
    /// - Once a task with a waiting caller has been queued for a second, it starts ahead of abandoned tasks.
    /// - The member keeps at most 256 abandoned tasks (or 4 MiB of them) that have been queued for a second,
    ///   and discards the rest.
    ///
    /// A [scheduled](GroupMember::schedule) task never counts as abandoned.
    ///
    /// These rules take effect only once all servers run a version of Atomix that supports them. Until then,
    /// the member treats every task as if its caller were waiting.
    ///
    /// # Losing the session
    /// The member starts no new handlers while its session may have expired. Handlers that already started
    /// keep running, and are canceled once the client knows that the session has ended.
    ///
    /// # Errors
    /// The future completes only if it fails. That happens when the session ends and the client doesn't
    /// recover or is blocked by a lost guard, when the group is deleted, or when this client is already serving
    /// tasks ([`GroupError::IsServing`]).
    pub fn serve(&self, tasks: Tasks) -> impl Future<Output = Result<(), GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let serving = group.for_serving();
        let mut server = Server::serve(&self.handle().present(), tasks.clone());
        async move {
            // Keep the client a member for as long as this future is serving tasks.
            let _serving = serving;
            let handle = group.client.handle();
            let mut backoff = Backoff::default();
            loop {
                match server.await {
                    GroupError::Resource(error) => handle.wait_to_retry(error, &mut backoff).await?,
                    end => return Err(end),
                }
                server = Server::serve(&handle.present(), tasks.clone());
            }
        }
    }
}

/// # Removing members
impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Removes the member with the given ID, whether it is alive or dead. Returns whether the member existed.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove(&self, id: &str) -> impl Future<Output = Result<bool, GroupError>> + Send + use<M> {
        self.handle().command(&Remove { id: id.into() }).reply()
    }

    /// Returns a new handle to the same group that limits how long dead members are kept. A
    /// [persistent member](Self::join_as) is removed automatically once it has been dead for `limit`.
    ///
    /// The setting applies to members that join through the returned handle. By default, a dead member is
    /// kept until you remove it.
    #[must_use]
    pub fn forget_after(&self, limit: Duration) -> Self {
        DistributedMembershipGroup { forget_after: Some(limit), ..self.clone() }
    }
}

/// # Path and opening
impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Returns the path of the group.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle().path()
    }

    /// Opens the group at `path`, creating it if it doesn't exist. This doesn't join the group.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.group(path)` instead.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<M> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    fn handle(&self) -> &Handle<Group> {
        self.group.client.handle()
    }

    fn join_how(
        &self,
        how: How,
        data: &M,
    ) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let joining = encoded(self.handle().encoder(), data).map(|data| {
            let opened = group.clone();
            let join = Join { how, data: data.clone() };
            (self.handle().for_write().in_open_session(move |present| opened.join(present, &join)), data)
        });
        async move {
            let (joining, data) = joining?;
            Ok(GroupMember::new(group, joining.await??, Listed { data, status: Status::Alive }))
        }
    }
}

fn encoded<M: Serialize + DeserializeOwned>(encoder: Encoder, data: &M) -> Result<Bytes, GroupError> {
    encoder.readable_value::<M, M>(data).map_err(|error| error.not_sent().into())
}

impl<M: Serialize + DeserializeOwned> ResourceHandle for DistributedMembershipGroup<M> {
    type State = Group;

    fn from_handle(handle: Handle<Group>) -> Self {
        let group = GroupInner::new(handle);
        DistributedMembershipGroup { group, forget_after: None, data: PhantomData }
    }
}

impl<M> Clone for DistributedMembershipGroup<M> {
    fn clone(&self) -> Self {
        DistributedMembershipGroup { group: self.group.clone(), ..*self }
    }
}

impl<M> fmt::Debug for DistributedMembershipGroup<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedMembershipGroup")
            .field("group", self.group.client.handle())
            .finish_non_exhaustive()
    }
}
