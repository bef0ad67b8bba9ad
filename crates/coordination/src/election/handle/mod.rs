//! The client-side handle to an election.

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

/// A handle to a leader election, which picks one of several candidates as the leader.
///
/// You get this handle from `atomix.election(path)`. Each leader has an [`epoch`](crate::Leadership::epoch),
/// which serves as its fencing token. See the [module documentation](crate::election) for the guarantees and
/// an example.
///
/// The handle is cheap to clone, and all clones refer to the same election.
#[derive(Clone, Debug)]
pub struct DistributedLeaderElection(Arc<Contender<Election>>);

/// # Becoming the leader
impl DistributedLeaderElection {
    /// Registers this client as a candidate, behind any earlier candidates.
    ///
    /// The registration starts when you first poll the future. Call [`Elections::next`] on the result to wait
    /// until the client is elected.
    #[doc = example!(r#"
let mut elections = election.on_election().await?;
let leadership = elections.next().await?; // Waits until this client is elected.
assert!(election.is_leader(leadership.epoch()).await?);
"#)]
    /// A task can register again after it loses the leadership, without dropping its old `Leadership` guard
    /// first. The call gives up the old leadership if both of the following are true:
    ///
    /// - The task learned from the guard that the leadership was lost, for example through `run` or `lost`.
    /// - No other task has used the guard.
    ///
    /// # Errors
    /// - [`LockError::QueueFull`] if too many candidates are already waiting.
    /// - [`LockError::Deleted`] if the election was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the session has ended.
    ///
    /// It is safe to retry after any error. If the outcome is unknown, the client withdraws the candidacy.
    #[track_caller]
    pub fn on_election(&self) -> impl Future<Output = Result<Elections, LockError>> + Send + use<> {
        Elections::register(self.0.clone(), None)
    }

    /// Registers this client as a candidate and attaches `data`, such as its address, for other clients to
    /// read.
    ///
    /// Whenever this candidate is the leader, other clients can get the data from
    /// [`leader_with_data`](Self::leader_with_data) or [`watch_with_data`](Self::watch_with_data). In all
    /// other respects, this method works like [`on_election`](Self::on_election).
    ///
    /// Clients read the leader and its data together, so they never see a new leader with the old address. To
    /// change the data, you must resign, drop the `Elections` and register again. Anyone with the `read`
    /// permission can see the data, so it must not contain secrets.
    #[doc = example!(r#"
let mut elections = election.on_election_with("10.0.0.7:80").await?;
let leadership = elections.next().await?;

let leader = election.leader_with_data().await?.expect("a leader");
assert_eq!(leader.epoch(), leadership.epoch());
assert_eq!(leader.data::<String>()?.as_deref(), Some("10.0.0.7:80"));
"#)]
    /// # Errors
    /// - [`LockError::DataTooLarge`] if the encoded data is larger than [`DATA_BYTES`].
    /// - [`ResourceError::NotUnderstood`] if an unfinished upgrade keeps this method disabled.
    /// - Any error that [`DistributedLeaderElection::on_election`] can return.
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

    /// Asks the cluster whether this client is the current leader and has the given epoch.
    ///
    /// A client that was replaced may not know it yet, so you can use this check before a critical step. The
    /// read is linearizable. If the client's session has ended, the result is `false`.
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
    /// Returns the current leader with its data, or `None` if there is no leader. The read is linearizable.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLeaderElection::is_leader`]. Unlike that method, it can
    /// also fail because the session has ended.
    pub fn leader_with_data(
        &self,
    ) -> impl Future<Output = Result<Option<LeaderWithData>, LockError>> + Send + use<> {
        let leader = leaders::read(self.0.handle());
        async move { Ok(leader.await?) }
    }

    /// Starts a watch that yields the leader and its data whenever the leader changes.
    ///
    /// The first item is the current leader. The watch continues after the client recovers from a lost
    /// session. Each watch sends one query whenever the leader changes.
    #[doc = example!(r#"
let mut leaders = election.watch_with_data().await?;
assert_eq!(leaders.next().await?, None); // There is no leader yet.
let _leadership = election.on_election_with(&8080).await?.next().await?;
let leader = leaders.next().await?.expect("a leader");
assert_eq!(leader.data::<u16>()?, Some(8080));
"#)]
    /// # Errors
    /// Fails for the same reasons as [`DistributedLeaderElection::watch`].
    pub fn watch_with_data(&self) -> impl Future<Output = Result<LeaderWatch, LockError>> + Send + use<> {
        let handle = self.0.handle().clone();
        let changes = self.watch();
        async move { Ok(LeaderWatch::new(handle, changes.await?.resubscribing())) }
    }

    /// Starts a watch that yields the leader's session and epoch whenever the leader changes.
    ///
    /// The first item is the current leader. If you also need the leader's data, use
    /// [`watch_with_data`](Self::watch_with_data).
    #[doc = example!(r#"
let mut leaders = election.watch().await?;
assert_eq!(leaders.next().await?, None); // There is no leader yet.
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

    /// Returns the current leader and the waiting candidates. The read is linearizable.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLeaderElection::is_leader`]. Unlike that method, it can
    /// also fail because the session has ended.
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, LockError>> + Send + use<> {
        self.0.handle().query(&Inspect {}, Consistency::Linearizable).reply()
    }
}

/// # Changing the leader
impl DistributedLeaderElection {
    /// Evicts the leader that has the given epoch. Returns `false` if that leadership is no longer the
    /// current one.
    ///
    /// The next candidate is elected only after the evicted leader drops its
    /// [`Leadership`](crate::Leadership), gives it up through [`Elections::next`], or loses its session.
    ///
    /// # Errors
    /// Returns [`LockError::Deleted`] if the election was deleted.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn evict(&self, epoch: Token) -> impl Future<Output = Result<bool, LockError>> + Send + use<> {
        self.0.handle().command(&Evict { epoch }).reply()
    }

    /// Moves the given client's candidate to the front of the queue, so that it is elected next. Returns
    /// `false` if the client isn't a waiting candidate.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLeaderElection::evict`].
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

    /// Opens the election at `path`, creating it if it doesn't exist. This doesn't make the client a
    /// candidate.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.election(path)` instead.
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
