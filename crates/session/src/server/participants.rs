//! The list in which a resource names the sessions that hold it, wait for it or watch it.

use atomix_protocol::introduction::cut;
use atomix_protocol::overview::Role;
use atomix_protocol::{ClusterTime, Index, ResourceId, SessionId};

/// Beginning of the detail of a waiter that gets little or no work, because it keeps failing. `doctor` names it.
#[doc(hidden)]
pub const FAILING: &str = "failing: ";

/// The sessions that hold something of one resource, wait for it, or watch it. Operators see the list with
/// the client of each session, and with durations.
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
    /// The only session that the reader wants. Only then the list has watchers.
    only: Option<SessionId>,
    entries: Vec<Participation>,
}

/// One entry of [`Participants`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participation {
    /// The session.
    pub session: SessionId,
    /// What the session does.
    pub role: Role,
    /// What the session holds or waits for.
    pub detail: String,
    /// The item that the session holds or waits for, if the resource has several.
    pub item: Option<u64>,
    /// The token of a grant.
    pub token: Option<Index>,
    /// Whether the grant is revoked, and not given back yet.
    pub is_revoked: bool,
    /// When the grant or the wait began, if the resource knows.
    pub since: Option<Since>,
}

/// When a grant or a wait began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Since {
    /// At the log entry with this index.
    Entry(Index),
    /// At this time.
    Time(ClusterTime),
}

/// The participants of one resource, as a state machine reports them.
#[derive(Debug)]
#[non_exhaustive]
pub struct ResourceParticipants<'a> {
    /// Id of the resource.
    pub resource: ResourceId,
    /// Its path.
    pub path: &'a str,
    /// Its kind.
    pub kind: &'a str,
    /// Its participants, as [`Participants::into_entries`] returns them.
    pub entries: Vec<Participation>,
}

impl<'a> ResourceParticipants<'a> {
    /// Completes the list of a resource.
    #[must_use]
    pub fn new(resource: ResourceId, path: &'a str, kind: &'a str, list: Participants) -> Self {
        ResourceParticipants { resource, path, kind, entries: list.into_entries() }
    }
}

impl Participants {
    /// Creates a list that keeps only one session, and includes its watches. The default list keeps the
    /// holders and waiters of all sessions.
    #[must_use]
    pub fn of_session(session: SessionId) -> Self {
        Participants { only: Some(session), entries: Vec::new() }
    }

    /// Adds a session that holds something.
    pub fn holder(&mut self, session: SessionId) -> &mut Participation {
        self.add(session, Role::Holder)
    }

    /// Adds a session that waits. Add waiters in the order in which they are served.
    pub fn waiter(&mut self, session: SessionId) -> &mut Participation {
        self.add(session, Role::Waiter)
    }

    /// Adds the session of each watch.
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

    /// Returns the holders, then the waiters, then the watchers. Each group keeps its order.
    #[must_use]
    pub fn into_entries(mut self) -> Vec<Participation> {
        self.entries.retain(|entry| self.only.is_none_or(|only| entry.session == only));
        self.entries.sort_by_key(|entry| entry.role);
        self.entries
    }
}

impl Participation {
    /// Sets what the session holds or waits for, in a few words. Operators see the first 200 bytes.
    pub fn detail(&mut self, detail: impl AsRef<str>) -> &mut Self {
        self.detail = cut(detail.as_ref()).into();
        self
    }

    /// Sets the item that the session holds or waits for, such as the id of a task. A waiter then counts as
    /// waiting only for the participants with the same item.
    pub fn item(&mut self, item: u64) -> &mut Self {
        self.item = Some(item);
        self
    }

    /// Sets the token of a grant.
    pub fn token(&mut self, token: Index) -> &mut Self {
        self.token = Some(token);
        self
    }

    /// Sets whether the grant is revoked, and not given back yet.
    pub fn revoked(&mut self, is_revoked: bool) -> &mut Self {
        self.is_revoked = is_revoked;
        self
    }

    /// Sets the log entry at which the grant or the wait began.
    pub fn since_entry(&mut self, index: Index) -> &mut Self {
        self.since = Some(Since::Entry(index));
        self
    }

    /// Sets the time at which the grant or the wait began.
    pub fn since_time(&mut self, time: ClusterTime) -> &mut Self {
        self.since = Some(Since::Time(time));
        self
    }
}
