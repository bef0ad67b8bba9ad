//! What a client knows of its own membership in a group.

use std::sync::{Arc, Weak};

use atomix_resource::{Bytes, Handle, Index, InstanceId, Session};

use super::inner::GroupInner;
use crate::group::op::{How, Join, Leaving};
use crate::group::state::Group;

/// The member that a client is.
#[derive(Clone)]
pub(super) struct Joined {
    pub(super) id: String,
    /// For a persistent member: how long it stays after the end of its session.
    pub(super) persistence: Option<Option<u64>>,
    /// The session and the instance that have joined.
    session: Weak<dyn Session>,
    instance: InstanceId,
    /// Index at which it has joined.
    pub(super) since: Index,
    /// The handles through which the program has joined.
    pub(super) holders: Vec<Weak<GroupInner>>,
}

impl Joined {
    /// `handle` is [present](Handle::present).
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

    /// Returns whether the client has joined in the session of a present handle.
    pub(super) fn is_in(&self, handle: &Handle<Group>) -> bool {
        self.session.ptr_eq(&Arc::downgrade(handle.session()))
    }

    /// Returns the command that joins as this member in a later session.
    pub(super) fn again(&self, data: Bytes) -> Join {
        Join {
            how: How::Again { id: self.id.clone(), persistence: self.persistence, before: self.instance },
            data,
        }
    }
}

/// Data that the program has given to its member.
#[derive(Clone, Default)]
pub(super) struct Data {
    /// Position among this client's commands with data. Their futures can complete in another order.
    number: u64,
    pub(super) bytes: Bytes,
}

/// The present membership of a client, and the last changes of it.
#[derive(Default)]
pub(super) struct Membership {
    pub(super) joined: Option<Joined>,
    /// The member that the program has left between two sessions. The cluster does not know that yet.
    pub(super) departed: Option<Joined>,
    /// Index of the last event that has ended a membership of this client.
    pub(super) dismissed: Index,
    /// How often the client has left.
    pub(super) left: u64,
    /// Number of joins in progress.
    pub(super) joining: usize,
    /// Whether a join was dropped, or had an unknown outcome, and may have to be taken back.
    pub(super) has_doubtful_join: bool,
    /// Whether the cluster may list this client as a member.
    pub(super) may_be_listed: bool,
    /// The calls of `serve`. Each keeps the membership, as a holder does.
    pub(super) servers: Vec<Weak<GroupInner>>,
    /// Number of the last data.
    numbered: u64,
    /// The last data that the cluster has accepted.
    accepted: Data,
    /// Later data whose outcome is unknown.
    doubtful: Option<Data>,
}

impl Membership {
    /// Numbers the data of the next command.
    pub(super) fn number(&mut self, bytes: Bytes) -> Data {
        self.numbered += 1;
        Data { number: self.numbered, bytes }
    }

    /// Returns the data with which the client joins again.
    pub(super) fn data(&self) -> &Data {
        self.doubtful.as_ref().unwrap_or(&self.accepted)
    }

    pub(super) fn accept(&mut self, data: &Data) {
        if data.number > self.accepted.number {
            self.accepted = data.clone();
            self.doubtful.take_if(|doubtful| doubtful.number <= data.number);
        }
    }

    /// Notes data whose command may have taken effect.
    pub(super) fn doubt(&mut self, data: &Data) {
        if data.number > self.data().number {
            self.doubtful = Some(data.clone());
        }
    }

    /// Notes that the group has no room for this data. Returns whether there is earlier data to fall back on.
    pub(super) fn reject(&mut self, data: &Data) -> bool {
        self.doubtful.take_if(|doubtful| doubtful.number == data.number);
        data.number != self.data().number
    }

    /// Notes a successful join. `left` is the value of that field when the join was submitted.
    pub(super) fn admit(&mut self, mut joined: Joined, left: u64) {
        // Meanwhile the program can have left, or another client can have joined with the same id.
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

    /// Ends the membership if the program holds nothing that keeps it. Returns how the client has to leave
    /// then.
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
