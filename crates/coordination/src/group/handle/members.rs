//! The client's view of the members: a local copy that events keep up to date, and streams of changes.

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

/// Time within which the copies of a client are counted.
const PERIOD: Duration = Duration::from_secs(1);
/// Maximum number of copies in a period. The last one is kept until the period ends.
const COPIES_PER_PERIOD: u32 = 8;

/// The one copy of the members in a client. It goes with its last user, so that the client delays no join any
/// more.
///
/// A program that takes a view for each of its requests does follow the members. It gets the same copy for a
/// while.
#[derive(Default)]
pub(super) struct SharedView(Mutex<Copies>);

#[derive(Default)]
struct Copies {
    present: Weak<View<Group>>,
    /// End of the present period.
    until: Option<LocalTime>,
    /// Number of copies in this period.
    count: u32,
    /// The task that keeps a copy.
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

/// A local copy of the members of a group. Changes update it while they arrive.
///
/// After a recovery, or if the client was too slow, the copy catches up by itself. While the program holds
/// it, a join of another client waits until this client has heard of it.
#[must_use = "dropping it ends the updates"]
pub struct Members<M> {
    group: Arc<GroupInner>,
    shared: Arc<View<Group>>,
    /// A clone of `shared`, which remembers the changes that this value has reported.
    view: View<Group>,
    data: PhantomData<fn() -> M>,
}

impl<M> Members<M> {
    /// Copies the members. The handles of a client share the copy.
    pub(super) async fn of(group: Arc<GroupInner>) -> Result<Self, GroupError> {
        let shared = group.client.view.get(group.client.handle()).await?;
        let view = View::clone(&shared);
        view.mark_unchanged();
        Ok(Members { group, shared, view, data: PhantomData })
    }

    /// Returns all members in the order of their ids.
    #[must_use]
    pub fn all(&self) -> Vec<GroupMember<M>> {
        let members = self.view.values();
        members.into_iter().map(|(id, member)| GroupMember::new(self.group.clone(), id, member)).collect()
    }

    /// Returns one member.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<GroupMember<M>> {
        let member = self.view.values().get(id).cloned()?;
        Some(GroupMember::new(self.group.clone(), id.into(), member))
    }

    /// Returns whether the copy has each member whose `join` has completed. False while the client is out of
    /// contact, or reads the members again.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.view.is_confirmed()
    }

    /// Waits until the copy has all changes that completed before this call.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn refresh(&self) -> Result<(), GroupError> {
        Ok(self.view.refresh().await?)
    }

    /// Waits for a change that this value has not reported yet. As with tokio's `watch`, a change between two
    /// calls is remembered. Each clone remembers for itself. If the future is dropped, no change is lost.
    #[doc = example!(r#"
let group: DistributedMembershipGroup = DistributedMembershipGroup::open(&session, "/workers").await?;
let members = group.view().await?;
let _member = group.join().await?;
members.changed().await?;
assert_eq!((members.all().len(), members.has_changed()), (1, false));
"#)]
    /// # Errors
    /// [`StreamEnd::Ended`] if all changes were reported, and the copy has [ended](Members::end).
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        self.view.changed().await
    }

    /// Returns whether there is a change that [`Members::changed`] has not reported yet.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.view.has_changed()
    }

    /// Returns why the copy can't catch up any more: the group was deleted, the client has ended, or it may
    /// not read the group. The copy then keeps the last known members.
    #[must_use]
    pub fn end(&self) -> Option<GroupError> {
        self.view.end().map(GroupError::from)
    }

    /// Returns the later changes for which `select` returns a value.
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
        f.debug_list().entries(self.view.values().keys()).finish()
    }
}

/// A change of a member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MemberChange<M = ()> {
    /// It is new.
    Joined(GroupMember<M>),
    /// It has other data, or another status.
    Changed {
        /// The member before.
        before: GroupMember<M>,
        /// The member now.
        now: GroupMember<M>,
    },
    /// It has left. This is how it was.
    Left(GroupMember<M>),
}

/// A stream of members, or of their changes. It outlasts a recovery, and then returns the differences.
///
/// This is also a [`Stream`], whose last item is the error that ended it.
#[must_use = "dropping it ends the stream"]
pub struct MemberStream<M, T = GroupMember<M>> {
    changes: ViewChanges<Group>,
    selection: Selection<M, T>,
    /// Whether the [`Stream`] has returned its last item.
    is_over: bool,
}

/// Makes the items of a stream from the changes of a view.
struct Selection<M, T> {
    group: Arc<GroupInner>,
    /// Lets further streams find the copy.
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
    /// Waits for the next member or change. If the future is dropped, no item is lost.
    ///
    /// # Errors
    /// [`StreamEnd::Lagged`] if the program has read too slowly. [`StreamEnd::Ended`] if no more changes will
    /// come, for example because the group was deleted. Each later call returns the same error.
    pub async fn next(&mut self) -> Result<T, StreamEnd> {
        poll_fn(|cx| self.poll_item(cx)).await
    }

    /// Makes the stream go on after the program was too slow for it. At a gap, the program reads the members
    /// again.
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
