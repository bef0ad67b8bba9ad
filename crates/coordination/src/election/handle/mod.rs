//! Runs on clients: the handle of an election.

pub(super) mod candidacy;
pub(super) mod leaders;
mod pace;

use std::sync::Arc;

use atomix_resource::{
    Consistency, Handle, ResourceError, ResourceHandle, Session, SessionId, Sharing, ValueWatch, WatchEvent,
    open,
};
use serde::Serialize;

use self::candidacy::Elections;
use self::leaders::{LeaderWatch, LeaderWithData};
use super::DATA_BYTES;
use super::op::{ElectionEvent, Evict, Inspect, Inspection, IsLeader, Leader, Promote, Unwatch, Watch};
use super::state::Election;
use crate::error::LockError;
use crate::guard::contender::Contender;
use crate::token::Token;

/// A leader election: one leader among the candidates. A leader's [`epoch`](crate::Leadership::epoch) is its
/// fencing token.
///
/// `atomix.election(path)` returns this handle. The [module](crate::election) has the guarantees and an
/// example.
///
/// Clones are cheap and share the open election. Each method submits its command when it is called.
#[derive(Clone, Debug)]
pub struct DistributedLeaderElection(Arc<Contender<Election>>);

/// # Becoming the leader
impl DistributedLeaderElection {
    /// Registers this client as a candidate, behind earlier ones. When the future completes, the client can
    /// be elected.
    #[doc = example!(r#"
let mut elections = election.on_election().await?;
let leadership = elections.next().await?; // waits until this client leads
assert!(election.is_leader(leadership.epoch()).await?);
"#)]
    /// The call gives up a lost leadership of its own task, as [`Elections::next`] does.
    ///
    /// # Errors
    /// - [`LockError::QueueFull`] if too many requests wait already.
    /// - [`LockError::Deleted`] if the election was deleted.
    ///
    /// A retry is safe after any error. If the outcome is unknown, the client withdraws the candidacy.
    #[track_caller]
    pub fn on_election(&self) -> impl Future<Output = Result<Elections, LockError>> + Send + use<> {
        Elections::register(self.0.clone(), None)
    }

    /// Prefer this to [`on_election`](Self::on_election) if other clients need data about the leader, such as
    /// its address. They get the data with each leadership of this candidacy.
    #[doc = example!(r#"
let mut elections = election.on_election_with("10.0.0.7:80").await?;
let leadership = elections.next().await?;

let leader = election.leader_with_data().await?.expect("a leader");
assert_eq!(leader.epoch(), leadership.epoch());
assert_eq!(leader.data::<String>()?.as_deref(), Some("10.0.0.7:80"));
"#)]
    /// # Errors
    /// - [`LockError::DataTooLarge`] if the encoded data exceeds its limit.
    /// - [`ResourceError::NotUnderstood`] while a server has an earlier version.
    /// - The errors of [`DistributedLeaderElection::on_election`].
    #[track_caller]
    pub fn on_election_with<D: Serialize + ?Sized>(
        &self,
        data: &D,
    ) -> impl Future<Output = Result<Elections, LockError>> + Send + use<D> {
        let registration = match self.0.handle().encoder().value(data) {
            Ok(data) if data.len() <= DATA_BYTES => Ok(Elections::register(self.0.clone(), Some(data))),
            Ok(_) => Err(LockError::DataTooLarge),
            Err(error) => Err(error.not_sent().into()),
        };
        async move { registration?.await }
    }

    /// Returns whether this client leads with this epoch. Linearizable. Ask before a critical step: a client
    /// that was replaced may not know it yet. Without a session, a client does not lead.
    #[doc = example!(r#"
let leadership = election.on_election().await?.next().await?;
let epoch = leadership.epoch();
leadership.resign().await?;
assert!(!election.is_leader(epoch).await?);
"#)]
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_leader(&self, epoch: Token) -> impl Future<Output = Result<bool, LockError>> + Send + use<> {
        let handle = self.0.handle().present();
        let answer = handle.query(&IsLeader { epoch }, Consistency::Linearizable).reply();
        async move {
            let answer = answer.await;
            if handle.session().state().is_final() { Ok(false) } else { answer }
        }
    }
}

/// # Finding the leader
impl DistributedLeaderElection {
    /// Returns the present leader with its data. `None` if there is no leader. Linearizable.
    ///
    /// # Errors
    /// The same as for [`DistributedLeaderElection::is_leader`].
    pub fn leader_with_data(
        &self,
    ) -> impl Future<Output = Result<Option<LeaderWithData>, LockError>> + Send + use<> {
        let leader = leaders::read(self.0.handle());
        async move { Ok(leader.await?) }
    }

    /// Follows the leader with its data. The stream begins with the present one, and outlasts a recovery.
    #[doc = example!(r#"
let mut leaders = election.watch_with_data().await?;
assert_eq!(leaders.next().await?, None); // there is no leader yet
let _leadership = election.on_election_with(&8080).await?.next().await?;
let leader = leaders.next().await?.expect("a leader");
assert_eq!(leader.data::<u16>()?, Some(8080));
"#)]
    /// # Errors
    /// The same as for [`DistributedLeaderElection::watch`].
    pub fn watch_with_data(&self) -> impl Future<Output = Result<LeaderWatch, LockError>> + Send + use<> {
        let handle = self.0.handle().clone();
        let changes = self.watch();
        async move { Ok(LeaderWatch::new(handle, changes.await?.resubscribing())) }
    }

    /// Prefer this to [`watch_with_data`](Self::watch_with_data) if you need only each leader's session and
    /// epoch. The stream begins with the present leader.
    #[doc = example!(r#"
let mut leaders = election.watch().await?;
assert_eq!(leaders.next().await?, None); // there is no leader yet
let leadership = election.on_election().await?.next().await?;
assert_eq!(leaders.next().await?.map(|leader| leader.epoch), Some(leadership.epoch()));
"#)]
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn watch(
        &self,
    ) -> impl Future<Output = Result<ValueWatch<Option<Leader>>, LockError>> + Send + use<> {
        let leaders = ValueWatch::start::<_, _, Unwatch>(self.0.handle(), &Watch {}, |event| match event {
            ElectionEvent::Leader(leader) => WatchEvent::Value(leader),
            ElectionEvent::Grant(_) => WatchEvent::Nothing,
            ElectionEvent::Deleted => WatchEvent::End,
        });
        async move { Ok(leaders.await?) }
    }

    /// Returns the leader and the candidates. Linearizable.
    ///
    /// # Errors
    /// The same as for [`DistributedLeaderElection::is_leader`].
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, LockError>> + Send + use<> {
        self.0.handle().query(&Inspect {}, Consistency::Linearizable).reply()
    }
}

/// # Changing the leader
impl DistributedLeaderElection {
    /// Takes the leadership from the present leader. Returns false if another epoch has begun. The next
    /// candidate leads after the present leader has dropped its [`Leadership`](crate::Leadership), has asked
    /// for the next one, or has lost its session.
    ///
    /// # Errors
    /// [`LockError::Deleted`] if the resource was deleted.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn evict(&self, epoch: Token) -> impl Future<Output = Result<bool, LockError>> + Send + use<> {
        self.0.handle().command(&Evict { epoch }).reply()
    }

    /// Moves a client's candidate to the head of the queue. Returns `false` if the client is no candidate.
    ///
    /// # Errors
    /// The same as for [`DistributedLeaderElection::evict`].
    pub fn promote(&self, client: SessionId) -> impl Future<Output = Result<bool, LockError>> + Send + use<> {
        self.0.handle().command(&Promote { session: client }).reply()
    }
}

/// # Path and opening
impl DistributedLeaderElection {
    /// Returns the path of the election.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.handle().path()
    }

    /// Prefer `atomix.election(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the election at a path, and creates it if there is none.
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

impl ResourceHandle for DistributedLeaderElection {
    type State = Election;

    fn from_handle(handle: Handle<Election>) -> Self {
        DistributedLeaderElection(Contender::of(&handle))
    }
}
