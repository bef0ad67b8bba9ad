//! Runs on clients: the handle of a group, the client's membership, its view of the members, and the tasks
//! that it sends and serves.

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

/// A membership group: clients that know of each other, and run tasks for each other.
///
/// `atomix.group(path)` returns this handle. The [module](crate::group) has the guarantees and an example.
/// `M` is the type of the members' data.
///
/// Clones are cheap and share the open group. Each method submits its command when it is called.
///
/// A client is a member as long as it [serves](Self::serve), or has a handle with which it has joined. A
/// clone or a [`GroupMember`] of that handle counts too.
pub struct DistributedMembershipGroup<M = ()> {
    group: Arc<GroupInner>,
    forget_after: Option<Duration>,
    data: PhantomData<fn() -> M>,
}

/// # Joining and leaving
impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Joins the group until this client leaves, or its session ends. The group chooses the id. If the client
    /// recovers, it joins again. Keep this handle or the returned member: dropping both leaves the group.
    ///
    /// When the future completes, each live client that follows the members knows the new member. Dropping
    /// the future ends the membership. If the member runs tasks, call [`serve`](Self::serve) first.
    ///
    /// # Errors
    /// [`GroupError::NotJoined`] if the group refuses the member, for example because it is full. If the
    /// outcome is unknown, the client ends the membership, so a retry is safe.
    pub fn join(&self) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M>
    where
        M: Default,
    {
        self.join_with(&M::default())
    }

    /// Prefer this to [`join`](Self::join) if other clients need data about the member, such as its address.
    ///
    /// # Errors
    /// The same as for [`DistributedMembershipGroup::join`].
    pub fn join_with(
        &self,
        data: &M,
    ) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M> {
        self.join_how(How::Temporary, data)
    }

    /// Prefer this to [`join`](Self::join) if the member must keep its id across restarts.
    ///
    /// Joins as a persistent member. After the end of this client's session, the member is
    /// [dead](Status::Dead), until a client joins with its id again.
    ///
    /// If two clients join with the same id, the later client replaces the earlier one.
    ///
    /// # Errors
    /// The same as for [`DistributedMembershipGroup::join`].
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

    /// Replaces the data of this client. When the future completes, each live client that follows the members
    /// has it.
    ///
    /// # Errors
    /// - [`GroupError::NoMember`] if this client has not joined.
    /// - [`JoinRefusal::Full`](super::JoinRefusal::Full) if the group is too full for the data. The client
    ///   then stays a member with its earlier data.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    pub fn set_data(&self, data: &M) -> impl Future<Output = Result<(), GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let changing = encoded(self.handle().encoder(), data).map(|data| {
            self.handle().for_write().in_open_session(move |present| group.client.set_data(present, &data))
        });
        async move { changing?.await? }
    }

    /// Leaves the group. Returns whether this client was a member.
    ///
    /// The call does not wait for running tasks. Their callers get no answer, but [`GroupError::Lost`] with an
    /// unknown outcome, even if the handler goes on to its end.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(effect)]
    pub fn leave(&self) -> impl Future<Output = Result<bool, GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let leaving = self.handle().in_open_session(move |present| group.client.leave(present));
        async move { Ok(leaving.await?) }
    }

    /// Resolves when this client is no member: it has not joined, has left, or was removed; another client
    /// has joined with its id; or its session has ended, and it does not recover.
    pub fn left(&self) -> Joinable<impl Future<Output = ()> + Send + use<M>> {
        let group = self.group.clone();
        Joinable::new(async move { group.client.left().await })
    }
}

/// # Listing and watching members
impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Returns the members, with all changes that completed before this call. The client does not follow them
    /// afterwards.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn members(&self) -> Result<Vec<GroupMember<M>>, GroupError> {
        let (_, page) = self.handle().query(&op::Members { after: None }, Consistency::Linearizable).await?;
        if is_last_page(&page) {
            let member = |(id, listed)| GroupMember::new(self.group.clone(), id, listed);
            return Ok(page.into_iter().map(member).collect());
        }
        // Several pages could show the group at different times.
        let members = self.view().await?;
        members.refresh().await?;
        Ok(members.all())
    }

    /// Returns a local copy of the members, which events keep up to date.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub async fn view(&self) -> Result<Members<M>, GroupError> {
        Members::of(self.group.clone()).await
    }

    /// Returns all changes of the members from now on, in their order.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub async fn on_change(&self) -> Result<MemberStream<M, MemberChange<M>>, GroupError> {
        Ok(self.view().await?.changes(Some))
    }

    /// Returns the members that join from now on.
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

    /// Returns the members that leave from now on, as they were.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub async fn on_leave(&self) -> Result<MemberStream<M>, GroupError> {
        let left = |change| if let MemberChange::Left(member) = change { Some(member) } else { None };
        Ok(self.view().await?.changes(left))
    }

    /// Returns the persistent members that die or return from now on.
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
    /// Runs the tasks that other clients ask of this member, in their order, up to 64 at the same time. Spawn
    /// this future, because dropping it loses the tasks in progress. If the client recovers, the future
    /// continues in the new session.
    ///
    /// Call this before [`join`](Self::join), as in `tokio::spawn(group.serve(tasks))`. Other clients see a
    /// member before its `join` completes, and a member that does not serve yet refuses their tasks.
    ///
    /// | if | then |
    /// |---|---|
    /// | a handler panics | Its caller gets [`GroupError::Lost`]. The other tasks go on. |
    /// | a handler blocks its thread | Within a second, another thread polls the other tasks. |
    /// | the session may have expired | No handler begins. Those that have begun go on, and are dropped once the session is known to have ended. |
    /// | the member is full, and all tasks of one handler have run for a second | That handler gets no further task until one ends. Its tasks no longer count towards the 64. |
    /// | no caller waits for a task any more | The task goes on. Once it has run for a second, its future is dropped if a wanted task needs its place. |
    /// | such tasks have waited for a second | Wanted tasks that have waited as long go first. The member keeps 256 of them, or 4 MiB. |
    ///
    /// A [scheduled](GroupMember::schedule) task is always wanted. While a server has an earlier version, all
    /// tasks are.
    ///
    /// # Errors
    /// The future ends only with an error: the session has ended, the group was deleted, or this client
    /// serves tasks already ([`GroupError::IsServing`]).
    pub fn serve(&self, tasks: Tasks) -> impl Future<Output = Result<(), GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let serving = group.for_serving();
        let mut server = Server::serve(&self.handle().present(), tasks.clone());
        async move {
            // The client stays a member as long as it runs tasks.
            let _serving = serving;
            let handle = group.client.handle();
            let mut backoff = Backoff::default();
            loop {
                match server.await {
                    GroupError::Resource(error) if handle.wait_to_retry(&error, &mut backoff).await => {}
                    end => return Err(end),
                }
                server = Server::serve(&handle.present(), tasks.clone());
            }
        }
    }
}

/// # Removing members
impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Removes a member, dead or alive. Returns whether it was there.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove(&self, id: &str) -> impl Future<Output = Result<bool, GroupError>> + Send + use<M> {
        self.handle().command(&Remove { id: id.into() }).reply()
    }

    /// Returns a handle whose [persistent members](Self::join_as) are removed after they have been dead for
    /// this long. By default, dead members stay.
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

    /// Prefer `atomix.group(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the group at a path, and creates it if there is none.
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
