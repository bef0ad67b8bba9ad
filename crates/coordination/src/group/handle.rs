//! The handle of a group.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::encoding::Encoder;
use atomix_resource::grant::Requests;
use atomix_resource::{Bytes, Handle, ResourceError, ResourceHandle, Session, Sharing, open};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::GroupError;
use super::joined::{Joined, Opened, PAUSE};
use super::member::GroupMember;
use super::members::{MemberChange, MemberStream, Members};
use super::op::{How, JoinRefusal, Listed, Remove, SetData, Status};
use super::serve::{Server, Tasks};
use super::state::Group;

/// A membership group. See [the module](crate::group) for what it promises. `M` is the type of the members' data.
///
/// Clones are cheap and share the open group. Each method submits its command when it is called. A client is
/// a member only as long as it has a clone of the handle with which it has joined, or a [`GroupMember`] of
/// that.
pub struct DistributedMembershipGroup<M = ()> {
    group: Arc<Opened>,
    forget_after: Option<Duration>,
    data: PhantomData<fn() -> M>,
}

impl<M: Serialize + DeserializeOwned> DistributedMembershipGroup<M> {
    /// Opens the group at a path, and creates it if there is none.
    ///
    /// # Errors
    /// [`ResourceError::WrongKind`] if the path holds something else; *not done* or *unknown*, after which the program can open it again.
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<M> {
        open(session, path, &(), Sharing::Shared)
    }

    /// The path of the group.
    #[must_use]
    pub fn path(&self) -> &str {
        self.group.requests.handle().path()
    }

    /// Returns a handle that joins as persistent members which are removed when they have been dead for so long. By default they stay.
    #[must_use]
    pub fn forget_after(&self, limit: Duration) -> Self {
        DistributedMembershipGroup { forget_after: Some(limit), ..self.clone() }
    }

    /// Joins the group until this client leaves, or its session ends. The group chooses the id. If the client recovers, it joins again.
    ///
    /// When the future completes, each live client that follows the members has the new one. Dropping it ends the membership.
    ///
    /// # Errors
    /// [`GroupError::NotJoined`]; *not done*; *unknown*: the membership is ended.
    pub fn join(&self) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M>
    where
        M: Default,
    {
        self.join_with(&M::default())
    }

    /// As [`DistributedMembershipGroup::join`], with data.
    ///
    /// # Errors
    /// As [`DistributedMembershipGroup::join`].
    pub fn join_with(
        &self,
        data: &M,
    ) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M> {
        self.join_how(How::Temporary, data)
    }

    /// Joins as a persistent member. After the end of this client's session it is [dead](Status::Dead), until
    /// a client joins with its id again.
    ///
    /// The last client that has joined with an id has it. The one before is no member any more.
    ///
    /// # Errors
    /// As [`DistributedMembershipGroup::join`].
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

    fn join_how(
        &self,
        how: How,
        data: &M,
    ) -> impl Future<Output = Result<GroupMember<M>, GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let joining = encoded(group.requests.handle().encoder(), data).map(|data| group.join(how, data));
        async move {
            let Joined { id, data, .. } = joining?.await?;
            Ok(GroupMember::new(group, id, Listed { data, status: Status::Alive }))
        }
    }

    /// Replaces the data of this client. When the future completes, each live client that follows the members has it.
    ///
    /// # Errors
    /// [`GroupError::NoMember`] if this client has not joined. [`JoinRefusal::Full`] if the group has no room for the data; the client
    /// then stays a member with its earlier data. *Not done* or *unknown*.
    pub fn set_data(&self, data: &M) -> impl Future<Output = Result<(), GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let changing = encoded(group.requests.handle().encoder(), data).map(|data| {
            let call = group.requests.handle().command_delivered(&SetData { data: data.clone() });
            (call, data, group.requests.handle().instance())
        });
        async move {
            let (call, data, instance) = changing?;
            if !call.await?.1 {
                // The reply names no reason. A removal would have reached this client before it.
                // After a recovery, the new instance is no member until it has joined again.
                let is_member = group.joined().is_some_and(|joined| joined.instance == instance);
                return Err(if is_member {
                    GroupError::NotJoined(JoinRefusal::Full)
                } else {
                    GroupError::NoMember
                });
            }
            group.set_data(data);
            Ok(())
        }
    }

    /// Leaves the group. Returns whether this client was a member.
    ///
    /// # Errors
    /// *not done* or *unknown*.
    pub fn leave(&self) -> impl Future<Output = Result<bool, GroupError>> + Send + use<M> {
        self.group.leave()
    }

    /// Resolves when this client is no member: it has not joined, has left, or was removed; another client
    /// has joined with its id; or its session has ended, and it does not recover.
    pub fn left(&self) -> impl Future<Output = ()> + Send + use<M> {
        let group = self.group.clone();
        async move { group.left().await }
    }

    /// Removes a member, dead or alive. Returns whether it was there.
    ///
    /// # Errors
    /// *not done* or *unknown*.
    pub fn remove(&self, id: &str) -> impl Future<Output = Result<bool, GroupError>> + Send + use<M> {
        self.group.requests.handle().command(&Remove { id: id.into() }).reply()
    }

    /// Returns the members, with all changes that completed before this call.
    ///
    /// # Errors
    /// *not done*.
    pub async fn members(&self) -> Result<Vec<GroupMember<M>>, GroupError> {
        let members = self.view().await?;
        members.refresh().await?;
        Ok(members.all())
    }

    /// Returns a local copy of the members, which stays exact.
    ///
    /// # Errors
    /// *not done*.
    pub async fn view(&self) -> Result<Members<M>, GroupError> {
        Members::of(self.group.clone()).await
    }

    /// Returns the members that join from now on.
    #[doc = example!(r#"
let group: DistributedMembershipGroup = DistributedMembershipGroup::open(&session, "/workers").await?;
let mut joined = group.on_join().await?;
let member = group.join().await?;
assert_eq!(joined.next().await?.id(), member.id());
"#)]
    /// # Errors
    /// *not done*.
    pub async fn on_join(&self) -> Result<MemberStream<M>, GroupError> {
        let joined = |change| if let MemberChange::Joined(member) = change { Some(member) } else { None };
        Ok(self.view().await?.changes(joined))
    }

    /// Returns the members that leave from now on, as they were.
    ///
    /// # Errors
    /// *not done*.
    pub async fn on_leave(&self) -> Result<MemberStream<M>, GroupError> {
        let left = |change| if let MemberChange::Left(member) = change { Some(member) } else { None };
        Ok(self.view().await?.changes(left))
    }

    /// Returns the persistent members that die or return from now on.
    ///
    /// # Errors
    /// *not done*.
    pub async fn on_status(&self) -> Result<MemberStream<M>, GroupError> {
        let with_status = |change| match change {
            MemberChange::Changed { before, now } if before.status() != now.status() => Some(now),
            _ => None,
        };
        Ok(self.view().await?.changes(with_status))
    }

    /// Returns all changes of the members from now on, in their order.
    ///
    /// # Errors
    /// *not done*.
    pub async fn on_change(&self) -> Result<MemberStream<M, MemberChange<M>>, GroupError> {
        Ok(self.view().await?.changes(Some))
    }

    /// Runs the tasks that other clients ask of this member, up to 64 at the same time. Run this in a task of
    /// your own: tasks are lost when it is dropped, or when one of them panics. If the client recovers, this
    /// goes on.
    ///
    /// # Errors
    /// [`GroupError::IsServing`]; *not done*: the session has ended, or the group was deleted. This returns only with an error.
    pub fn serve(&self, tasks: Tasks) -> impl Future<Output = Result<(), GroupError>> + Send + use<M> {
        let group = self.group.clone();
        let mut present = group.requests.handle().present();
        let mut server = Server::serve(present.clone(), tasks.clone());
        async move {
            // The client stays a member as long as it runs tasks.
            let handle = group.requests.handle();
            loop {
                let end = server.await;
                let goes_on = matches!(
                    &end,
                    GroupError::Resource(error @ (ResourceError::NotDone(_) | ResourceError::Unknown(_)))
                        if !error.is_denied()
                );
                if !goes_on || !handle.recovered().await {
                    return Err(end);
                }
                let session = present.session();
                if !session.state().is_final() {
                    // It was refused, for example because too many commands are under way.
                    session.sleep_until(session.now() + PAUSE).await;
                }
                present = handle.present();
                server = Server::serve(present.clone(), tasks.clone());
            }
        }
    }
}

fn encoded<M: Serialize + DeserializeOwned>(encoder: Encoder, data: &M) -> Result<Bytes, GroupError> {
    encoder.readable_value::<M, M>(data).map_err(|error| error.not_sent().into())
}

impl<M: Serialize + DeserializeOwned> ResourceHandle for DistributedMembershipGroup<M> {
    type State = Group;

    fn from_handle(handle: Handle<Group>) -> Self {
        let group = Opened::new(Requests::new(handle));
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
            .field("group", self.group.requests.handle())
            .finish_non_exhaustive()
    }
}
