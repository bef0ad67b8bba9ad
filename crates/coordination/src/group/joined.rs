//! The membership of this client, also through recoveries.

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Duration;

use atomix_resource::grant::Requests;
use atomix_resource::{
    Bytes, Handle, Index, InstanceId, Renewal, Renewed, Renewing, ResourceError, Session, Subscription, View,
    keep_trying,
};
use tokio::sync::watch;

use super::error::GroupError;
use super::op::{GroupEvent, How, Join, Leave, Leaving};
use super::state::Group;

/// Pause before a client repeats a command that the cluster refused.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The membership of a client.
#[derive(Clone, Debug)]
pub(super) struct Joined {
    pub(super) id: String,
    /// For a persistent member: how long it stays after the end of its session.
    pub(super) persistence: Option<Option<u64>>,
    pub(super) data: Bytes,
    /// The instance that has joined.
    pub(super) instance: InstanceId,
    /// Index at which it has joined.
    since: Index,
}

/// The present membership of a client, and the last changes of it.
#[derive(Clone, Debug, Default)]
struct Membership {
    joined: Option<Joined>,
    /// Index of the last event that has ended a membership of this client.
    dismissed: Index,
    /// How often the program has left.
    left: u64,
}

/// An open group. Its handles share it. Dropping it ends the membership, or leaves a persistent member dead.
pub(super) struct Opened {
    pub(super) requests: Arc<Requests<Group>>,
    pub(super) view: OnceLock<View<Group>>,
    membership: Arc<watch::Sender<Membership>>,
    /// Whether the cluster may list this client as a member. This is also true after a call whose outcome is
    /// unknown.
    may_be_member: AtomicBool,
    /// Subscription to the end of the membership.
    ends: Renewed<Subscription>,
}

impl Opened {
    pub(super) fn new(requests: Arc<Requests<Group>>) -> Arc<Self> {
        let opened = Arc::new(Opened {
            requests,
            view: OnceLock::new(),
            membership: Arc::default(),
            may_be_member: AtomicBool::new(false),
            ends: Renewed::default(),
        });
        if let Some(client) = opened.requests.handle().session().client() {
            let renewal: Weak<dyn Renewal> = Arc::downgrade(&(opened.clone() as Arc<dyn Renewal>));
            // The client can open its next session in between.
            while !client.renew(&client.present(), renewal.clone()) {}
        }
        opened
    }

    /// Returns the membership of this client.
    pub(super) fn joined(&self) -> Option<Joined> {
        self.membership.borrow().joined.clone()
    }

    /// Notes new data of this client.
    pub(super) fn set_data(&self, data: Bytes) {
        self.membership.send_modify(|membership| {
            if let Some(joined) = &mut membership.joined {
                joined.data = data;
            }
        });
    }

    /// Leaves the group. The command is submitted immediately.
    pub(super) fn leave(self: &Arc<Self>) -> impl Future<Output = Result<bool, GroupError>> + Send + use<> {
        let before = self.joined();
        self.membership.send_modify(|membership| {
            membership.joined = None;
            membership.left += 1;
        });
        let (left, opened) = (self.membership.borrow().left, self.clone());
        let handle = self.requests.handle().present();
        let call = handle.command(&Leave { how: Leaving::Gone });
        async move {
            let reply = call.reply().await;
            let is_refused = reply.as_ref().is_err_and(ResourceError::is_not_done);
            if is_refused && !handle.session().state().is_final() {
                // It is still a member.
                let since = before.as_ref().map(|joined| joined.since);
                opened.membership.send_modify(|membership| {
                    if membership.left == left && since > Some(membership.dismissed) {
                        membership.joined = before;
                    }
                });
            }
            Ok(reply?)
        }
    }

    /// Waits until this client is no member and will not join again by itself.
    pub(super) async fn left(&self) {
        let mut membership = self.membership.subscribe();
        let mut left = pin!(membership.wait_for(|membership| membership.joined.is_none()));
        let mut goes_on = self.requests.handle().session().client().map(|client| client.goes_on());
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

    /// Joins the group. The command is submitted immediately. The future waits until the other clients know
    /// the member. Dropping it ends the membership, unless there was one before.
    pub(super) fn join(
        self: &Arc<Self>,
        how: How,
        data: Bytes,
    ) -> impl Future<Output = Result<Joined, GroupError>> + Send + use<> {
        let handle = self.begin_to_join();
        let join = Join { how: how.clone(), data: data.clone() };
        let call: Pin<Box<dyn Future<Output = _> + Send>> = match how {
            // A recovering client does not wait for the other clients, because a silent one would delay it.
            How::Again { .. } => Box::pin(handle.command(&join)),
            How::Temporary | How::Persistent { .. } => Box::pin(handle.command_delivered(&join)),
        };
        let persistence = match how {
            How::Temporary => None,
            How::Persistent { forget_after_ms, .. } => Some(forget_after_ms),
            How::Again { persistence, .. } => persistence,
        };
        let left = self.membership.borrow().left;
        let mut joining = Joining { opened: Some(self.clone()) };
        async move {
            let reply = call.await;
            if reply.as_ref().map_or_else(ResourceError::is_not_done, |(_, id)| id.is_err()) {
                joining.opened = None;
            }
            let (since, id) = reply?;
            let joined = Joined { id: id?, persistence, data, instance: handle.instance(), since };
            if let Some(opened) = joining.opened.take() {
                opened.membership.send_modify(|membership| {
                    // Meanwhile the program can have left, or another client can have joined with the same id.
                    if membership.left == left && membership.dismissed < since {
                        membership.joined = Some(joined.clone());
                    }
                });
            }
            Ok(joined)
        }
    }

    /// Returns the handle in the present session. From now on, events report the end of this client's
    /// membership.
    fn begin_to_join(&self) -> Handle<Group> {
        let handle = self.requests.handle().present();
        self.may_be_member.store(true, Ordering::Relaxed);
        let membership = Arc::downgrade(&self.membership);
        let recovers = self.requests.handle().session().client().is_some();
        self.ends.of(&handle, || {
            let end = MembershipEnd { membership, recovers };
            handle.events(move |index, event| end.hear(index, &event))
        });
        handle
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        if *self.may_be_member.get_mut() {
            self.requests.handle().command_detached(&Leave { how: Leaving::Stays });
        }
    }
}

/// A pending join. Dropping it leaves the group, unless the client was a member before.
struct Joining {
    opened: Option<Arc<Opened>>,
}

impl Drop for Joining {
    fn drop(&mut self) {
        if let Some(opened) = self.opened.take().filter(|opened| opened.joined().is_none()) {
            opened.requests.handle().command_detached(&Leave { how: Leaving::TakenBack });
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
    fn hear(&self, index: Index, event: &Result<GroupEvent, ResourceError>) {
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

impl Renewal for Opened {
    /// Joins again with the same id and data.
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing {
        keep_trying(&self, session, |opened| async move {
            let Some(Joined { id, persistence, data, instance, .. }) = opened.joined() else { return true };
            if !opened.requests.handle().recovered().await {
                return false;
            }
            match opened.join(How::Again { id, persistence, before: instance }, data).await {
                Err(GroupError::NotJoined(_) | GroupError::Resource(ResourceError::Deleted)) => {}
                Err(GroupError::Resource(error)) if error.is_denied() => {}
                joined => return joined.is_ok(),
            }
            // The group will not take this member again.
            opened.membership.send_modify(|membership| membership.joined = None);
            true
        })
    }
}
