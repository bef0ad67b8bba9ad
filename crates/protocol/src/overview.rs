//! Queries that show operators the clients' sessions, and what each session holds, waits for and watches.
//!
//! The leader returns the results in pages. Each page reflects a single moment.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::access::ANONYMOUS;
use crate::codec;
use crate::envelope::OperationStatus;
use crate::ids::{Index, ResourceId, SessionId};
use crate::introduction::{Extension, Introduction, quoted};
use crate::tags::{LIST_PARTICIPANTS, LIST_SESSIONS};

/// The maximum number of participants that [`Selection::Awaited`] lists ahead of the caller's own request.
#[doc(alias = "MAX_AWAITED")]
pub const MOST_AWAITED: usize = 10;

/// Information about the client that owns a session.
///
/// Only [`ClientInfo::reported`] comes from the client itself. The cluster provides the other fields.
///
/// The `Display` output is a single line, such as
/// `billing at 10.0.0.7 (reports program invoices, host web-1, pid 4242)`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClientInfo {
    /// The ID of the session.
    pub session: SessionId,
    /// The name that the client authenticated as with its certificate or access token, or `None` if the
    /// client is anonymous.
    pub name: Option<String>,
    /// The client's address, without the port, as the cluster first saw it.
    pub address: Option<String>,
    /// The unverified information that the client reports about itself, if any.
    pub reported: Option<Introduction>,
    extension: Extension,
}

impl fmt::Display for ClientInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", quoted(self.name.as_deref().unwrap_or(ANONYMOUS)))?;
        if let Some(address) = &self.address {
            write!(f, " at {}", address.escape_debug())?;
        }
        match self.reported.as_ref().map(|reported| alloc::format!("{reported}")) {
            Some(reported) if !reported.is_empty() => write!(f, " (reports {reported})"),
            _ => Ok(()),
        }
    }
}

/// An elapsed time, such as the age of a session, measured in cluster time.
///
/// The value may be too high by 100 ms or by 1%, whichever is more. It doesn't include periods without a
/// leader, because cluster time pauses during them.
///
/// The default value means that the elapsed time is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Elapsed {
    /// The elapsed time.
    pub time: Duration,
    /// Whether the exact start is unknown, so that [`Elapsed::time`] is only a lower bound.
    ///
    /// This is the case for anything that started while a server was running an older version of Atomix.
    pub is_lower_bound: bool,
}

impl Elapsed {
    /// Creates an elapsed time whose start is known.
    #[must_use]
    pub const fn known(time: Duration) -> Self {
        Elapsed { time, is_lower_bound: false }
    }

    /// Creates an elapsed time that is only a lower bound.
    #[must_use]
    pub const fn at_least(time: Duration) -> Self {
        Elapsed { time, is_lower_bound: true }
    }
}

impl Default for Elapsed {
    fn default() -> Self {
        Elapsed::at_least(Duration::ZERO)
    }
}

/// A summary of an open session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SessionSummary {
    /// The session's ID and the client that owns it.
    pub client: ClientInfo,
    /// The time since the session was opened.
    pub age: Elapsed,
    /// The session timeout.
    pub timeout: Duration,
    /// The time since the leader last heard from the client, or `None` if the client isn't connected to the
    /// leader.
    pub silence: Option<Duration>,
    /// The number of commands that the session has sent so far.
    pub commands: u64,
    /// The session's commands and queries per second across all servers, averaged over the last 5 to 10
    /// seconds.
    ///
    /// The count restarts whenever the client connects to a leader.
    pub requests_per_second: f64,
    /// Whether the cluster has decided to end the session, for example because of `atomix session end`.
    ///
    /// The session keeps its locks and anything else that it holds until its timeout passes.
    pub is_ending: bool,
    extension: Extension,
}

/// The way in which a session takes part in a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Role {
    /// The session holds something, such as a lock, a leadership, permits or a task.
    Holder,
    /// The session is waiting for something, such as a lock.
    Waiter,
    /// The session is watching the resource for changes.
    Watcher,
    /// A role that was added in a newer version of Atomix.
    #[default]
    #[serde(other)]
    Other,
}

/// A session that is a holder, waiter or watcher of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Participant {
    /// The path of the resource.
    pub path: String,
    /// The resource type.
    pub kind: String,
    /// Whether the session is a holder, a waiter or a watcher.
    pub role: Role,
    /// The resource's description of what the session holds or is waiting for, such as `2 permits` or
    /// `task 17`.
    pub detail: String,
    /// The holder's fencing token or epoch, if it has one.
    pub token: Option<Index>,
    /// Whether the session's lock or other grant was revoked but hasn't been released yet.
    ///
    /// If a session is ending because of an operator, this is `true` for everything that the session holds or
    /// is waiting for.
    pub is_revoked: bool,
    /// How long the session has been a holder or a waiter.
    pub duration: Elapsed,
    /// The session's ID and the client that owns it.
    pub client: ClientInfo,
    extension: Extension,
}

/// A query for the sessions that the caller is allowed to see, sorted by ID. The response is a [`Page`] of
/// [`SessionSummary`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListSessions {
    /// The lowest session ID to include.
    pub first: SessionId,
    /// The highest session ID to include.
    pub last: SessionId,
}

impl ListSessions {
    /// Creates a query for the sessions from `first` through `last`.
    #[must_use]
    pub fn new(first: SessionId, last: SessionId) -> Self {
        ListSessions { first, last }
    }

    /// Encodes the body of the query.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(LIST_SESSIONS, self, &[])
    }

    /// Decodes the body of a query, or returns `None` if it is a different query.
    #[must_use]
    pub fn decode(query: &Bytes) -> Option<Self> {
        codec::from_bytes(query.strip_prefix(&[LIST_SESSIONS])?).ok()
    }
}

/// Selects the participants that a query returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Selection {
    /// The holders and waiters of all resources at or below a path. The path `/` selects every resource.
    Below(String),
    /// The holders and waiters of the resource at a path.
    At(String),
    /// The holders and waiters that are ahead of the caller at a resource. The list has up to
    /// [`MOST_AWAITED`] entries from other sessions, followed by the caller's own request. It is empty if the
    /// caller isn't waiting there.
    Awaited(String),
    /// Everything that one session holds, waits for or watches.
    Session(SessionId),
    /// Up to [`MOST_AWAITED`] watchers of a resource that are late in acknowledging an event.
    LateWatchers(String),
}

impl Selection {
    /// Returns the path that the caller needs permission to read, or `None` if the selection is for a
    /// session.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        match self {
            Selection::Below(path)
            | Selection::At(path)
            | Selection::Awaited(path)
            | Selection::LateWatchers(path) => Some(path),
            Selection::Session(_) => None,
        }
    }
}

/// The position at which a page of participants starts. The default is the start of the list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    /// The path of the first resource on the page, for lists that are sorted by path.
    pub path: String,
    /// The ID of the first resource on the page. The list for a single session is sorted by this ID.
    pub resource: ResourceId,
    /// The number of that resource's participants that were already returned on earlier pages.
    pub skipped: u64,
}

impl Position {
    /// Creates a position.
    #[must_use]
    pub fn new(path: &str, resource: ResourceId, skipped: u64) -> Self {
        Position { path: path.into(), resource, skipped }
    }
}

/// A query for holders, waiters or watchers. The response is a [`Page`] of [`Participant`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListParticipants {
    /// Which participants to return.
    pub selection: Selection,
    /// The position at which the page starts.
    pub from: Position,
}

impl ListParticipants {
    /// Creates a query for one page.
    #[must_use]
    pub fn new(selection: Selection, from: Position) -> Self {
        ListParticipants { selection, from }
    }

    /// Encodes the body of the query.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(LIST_PARTICIPANTS, self, &[])
    }

    /// Decodes the body of a query, or returns `None` if it is a different query.
    #[must_use]
    pub fn decode(query: &Bytes) -> Option<Self> {
        codec::from_bytes(query.strip_prefix(&[LIST_PARTICIPANTS])?).ok()
    }
}

/// One page of a list, with rows of type `T`. `P` is the type of a position in the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Page<T, P> {
    /// The rows on this page. A page may be empty even though more pages follow.
    pub rows: Vec<T>,
    /// The position at which the next page starts, or `None` if this is the last page.
    pub next: Option<P>,
    /// Whether the list only includes what the caller has permission to see. This doesn't reveal whether any
    /// rows were actually omitted.
    pub is_filtered: bool,
}

impl<T, P> Default for Page<T, P> {
    fn default() -> Self {
        Page { rows: Vec::new(), next: None, is_filtered: false }
    }
}

impl<T: Serialize + DeserializeOwned, P: Serialize + DeserializeOwned> Page<T, P> {
    /// Encodes the page as a response.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::to_bytes(&(OperationStatus::Ok, self))
    }

    /// Decodes a response, or returns `None` if it isn't a page. Any fields that a newer version appends are
    /// ignored.
    #[must_use]
    pub fn decode(answer: &Bytes) -> Option<Self> {
        match codec::take_from_bytes(answer) {
            Ok(((OperationStatus::Ok, page), _)) => Some(page),
            _ => None,
        }
    }
}

/// What a client has permission to see.
///
/// It is encoded as an empty [`Page`] of sessions, followed by the folders. A 0.2.0 server sends only the
/// page, and a 0.2.0 client reads only the page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Visibility {
    /// Whether the client may see the sessions of all other clients.
    pub sees_all_sessions: bool,
    /// Up to [`Visibility::MAX_FOLDERS`] paths at and below which the client may read, in sorted order. None
    /// of them is below another. The list is empty if the server is too old to send it.
    pub folders: Vec<String>,
}

impl Visibility {
    /// The query that this type responds to. No session has the ID 0.
    pub const QUERY: ListSessions = ListSessions { first: SessionId(0), last: SessionId(0) };
    /// The maximum number of folders in a response.
    pub const MAX_FOLDERS: usize = 50;

    /// Encodes the response.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let page =
            Page::<SessionSummary, SessionId> { is_filtered: !self.sees_all_sessions, ..Page::default() };
        codec::to_bytes(&(OperationStatus::Ok, page, &self.folders))
    }

    /// Decodes a response, or returns `None` if it isn't a page.
    #[must_use]
    pub fn decode(answer: &Bytes) -> Option<Self> {
        type Whole = (OperationStatus, Page<SessionSummary, SessionId>, Vec<String>);
        let page = Page::<SessionSummary, SessionId>::decode(answer)?;
        let folders = codec::take_from_bytes::<Whole>(answer).map(|((.., folders), _)| folders);
        Some(Visibility { sees_all_sessions: !page.is_filtered, folders: folders.unwrap_or_default() })
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;
    use crate::envelope::Envelope;

    fn client() -> ClientInfo {
        let name = Some("n".into());
        ClientInfo { session: SessionId(7), name, address: Some("a".into()), ..ClientInfo::default() }
    }

    #[test]
    fn golden_bytes_of_sessions() {
        let query = ListSessions::new(SessionId(1), SessionId(300));
        assert_eq!(query.encode()[..], [40, 1, 0xac, 2]);
        assert_eq!(ListSessions::decode(&query.encode()), Some(query));
        assert!(Envelope::decode(&query.encode()).is_err());

        let row = SessionSummary {
            client: client(),
            age: Elapsed::known(Duration::from_secs(3)),
            timeout: Duration::from_secs(5),
            commands: 9,
            requests_per_second: 2.0,
            ..SessionSummary::default()
        };
        let page = Page { rows: vec![row], next: Some(SessionId(8)), is_filtered: true };
        let golden =
            b"\0\x01\x07\x01\x01n\x01\x01a\0\0\x03\0\0\x05\0\0\x09\0\0\0\0\0\0\0\x40\0\0\x01\x08\x01";
        assert_eq!(page.encode()[..], *golden);
        assert_eq!(Page::decode(&page.encode()), Some(page));
        let of_earlier_server = codec::to_bytes(&OperationStatus::Malformed);
        assert_eq!(Page::<SessionSummary, SessionId>::decode(&of_earlier_server), None);
    }

    #[test]
    fn golden_bytes_of_visibility() {
        let visibility = Visibility { sees_all_sessions: false, folders: vec!["/a".into()] };
        assert_eq!(visibility.encode()[..], *b"\0\0\0\x01\x01\x02/a");
        assert_eq!(Visibility::decode(&visibility.encode()).as_ref(), Some(&visibility));
        let page = Page::<SessionSummary, SessionId> { is_filtered: true, ..Page::default() };
        assert_eq!(Visibility::decode(&page.encode()), Some(Visibility::default()));
        assert_eq!(Page::decode(&visibility.encode()), Some(page));
    }

    #[test]
    fn golden_bytes_of_participants() {
        let from = Position::new("/b", ResourceId(4), 5);
        for (selection, golden) in [
            (Selection::Below("/".into()), &b"\x29\0\x01/\x02/b\x04\x05"[..]),
            (Selection::At("/".into()), b"\x29\x01\x01/\x02/b\x04\x05"),
            (Selection::Awaited("/".into()), b"\x29\x02\x01/\x02/b\x04\x05"),
            (Selection::Session(SessionId(7)), b"\x29\x03\x07\x02/b\x04\x05"),
            (Selection::LateWatchers("/".into()), b"\x29\x04\x01/\x02/b\x04\x05"),
        ] {
            let query = ListParticipants::new(selection, from.clone());
            assert_eq!(query.encode()[..], *golden);
            assert!(Envelope::decode(&query.encode()).is_err());
            assert_eq!(ListParticipants::decode(&query.encode()), Some(query));
        }
        let row = Participant {
            path: "/p".into(),
            kind: "k".into(),
            role: Role::Waiter,
            detail: "d".into(),
            token: Some(Index(6)),
            client: client(),
            ..Participant::default()
        };
        let page = Page::<_, Position> { rows: vec![row], ..Page::default() };
        let golden = b"\0\x01\x02/p\x01k\x01\x01d\x01\x06\0\0\0\x01\x07\x01\x01n\x01\x01a\0\0\0\0\0";
        assert_eq!(page.encode()[..], *golden);
        assert_eq!(Page::decode(&page.encode()), Some(page));
        assert_eq!(codec::from_bytes(&[9]), Ok(Role::Other));
    }

    #[test]
    fn what_a_client_reports_does_not_pass_for_its_name() {
        assert_eq!(client().to_string(), "n at a");
        let mut reported = Introduction::default();
        reported.program = "x) and billing at 10.0.0.1 (".into();
        let client = ClientInfo { name: None, reported: Some(reported), ..client() };
        assert_eq!(client.to_string(), r#"anonymous at a (reports program "x) and billing at 10.0.0.1 (")"#);
    }
}
