//! The list in which a resource reports the sessions that hold it, wait for it or watch it.

use atomix_protocol::introduction::cut;
use atomix_protocol::overview::Role;
use atomix_protocol::{ClusterTime, Index, ResourceId, SessionId};

/// The prefix that marks a waiter's `detail` if the waiter gets little or no work because it keeps failing.
/// `atomix doctor` reports such waiters.
#[doc(hidden)]
// Other versions match on this text, so never reword it.
pub const FAILING: &str = "failing: ";

/// The list in which a resource reports its holders, waiters and watchers.
///
/// Operators see the list along with each session's client and how long the session has been holding or
/// waiting.
///
/// ```
/// use atomix_protocol::{Index, SessionId};
///
/// let mut list = atomix_session::Participants::default();
/// list.holder(SessionId(4)).detail("seat 12").since_entry(Index(90));
/// list.waiter(SessionId(7)).detail("any seat");
/// assert_eq!(list.into_entries().len(), 2);
/// ```
#[derive(Debug, Default)]
pub struct Participants {
    /// If set, the list is restricted to this session. Watchers are only included in such a list.
    only: Option<SessionId>,
    entries: Vec<Participation>,
}

/// One holder, waiter or watcher in a list of [`Participants`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participation {
    /// The ID of the session.
    pub session: SessionId,
    /// Whether the session is a holder, a waiter or a watcher.
    pub role: Role,
    /// A short description of what the session holds or is waiting for.
    pub detail: String,
    /// The item that the session holds or is waiting for, if the resource has several.
    pub item: Option<u64>,
    /// The holder's fencing token, if it has one.
    pub token: Option<Index>,
    /// Whether the session's lock or other grant was revoked, but hasn't been released yet.
    pub is_revoked: bool,
    /// The point at which the session became a holder or a waiter, if the resource knows it.
    pub since: Option<Since>,
}

/// The point at which a session started holding or waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Since {
    /// The session started at the log entry with the given number.
    Entry(Index),
    /// The session started at the given cluster time.
    Time(ClusterTime),
}

/// The holders, waiters and watchers of one resource, as reported by a state machine.
#[derive(Debug)]
#[non_exhaustive]
pub struct ResourceParticipants<'a> {
    /// The ID of the resource.
    pub resource: ResourceId,
    /// The path of the resource.
    pub path: &'a str,
    /// The resource type.
    pub kind: &'a str,
    /// The participants, in the order in which [`Participants::into_entries`] returns them.
    pub entries: Vec<Participation>,
}

impl<'a> ResourceParticipants<'a> {
    /// Combines a list of participants with the ID, path and type of their resource.
    #[must_use]
    pub fn new(resource: ResourceId, path: &'a str, kind: &'a str, list: Participants) -> Self {
        ResourceParticipants { resource, path, kind, entries: list.into_entries() }
    }
}

impl Participants {
    /// Creates a list that only keeps the entries of `session`, including its watches.
    ///
    /// In contrast, the default list keeps the holders and waiters of all sessions, but no watchers.
    #[must_use]
    pub fn of_session(session: SessionId) -> Self {
        Participants { only: Some(session), entries: Vec::new() }
    }

    /// Adds a session as a holder, and returns the new entry so that you can add details.
    pub fn holder(&mut self, session: SessionId) -> &mut Participation {
        self.add(session, Role::Holder)
    }

    /// Adds a session as a waiter, and returns the new entry so that you can add details.
    ///
    /// You should add waiters in the order in which they will be served.
    pub fn waiter(&mut self, session: SessionId) -> &mut Participation {
        self.add(session, Role::Waiter)
    }

    /// Adds the resource's watchers. Pass the session of each watch, repeating a session if it has several
    /// watches.
    pub fn watchers(&mut self, sessions: impl IntoIterator<Item = SessionId>) {
        let Some(only) = self.only else { return };
        match sessions.into_iter().filter(|session| *session == only).count() {
            0 => {}
            1 => _ = self.add(only, Role::Watcher),
            watches => _ = self.add(only, Role::Watcher).detail(format!("{watches} watches")),
        }
    }

    fn add(&mut self, session: SessionId, role: Role) -> &mut Participation {
        let place = self.entries.len();
        let detail = String::new();
        self.entries.push(Participation {
            session,
            role,
            detail,
            item: None,
            token: None,
            is_revoked: false,
            since: None,
        });
        &mut self.entries[place]
    }

    /// Returns the entries of the list: first the holders, then the waiters, and then the watchers.
    ///
    /// Within each of these groups, the entries are in the order in which they were added.
    #[must_use]
    pub fn into_entries(mut self) -> Vec<Participation> {
        self.entries.retain(|entry| self.only.is_none_or(|only| entry.session == only));
        self.entries.sort_by_key(|entry| entry.role);
        self.entries
    }
}

impl Participation {
    /// Sets a short description of what the session holds or is waiting for. The description is truncated to
    /// 200 bytes.
    pub fn detail(&mut self, detail: impl AsRef<str>) -> &mut Self {
        self.detail = cut(detail.as_ref()).into();
        self
    }

    /// Sets the item that the session holds or is waiting for, such as the ID of a task.
    ///
    /// A waiter with an item is only considered to be waiting for participants that have the same item.
    pub fn item(&mut self, item: u64) -> &mut Self {
        self.item = Some(item);
        self
    }

    /// Sets the holder's fencing token.
    pub fn token(&mut self, token: Index) -> &mut Self {
        self.token = Some(token);
        self
    }

    /// Sets whether the session's lock or other grant was revoked, but hasn't been released yet.
    pub fn revoked(&mut self, is_revoked: bool) -> &mut Self {
        self.is_revoked = is_revoked;
        self
    }

    /// Sets the number of the log entry at which the session started holding or waiting.
    pub fn since_entry(&mut self, index: Index) -> &mut Self {
        self.since = Some(Since::Entry(index));
        self
    }

    /// Sets the cluster time at which the session started holding or waiting.
    pub fn since_time(&mut self, time: ClusterTime) -> &mut Self {
        self.since = Some(Since::Time(time));
        self
    }
}
