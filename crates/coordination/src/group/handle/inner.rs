//! Joins and leaves a group, updates the member's data, and rejoins after a session recovery.
//!
//! Several functions here take a *session-bound* handle, which is one that `Handle::present` returned. Such a
//! handle remains tied to one session, even if the client has since opened another.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Poll;

use atomix_resource::grant::Requests;
use atomix_resource::{
    Bytes, Call, Handle, Index, PerSession, Renewal, Renewing, ResourceError, Session, Subscription,
    keep_trying,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::members::SharedView;
use super::membership::{Data, Joined, Membership};
use crate::group::error::GroupError;
use crate::group::op::{GroupEvent, How, Join, JoinRefusal, Leave, Leaving, SetData};
use crate::group::state::Group;

/// The state behind one handle to a group. The handle shares this state with its clones, and with the
/// members, views and streams that it returns.
///
/// The client leaves the group once every `GroupInner` through which it joined or is serving has been
/// dropped.
pub(super) struct GroupInner {
    pub(super) client: Arc<GroupClient>,
}

impl GroupInner {
    pub(super) fn new(handle: Handle<Group>) -> Arc<Self> {
        let client = handle.shared(GroupClient::handle, || GroupClient::new(handle.clone()));
        Arc::new(GroupInner { client })
    }

    /// Returns a new `GroupInner` for a call to `serve`. As long as this value exists, the client remains in
    /// the group even if the application drops its other handles. This also applies if the client joins after
    /// it started serving.
    pub(super) fn for_serving(&self) -> Arc<Self> {
        let opened = Arc::new(GroupInner { client: self.client.clone() });
        self.client.update(|membership| membership.servers.push(Arc::downgrade(&opened)));
        opened
    }

    /// Submits `join` immediately through a session-bound handle.
    ///
    /// The future resolves once the clients that watch the group know about the member. Dropping it earlier
    /// undoes the join, unless the client was already a member.
    pub(super) fn join(
        self: &Arc<Self>,
        handle: Handle<Group>,
        join: &Join,
    ) -> impl Future<Output = Result<Result<String, JoinRefusal>, ResourceError>> + Send + use<> {
        let opened = self.clone();
        let how = join.how.clone();
        let order = self.client.in_order(&handle);
        self.client.follow_dismissals(&handle);
        let (data, left) = self.client.update(|membership| {
            membership.joining += 1;
            membership.may_be_listed = true;
            (membership.number(join.data.clone()), membership.left)
        });
        let call = handle.command_delivered(join);
        drop(order);
        let mut joining = PendingJoin { client: self.client.clone(), how, data, is_decided: false };
        async move {
            let reply = call.await;
            joining.is_decided = reply.as_ref().err().is_none_or(ResourceError::is_not_done);
            if let Ok((since, Ok(id))) = &reply {
                let mut joined = Joined::new(&handle, id.clone(), &joining.how, *since);
                joined.holders.push(Arc::downgrade(&opened));
                opened.client.update(|membership| {
                    membership.accept(&joining.data);
                    membership.admit(joined, left);
                });
            }
            drop(joining);
            Ok(reply?.1)
        }
    }
}

impl Drop for GroupInner {
    fn drop(&mut self) {
        self.client.settle();
    }
}

/// A client's state for one group. The client's shared handles to the group all use this value, so they agree
/// on whether the client is a member.
pub(super) struct GroupClient {
    pub(super) requests: Arc<Requests<Group>>,
    pub(super) view: SharedView,
    membership: Arc<watch::Sender<Membership>>,
    /// The most recent attempt to rejoin after a session recovery.
    ///
    /// This mutex is also held while submitting membership commands, so that `membership` is updated in the
    /// same order in which the commands are submitted.
    rejoin: Mutex<Option<Rejoin>>,
    /// For each session, a subscription to the events that tell the client that it is no longer a member.
    ends: PerSession<Subscription>,
}

/// An attempt to rejoin the group after a session recovery.
struct Rejoin {
    /// A handle that is bound to the session in which the `Join` was submitted.
    handle: Handle<Group>,
    /// The pending command, or `None` once `join_again` has taken it to await the response.
    submitted: Option<JoinCall>,
}

struct JoinCall {
    call: Call<Result<String, JoinRefusal>>,
    how: How,
    data: Data,
    /// The value of [`Membership::left`] when the command was submitted.
    left: u64,
}

impl GroupClient {
    fn new(handle: Handle<Group>) -> Arc<Self> {
        let group = Arc::new(GroupClient {
            requests: Requests::new(handle),
            view: SharedView::default(),
            membership: Arc::default(),
            rejoin: Mutex::default(),
            ends: PerSession::default(),
        });
        if let Some(client) = group.handle().session().client() {
            let renewal: Weak<dyn Renewal> = Arc::downgrade(&(group.clone() as Arc<dyn Renewal>));
            // Retry if the client switches to a new session between `current` and `renew`.
            while !client.renew(&client.current(), renewal.clone()) {}
        }
        group
    }

    pub(super) fn handle(&self) -> &Handle<Group> {
        self.requests.handle()
    }

    /// Applies `change` to the membership and notifies anything that is waiting on it.
    ///
    /// `change` must not call into the session. The session's event sinks also update the membership, so that
    /// could deadlock.
    fn update<T>(&self, change: impl FnOnce(&mut Membership) -> T) -> T {
        let mut result = None;
        self.membership.send_modify(|membership| result = Some(change(membership)));
        result.expect("`send_modify` calls its closure")
    }

    fn lock_order(&self) -> MutexGuard<'_, Option<Rejoin>> {
        self.rejoin.lock()
    }

    /// Acquires the lock that orders membership commands.
    ///
    /// If the client joined in an older session than the one that `handle` is bound to, this first submits a
    /// command to rejoin, so that the caller's command is applied after it.
    fn in_order(&self, handle: &Handle<Group>) -> MutexGuard<'_, Option<Rejoin>> {
        let mut rejoin = self.lock_order();
        let is_submitted =
            rejoin.as_ref().is_some_and(|last| Arc::ptr_eq(last.handle.session(), handle.session()));
        if is_submitted || handle.session().state().is_final() {
            return rejoin;
        }
        let due = {
            let membership = self.membership.borrow();
            let data = membership.data();
            let joined = membership.joined.as_ref().filter(|joined| !joined.is_in(handle));
            joined.map(|joined| (joined.again(data.bytes.clone()), data.clone(), membership.left))
        };
        if let Some((join, data, left)) = due {
            self.follow_dismissals(handle);
            // Unlike a normal join, a rejoin doesn't wait for delivery to the watchers, because an
            // unresponsive watcher would delay the recovery.
            let submitted = JoinCall { call: handle.command(&join), how: join.how, data, left };
            *rejoin = Some(Rejoin { handle: handle.clone(), submitted: Some(submitted) });
        }
        rejoin
    }

    /// Leaves the group if the application has dropped every handle that it joined through and isn't serving
    /// tasks. Also undoes a join whose outcome is unknown, unless the client is a member anyway.
    fn settle(&self) {
        let _order = self.lock_order();
        if let Some(how) = self.update(Membership::settle) {
            self.handle().command_detached(&Leave { how });
        }
    }

    /// Immediately submits a `SetData` command through a session-bound handle.
    pub(super) fn set_data(
        self: &Arc<Self>,
        handle: Handle<Group>,
        bytes: &Bytes,
    ) -> impl Future<Output = Result<Result<(), GroupError>, ResourceError>> + Send + use<> {
        let order = self.in_order(&handle);
        let data = self.update(|membership| membership.number(bytes.clone()));
        let call = handle.command_delivered(&SetData { data: bytes.clone() });
        drop(order);
        let mut writing = PendingWrite { client: self.clone(), data, is_decided: false };
        async move {
            let reply = call.await;
            writing.is_decided = reply.as_ref().err().is_none_or(ResourceError::is_not_done);
            let PendingWrite { client, data, .. } = &writing;
            if reply?.1 {
                client.update(|membership| membership.accept(data));
                return Ok(Ok(()));
            }
            // The command fails if the client isn't a member or if the group is full, but the response
            // doesn't say which. The event that reports a removal would have arrived before the response. If
            // the client is still a member, the group must therefore be full.
            let is_member =
                client.membership.borrow().joined.as_ref().is_some_and(|joined| joined.is_in(&handle));
            Ok(Err(if is_member { GroupError::NotJoined(JoinRefusal::Full) } else { GroupError::NoMember }))
        }
    }

    /// Immediately submits a `Leave` command through a session-bound handle.
    pub(super) fn leave(
        self: &Arc<Self>,
        handle: Handle<Group>,
    ) -> impl Future<Output = Result<bool, ResourceError>> + Send + use<> {
        let client = self.clone();
        let order = self.in_order(&handle);
        let (before, departed, data, left) = self.update(|membership| {
            membership.left += 1;
            (membership.joined.take(), membership.departed.take(), membership.data().clone(), membership.left)
        });
        // If the session ended during an earlier attempt to leave, the group may still list the persistent
        // member. `Leave` can only remove the caller's own member, so rejoin as that member first.
        if let Some(departed) = departed.as_ref().filter(|departed| departed.persistence.is_some()) {
            drop(handle.command(&departed.again(data.bytes)));
        }
        let call = handle.reserved().command(&Leave { how: Leaving::Gone });
        drop(order);
        async move {
            let reply = call.await;
            let is_refused = reply.as_ref().is_err_and(ResourceError::is_not_done);
            let has_ended = handle.session().state().is_final();
            let was_temporary = departed.as_ref().is_some_and(|departed| departed.persistence.is_none());
            client.update(|membership| {
                if membership.left != left || membership.joined.is_some() {
                    return;
                }
                let before = before.filter(|before| before.since > membership.dismissed);
                if is_refused && has_ended {
                    membership.departed = before.or(departed);
                } else if is_refused {
                    // The command had no effect, so restore the earlier membership, if there still is one.
                    membership.joined = before;
                    membership.departed = departed;
                } else if reply.is_ok() && membership.joining == 0 {
                    membership.may_be_listed = false;
                }
            });
            client.settle();
            Ok(reply?.1 || was_temporary)
        }
    }

    /// Waits until this client is no longer a member and won't rejoin automatically.
    pub(super) async fn left(&self) {
        let mut membership = self.membership.subscribe();
        let mut left = pin!(membership.wait_for(|membership| membership.joined.is_none()));
        let mut goes_on = self.handle().session().client().map(|client| client.goes_on());
        let mut ended = pin!(async {
            match &mut goes_on {
                Some(goes_on) => drop(goes_on.wait_for(|goes_on| !goes_on).await),
                None => pending().await,
            }
        });
        poll_fn(|cx| match left.as_mut().poll(cx).is_ready() || ended.as_mut().poll(cx).is_ready() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
    }

    /// Subscribes to the events that end this client's membership, in the session that `handle` is bound to.
    /// Does nothing if that session already has a subscription.
    fn follow_dismissals(&self, handle: &Handle<Group>) {
        let membership = Arc::downgrade(&self.membership);
        let recovers = self.handle().session().client().is_some();
        self.ends.of(handle, || {
            let end = MembershipEnd { membership, recovers };
            handle.events(move |index, event| end.on_event(index, &event))
        });
    }

    /// Rejoins with the same ID and data after a session recovery. Returns `false` if the attempt should be
    /// retried, and `true` if it succeeded, wasn't needed or failed permanently.
    async fn join_again(&self) -> bool {
        if self.membership.borrow().joined.is_none() {
            return true;
        }
        if !self.handle().recovered().await {
            return false;
        }
        let handle = self.handle().present();
        let submitted = self.in_order(&handle).as_mut().and_then(|rejoin| rejoin.submitted.take());
        let Some(JoinCall { call, how, data, left }) = submitted else { return true };
        let reply = call.await;
        let mut rejoin = self.lock_order();
        let is_over = self.update(|membership| {
            match reply {
                Ok((since, Ok(id))) => {
                    membership.accept(&data);
                    membership.admit(Joined::new(&handle, id, &how, since), left);
                    return true;
                }
                Ok((_, Err(JoinRefusal::Full))) if membership.reject(&data) => return false,
                Err(error) if error != ResourceError::Deleted && !error.is_denied() => return false,
                Ok((_, Err(_))) | Err(_) => {}
            }
            // The rejection is permanent, so forget the old membership. Keep any new one that the application
            // created in this session in the meantime.
            membership.joined.take_if(|joined| !joined.is_in(&handle));
            true
        });
        if !is_over {
            *rejoin = None;
        }
        is_over
    }
}

impl Drop for GroupClient {
    fn drop(&mut self) {
        let may_be_listed = self.membership.borrow().may_be_listed;
        if may_be_listed {
            self.handle().command_detached(&Leave { how: Leaving::Stays });
        }
    }
}

impl Renewal for GroupClient {
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing {
        keep_trying(&self, session, |client| async move { client.join_again().await })
    }
}

/// Tracks a `Join` that is in flight. If this value is dropped before the outcome is known, the client undoes
/// the join, unless another call has also made it a member.
struct PendingJoin {
    client: Arc<GroupClient>,
    how: How,
    data: Data,
    is_decided: bool,
}

impl Drop for PendingJoin {
    fn drop(&mut self) {
        self.client.update(|membership| {
            membership.joining -= 1;
            if self.is_decided {
                return;
            }
            membership.has_doubtful_join = true;
            let replaces_data = membership.joined.as_ref().is_some_and(|joined| match &self.how {
                How::Temporary => true,
                How::Persistent { id, .. } | How::Again { id, .. } => *id == joined.id,
            });
            if replaces_data {
                membership.doubt(&self.data);
            }
        });
        self.client.settle();
    }
}

/// Tracks a `SetData` that is in flight.
///
/// The command can take effect even if its future is dropped. If the outcome is unknown, the client therefore
/// remembers the new data, so that rejoining after a session recovery doesn't revert it.
struct PendingWrite {
    client: Arc<GroupClient>,
    data: Data,
    is_decided: bool,
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if !self.is_decided {
            self.client.update(|membership| membership.doubt(&self.data));
        }
    }
}

/// Listens to one session's events in order to detect that the client is no longer a member.
///
/// This value is dropped when that session ends, which also ends the membership if the client doesn't
/// recover.
struct MembershipEnd {
    membership: Weak<watch::Sender<Membership>>,
    recovers: bool,
}

impl MembershipEnd {
    fn on_event(&self, index: Index, event: &Result<GroupEvent, ResourceError>) {
        if matches!(event, Ok(GroupEvent::Dismissed | GroupEvent::Deleted)) {
            self.end(index);
        }
    }

    fn end(&self, index: Index) {
        if let Some(membership) = self.membership.upgrade() {
            membership.send_modify(|membership| {
                membership.joined = None;
                membership.dismissed = membership.dismissed.max(index);
            });
        }
    }
}

impl Drop for MembershipEnd {
    fn drop(&mut self) {
        if !self.recovers {
            self.end(Index::ZERO);
        }
    }
}
