//! A client's local copy of a group's member list, and streams of the changes to that list.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use atomix_resource::stream::{Stream, StreamEnd};
use atomix_resource::{
    Handle, LocalTime, ResourceError, Resubscribing, Subscription, View, ViewChange, ViewChanges,
};
use parking_lot::{Mutex, MutexGuard};

use super::inner::GroupInner;
use super::member::GroupMember;
use crate::group::error::GroupError;
use crate::group::op::Listed;
use crate::group::state::Group;

/// The length of the window in which `SharedView` counts how often it loads the member list.
const PERIOD: Duration = Duration::from_secs(1);
/// If the member list is loaded this many times in one `PERIOD`, the client caches the latest copy for the
/// rest of that period.
const COPIES_PER_PERIOD: u32 = 8;

/// The copy of the member list that all of a client's views and streams share.
///
/// The copy is normally dropped with its last user, so that the client stops watching and no longer delays
/// other clients' joins. However, an application that creates a short-lived view for every request would then
/// reload the list every time. A copy is therefore kept briefly if the list is being reloaded frequently.
#[derive(Default)]
pub(super) struct SharedView(Mutex<Copies>);

#[derive(Default)]
struct Copies {
    present: Weak<View<Group>>,
    /// When the current period ends.
    until: Option<LocalTime>,
    /// How many times the member list was loaded in the current period.
    count: u32,
    /// The background task that keeps the latest copy alive until the period ends.
    keeping: Option<Subscription>,
}

impl SharedView {
    async fn get(&self, handle: &Handle<Group>) -> Result<Arc<View<Group>>, ResourceError> {
        if let Some(view) = self.present() {
            return Ok(view);
        }
        let view = Arc::new(View::new(handle.clone()).await?);
        if let Some(view) = self.present() {
            return Ok(view);
        }
        let session = handle.session().clone();
        let now = handle.session().now();
        let mut copies = self.lock();
        copies.present = Arc::downgrade(&view);
        let until = copies.until.filter(|until| now < *until);
        copies.count = if until.is_some() { copies.count + 1 } else { 1 };
        let until = *copies.until.insert(until.unwrap_or(now + PERIOD));
        if copies.count >= COPIES_PER_PERIOD {
            let kept = view.clone();
            copies.keeping = Some(handle.session().spawn(Box::pin(async move {
                session.sleep_until(until).await;
                drop(kept);
            })));
        }
        Ok(view)
    }

    fn present(&self) -> Option<Arc<View<Group>>> {
        let view = self.lock().present.upgrade();
        view.filter(|view| view.end().is_none())
    }

    fn lock(&self) -> MutexGuard<'_, Copies> {
        self.0.lock()
    }
}

/// A local copy of a group's member list, which the client updates as changes arrive.
///
/// The copy catches up automatically after the client recovers from a lost session or falls behind.
///
/// While your application holds this view, another client's `join` doesn't complete until this client has
/// learned about the new member.
#[must_use = "dropping this value stops the updates"]
pub struct Members<M> {
    group: Arc<GroupInner>,
    shared: Arc<View<Group>>,
    /// A clone of `shared`, so that each `Members` value has its own record of which changes it has reported.
    view: View<Group>,
    data: PhantomData<fn() -> M>,
}

impl<M> Members<M> {
    /// Returns a view of the client's shared copy of the member list, loading the list if there is no copy.
    pub(super) async fn of(group: Arc<GroupInner>) -> Result<Self, GroupError> {
        let shared = group.client.view.get(group.client.handle()).await?;
        let view = View::clone(&shared);
        view.mark_unchanged();
        Ok(Members { group, shared, view, data: PhantomData })
    }

    /// Returns all members, sorted by ID.
    ///
    /// # Errors
    /// Fails if the view has [stopped updating](Members::end), and while a lost guard blocks the client's
    /// recovery.
    pub fn all(&self) -> Result<Vec<GroupMember<M>>, GroupError> {
        let members = self.view.values()?;
        Ok(members.into_iter().map(|(id, member)| GroupMember::new(self.group.clone(), id, member)).collect())
    }

    /// Returns the member with the given ID, or `None` if there is no such member.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Members::all`].
    pub fn get(&self, id: &str) -> Result<Option<GroupMember<M>>, GroupError> {
        let member = self.view.values()?.get(id).cloned();
        Ok(member.map(|member| GroupMember::new(self.group.clone(), id.into(), member)))
    }

    /// Returns `true` if the local copy is known to be up to date, meaning that it includes every member that
    /// has finished joining.
    ///
    /// The result is `false` while the client is out of contact with the cluster or is reloading the members.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.view.is_confirmed()
    }

    /// Waits until the copy reflects all changes that completed before this call.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn refresh(&self) -> Result<(), GroupError> {
        Ok(self.view.refresh().await?)
    }

    /// Waits until the member list changes. Returns immediately if there is a change that this view hasn't
    /// reported yet.
    ///
    /// As with tokio's `watch` channel, a change that happens between two calls is remembered, and each clone
    /// keeps track of changes separately. This method is cancel safe: dropping the future doesn't lose a
    /// change.
    #[doc = example!(r#"
let group: DistributedMembershipGroup = DistributedMembershipGroup::open(&session, "/workers").await?;
let members = group.view().await?;
let _member = group.join().await?;
members.changed().await?;
assert_eq!((members.all()?.len(), members.has_changed()), (1, false));
"#)]
    /// # Errors
    /// Returns [`StreamEnd::Ended`] once the view has [stopped updating](Members::end) and all changes have
    /// been reported.
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        self.view.changed().await
    }

    /// Returns whether there is a change that [`Members::changed`] has not reported yet.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.view.has_changed()
    }

    /// Returns the reason why the view permanently stopped updating, or `None` if it hasn't stopped.
    ///
    /// A view stops when the group is deleted, the client shuts down, or the client isn't allowed to read the
    /// group. Reading the view then fails.
    #[must_use]
    pub fn end(&self) -> Option<GroupError> {
        self.view.end().map(GroupError::from)
    }

    /// Converts this view into a stream of future changes, filtered and mapped by `select`.
    pub(super) fn changes<T>(self, select: fn(MemberChange<M>) -> Option<T>) -> MemberStream<M, T> {
        let selection = Selection { group: self.group, _view: self.shared, select };
        MemberStream { changes: self.view.changes(), selection, is_over: false }
    }
}

impl<M> Clone for Members<M> {
    fn clone(&self) -> Self {
        Members { group: self.group.clone(), shared: self.shared.clone(), view: self.view.clone(), ..*self }
    }
}

impl<M> fmt::Debug for Members<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.view.last_known().keys()).finish()
    }
}

/// A change to one member of a group.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MemberChange<M = ()> {
    /// A new member joined the group.
    Joined(GroupMember<M>),
    /// A member's data or status changed.
    Changed {
        /// The member before the change.
        before: GroupMember<M>,
        /// The member after the change.
        now: GroupMember<M>,
    },
    /// A member left the group. The value is the member's last known state.
    Left(GroupMember<M>),
}

/// A stream of the changes to a group. Depending on how you created the stream, each item is either the
/// affected member or a [`MemberChange`].
///
/// The stream continues after the client recovers from a lost session, and then reports the differences
/// between the old and new member lists.
///
/// This type also implements [`Stream`]. If the stream fails, the error is its last item.
#[must_use = "dropping this value closes the stream"]
pub struct MemberStream<M, T = GroupMember<M>> {
    changes: ViewChanges<Group>,
    selection: Selection<M, T>,
    /// Whether the [`Stream`] has returned its last item.
    is_over: bool,
}

/// Converts a view's changes into the items of a `MemberStream`.
struct Selection<M, T> {
    group: Arc<GroupInner>,
    /// Keeps the shared copy alive, so that new views and streams can reuse it.
    _view: Arc<View<Group>>,
    select: fn(MemberChange<M>) -> Option<T>,
}

impl<M, T> Selection<M, T> {
    fn item(&self, ViewChange { key, before, now }: ViewChange<String, Listed>) -> Option<T> {
        let member = |listed| GroupMember::new(self.group.clone(), key.clone(), listed);
        (self.select)(match (before.map(member), now.map(member)) {
            (None, Some(now)) => MemberChange::Joined(now),
            (Some(before), Some(now)) => MemberChange::Changed { before, now },
            (Some(before), None) => MemberChange::Left(before),
            (None, None) => return None,
        })
    }
}

impl<M, T> MemberStream<M, T> {
    /// Waits for the next member or change in the stream.
    ///
    /// This method is cancel safe: dropping the future doesn't lose an item.
    ///
    /// # Errors
    /// - [`StreamEnd::Lagged`] if your application read the stream too slowly.
    /// - [`StreamEnd::Ended`] if there will be no more changes, for example because the group was deleted.
    ///
    /// After an error, every later call returns the same error.
    pub async fn next(&mut self) -> Result<T, StreamEnd> {
        poll_fn(|cx| self.poll_item(cx)).await
    }

    /// Converts this stream into one that stays open if you read it too slowly. The new stream reports a gap
    /// and then continues.
    ///
    /// A gap means that changes may be missing, so you should read the members again whenever you receive
    /// one.
    #[doc = example!(r#"
use atomix_resource::StreamItem;

let group: DistributedMembershipGroup = DistributedMembershipGroup::open(&session, "/workers").await?;
let mut joined = group.on_join().await?.resubscribing();
let _member = group.join().await?;
match joined.next().await? {
    StreamItem::Value(member) => println!("{} has joined", member.id()),
    StreamItem::Gap => println!("the members are {:?}", group.members().await?),
}
"#)]
    pub fn resubscribing(self) -> Resubscribing<T, StreamEnd>
    where
        M: 'static,
        T: 'static,
    {
        let selection = self.selection;
        self.changes.resubscribing().convert(move |change| Ok(selection.item(change)), |end| end)
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, StreamEnd>> {
        loop {
            if let Some(item) = self.selection.item(ready!(self.changes.poll_next(cx))?) {
                return Poll::Ready(Ok(item));
            }
        }
    }
}

impl<M, T> Stream for MemberStream<M, T> {
    type Item = Result<T, StreamEnd>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let item = ready!(self.poll_item(cx));
        self.is_over = item.is_err();
        Poll::Ready(Some(item))
    }
}

impl<M, T> fmt::Debug for MemberStream<M, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberStream").field("changes", &self.changes).finish_non_exhaustive()
    }
}
