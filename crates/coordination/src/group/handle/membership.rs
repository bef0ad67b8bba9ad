//! A client's local record of its own membership in a group.
//!
//! The client uses this record to rejoin with the same ID and data after a session recovery, and to decide
//! when to leave because the application dropped its handles.

use std::sync::{Arc, Weak};

use atomix_resource::{Bytes, Handle, Index, InstanceId, Session};

use super::inner::GroupInner;
use crate::group::op::{How, Join, Leaving};
use crate::group::state::Group;

/// The details of a successful join.
#[derive(Clone)]
pub(super) struct Joined {
    pub(super) id: String,
    /// The `forget_after_ms` setting of a persistent member, or `None` if the member is temporary.
    pub(super) persistence: Option<Option<u64>>,
    /// The session in which the client joined.
    session: Weak<dyn Session>,
    instance: InstanceId,
    /// The entry number of the `Join` command.
    pub(super) since: Index,
    /// The handles that the application used to join. The client remains a member as long as any of them
    /// exists.
    pub(super) holders: Vec<Weak<GroupInner>>,
}

impl Joined {
    /// Records a join through `handle`, which must be [bound to one session](Handle::present).
    pub(super) fn new(handle: &Handle<Group>, id: String, how: &How, since: Index) -> Self {
        let persistence = match how {
            How::Temporary => None,
            How::Persistent { forget_after_ms, .. } => Some(*forget_after_ms),
            How::Again { persistence, .. } => *persistence,
        };
        let session = Arc::downgrade(handle.session());
        let instance = handle.instance();
        Joined { id, persistence, session, instance, since, holders: Vec::new() }
    }

    /// Returns whether the client joined in the session that `handle` is bound to.
    pub(super) fn is_in(&self, handle: &Handle<Group>) -> bool {
        self.session.ptr_eq(&Arc::downgrade(handle.session()))
    }

    /// Builds the `Join` command that the client sends in a new session to become this member again.
    pub(super) fn again(&self, data: Bytes) -> Join {
        Join {
            how: How::Again { id: self.id.clone(), persistence: self.persistence, before: self.instance },
            data,
        }
    }
}

/// One version of the data that the application set for its member.
#[derive(Clone, Default)]
pub(super) struct Data {
    /// A counter that increases with each `Join` or `SetData` command that the client submits. The commands'
    /// futures can complete out of order, so we use this number to tell which data is newest.
    number: u64,
    pub(super) bytes: Bytes,
}

/// A client's current membership, and the changes to it that are in flight or have an unknown outcome.
#[derive(Default)]
pub(super) struct Membership {
    pub(super) joined: Option<Joined>,
    /// Set if the application called `leave`, but the session ended before the command took effect. The
    /// cluster may still list this member, although the client won't rejoin automatically.
    pub(super) departed: Option<Joined>,
    /// The entry number of the most recent event that ended this client's membership.
    pub(super) dismissed: Index,
    /// The number of times that the client has left the group. A command records this count when it is
    /// submitted, so that it can later tell whether the client left while it was in flight.
    pub(super) left: u64,
    /// The number of joins in flight.
    pub(super) joining: usize,
    /// Whether a join was dropped or had an unknown outcome, and may therefore need to be undone.
    pub(super) has_doubtful_join: bool,
    /// Whether the cluster may list this client as a member.
    pub(super) may_be_listed: bool,
    /// The calls to `serve` that are still running. While there are any, dropping the group's handles doesn't
    /// make the client leave.
    pub(super) servers: Vec<Weak<GroupInner>>,
    /// The most recently assigned `Data::number`.
    numbered: u64,
    /// The newest data that the cluster accepted.
    accepted: Data,
    /// Data that is newer than `accepted`, but whose command has an unknown outcome.
    doubtful: Option<Data>,
}

impl Membership {
    /// Wraps member data that is about to be submitted, giving it a higher `Data::number` than all earlier
    /// data.
    pub(super) fn number(&mut self, bytes: Bytes) -> Data {
        self.numbered += 1;
        Data { number: self.numbered, bytes }
    }

    /// Returns the data to rejoin with, which is the newest data that the cluster may have accepted.
    pub(super) fn data(&self) -> &Data {
        self.doubtful.as_ref().unwrap_or(&self.accepted)
    }

    pub(super) fn accept(&mut self, data: &Data) {
        if data.number > self.accepted.number {
            self.accepted = data.clone();
            self.doubtful.take_if(|doubtful| doubtful.number <= data.number);
        }
    }

    /// Records that the client sent `data` but doesn't know whether the cluster accepted it.
    pub(super) fn doubt(&mut self, data: &Data) {
        if data.number > self.data().number {
            self.doubtful = Some(data.clone());
        }
    }

    /// Records that a rejoin with `data` was rejected because the group is full. Returns `true` if the next
    /// attempt would use a different version of the member's data, and is therefore worth making.
    pub(super) fn reject(&mut self, data: &Data) -> bool {
        self.doubtful.take_if(|doubtful| doubtful.number == data.number);
        data.number != self.data().number
    }

    /// Records a successful join. `left` is the value that `self.left` had when the join was submitted.
    pub(super) fn admit(&mut self, mut joined: Joined, left: u64) {
        // Ignore the join if the application left the group in the meantime, or if the group already removed
        // or replaced the member.
        if self.left != left || self.dismissed >= joined.since {
            return;
        }
        self.departed = None;
        if let Some(mut earlier) = self.joined.take() {
            if earlier.since > joined.since && earlier.session.ptr_eq(&joined.session) {
                std::mem::swap(&mut earlier, &mut joined);
            }
            earlier.holders.retain(|holder| !joined.holders.iter().any(|known| known.ptr_eq(holder)));
            joined.holders.append(&mut earlier.holders);
        }
        self.joined = Some(joined);
    }

    /// Ends the membership if the application has dropped every handle that it joined through and isn't
    /// serving tasks.
    ///
    /// Returns the kind of `Leave` command that the caller must send, if any. The decision is deferred while
    /// a join is in flight.
    pub(super) fn settle(&mut self) -> Option<Leaving> {
        let is_alive = |opened: &Weak<GroupInner>| opened.strong_count() > 0;
        self.servers.retain(is_alive);
        if self.joining > 0 {
            return None;
        }
        let has_doubtful_join = std::mem::take(&mut self.has_doubtful_join);
        let Some(joined) = &mut self.joined else { return has_doubtful_join.then_some(Leaving::TakenBack) };
        joined.holders.retain(is_alive);
        if !joined.holders.is_empty() || !self.servers.is_empty() {
            return None;
        }
        self.joined = None;
        self.left += 1;
        self.may_be_listed = false;
        Some(Leaving::Stays)
    }
}
