//! The calls that change the membership of this client, also through recoveries.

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

/// One opening of a group. A handle shares it with its clones, members and streams.
///
/// The membership ends when all openings are dropped through which the program has joined.
pub(super) struct GroupInner {
    pub(super) client: Arc<GroupClient>,
}

impl GroupInner {
    pub(super) fn new(handle: Handle<Group>) -> Arc<Self> {
        let client = handle.shared(GroupClient::handle, || GroupClient::new(handle.clone()));
        Arc::new(GroupInner { client })
    }

    /// Returns an opening that keeps the present membership, and every later one.
    pub(super) fn for_serving(&self) -> Arc<Self> {
        let opened = Arc::new(GroupInner { client: self.client.clone() });
        self.client.update(|membership| membership.servers.push(Arc::downgrade(&opened)));
        opened
    }

    /// Joins the group through a present handle. The command is submitted immediately. The future waits until
    /// the other clients know the member. Dropping it ends the membership, unless there was one before.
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

/// The part of one client in a group. All its openings of the group share it, so that they agree.
pub(super) struct GroupClient {
    pub(super) requests: Arc<Requests<Group>>,
    pub(super) view: SharedView,
    membership: Arc<watch::Sender<Membership>>,
    /// The join in the latest session. The lock also gives changes of `membership` the order of their
    /// commands.
    rejoin: Mutex<Option<Rejoin>>,
    /// Subscription to the end of the membership.
    ends: PerSession<Subscription>,
}

/// The command by which a client joins again after a recovery.
struct Rejoin {
    /// The group in that session.
    handle: Handle<Group>,
    /// `None` once the renewal waits for it.
    submitted: Option<JoinCall>,
}

struct JoinCall {
    call: Call<Result<String, JoinRefusal>>,
    how: How,
    data: Data,
    /// [`Membership::left`] at the submission.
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
            // The client can open its next session in between.
            while !client.renew(&client.current(), renewal.clone()) {}
        }
        group
    }

    pub(super) fn handle(&self) -> &Handle<Group> {
        self.requests.handle()
    }

    /// Changes the membership. `change` must not use the session, whose event sinks change the membership
    /// too.
    fn update<T>(&self, change: impl FnOnce(&mut Membership) -> T) -> T {
        let mut result = None;
        self.membership.send_modify(|membership| result = Some(change(membership)));
        result.expect("`send_modify` calls its closure")
    }

    fn lock_order(&self) -> MutexGuard<'_, Option<Rejoin>> {
        self.rejoin.lock()
    }

    /// Takes the lock for a command about the membership. If the client is a member in an earlier session
    /// than that of the present handle, it joins again first.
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
            // A recovering client does not wait for the other clients, because a silent one would delay it.
            let submitted = JoinCall { call: handle.command(&join), how: join.how, data, left };
            *rejoin = Some(Rejoin { handle: handle.clone(), submitted: Some(submitted) });
        }
        rejoin
    }

    /// Leaves the group if the program holds nothing that keeps the membership.
    fn settle(&self) {
        let _order = self.lock_order();
        if let Some(how) = self.update(Membership::settle) {
            self.handle().command_detached(&Leave { how });
        }
    }

    /// Replaces the data through a present handle. The command is submitted immediately.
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
            // The reply names no reason. A removal would have reached this client before it.
            let is_member =
                client.membership.borrow().joined.as_ref().is_some_and(|joined| joined.is_in(&handle));
            Ok(Err(if is_member { GroupError::NotJoined(JoinRefusal::Full) } else { GroupError::NoMember }))
        }
    }

    /// Leaves the group through a present handle. The command is submitted immediately.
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
        // A persistent member has outlasted its session, and only its client can leave.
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
                    // It is still a member.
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

    /// Waits until this client is no member and will not join again by itself.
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

    /// Lets events in the session of a present handle report the end of this client's membership.
    fn follow_dismissals(&self, handle: &Handle<Group>) {
        let membership = Arc::downgrade(&self.membership);
        let recovers = self.handle().session().client().is_some();
        self.ends.of(handle, || {
            let end = MembershipEnd { membership, recovers };
            handle.events(move |index, event| end.on_event(index, &event))
        });
    }

    /// Joins again with the same id and data. Returns whether that is done, or will never be.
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
            // The group will not take this member again. The program may have joined as another one
            // meanwhile.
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

/// A pending join. Dropping it before its outcome is known leaves the group, unless the client is a member
/// otherwise.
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

/// A pending change of the data. It takes effect even if it is dropped, so a recovery must not undo it.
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

/// Receives events about the end of the membership, in one session. It is dropped when that session has
/// ended.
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
