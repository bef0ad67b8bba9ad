//! Shows which clients are using the cluster, and what each of them holds, waits for and watches.
//!
//! | To find | Call |
//! |---|---|
//! | The busiest client | [`Atomix::sessions`] |
//! | Everything that one client holds | [`Atomix::session_details`] |
//! | A lock's holder and waiters | [`Atomix::participants_at`], [`Atomix::participants`] |
//! | The clients that this client is waiting for | [`Atomix::wait_at`], [`Atomix::late_watchers`] |
//!
//! ```
//! # #[cfg(all(unix, feature = "tcp", feature = "coordination"))]
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), atomix::Error> {
//! # let cluster = atomix::Cluster::dev(1).await?;
//! # let atomix = cluster.client().await?;
//! use atomix::overview::Role;
//!
//! let _guard = atomix.lock("/jobs/nightly").await?.lock().await?;
//! let found = atomix.participants("/jobs").await?;
//! assert_eq!((found[0].path.as_str(), found[0].role), ("/jobs/nightly", Role::Holder));
//! println!("{} has held it for {:?}", found[0].client, found[0].duration.time);
//!
//! let details = atomix.session_details(found[0].client.session).await?;
//! assert_eq!(details.map(|details| details.participants.len()), Some(1));
//! # Ok(())
//! # }
//! # #[cfg(not(all(unix, feature = "tcp", feature = "coordination")))]
//! # fn main() {}
//! ```
//!
//! The leader responds to these calls. A long list is fetched in pages, and each page is a separate
//! linearizable read.

pub(crate) mod attribution;

pub use atomix_protocol::introduction::{Introduction, TEXT_BYTES, quoted};
pub use atomix_protocol::overview::{ClientInfo, Elapsed, Participant, Role, SessionSummary};
use atomix_protocol::overview::{ListParticipants, ListSessions, Page, Position, Selection, Visibility};
use atomix_protocol::sizes::{ListSizes, SizesPage};
use atomix_resource::{Bytes, is_valid_path};

#[doc(hidden)]
pub use self::attribution::GATEWAY_LABEL;
use crate::{Atomix, Consistency, Error, ResourceError, ResourceSize, SessionId};

/// An open session, together with everything that it holds, waits for and watches.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SessionDetails {
    /// General information about the session.
    pub summary: SessionSummary,
    /// What the session holds, followed by what it waits for and then what it watches. Each of the three
    /// groups is sorted by path.
    pub participants: Vec<Participant>,
}

/// One of this client's waiting requests, together with the clients that are ahead of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wait {
    /// This client's waiting request.
    pub request: Participant,
    /// The clients that are ahead of this request: first the holders, and then the earlier waiters. The list
    /// has at most ten entries, and omits this client's own.
    pub ahead: Vec<Participant>,
}

const TOO_OLD: ResourceError = ResourceError::NotUnderstood { kind: "list of clients", operation: 1 };

/// # Other clients, holders and waiters
impl Atomix {
    /// Lists the open sessions, including this client's, sorted by ID.
    ///
    /// If the cluster has ACL rules, you need the `manage` permission at `/` to see all sessions. Without it,
    /// you see only the sessions that authenticated with the same name as this client.
    ///
    /// The requests of a busy process that uses HTTP count toward the oldest session that it has opened, rather
    /// than toward the gateway's session that carries them.
    ///
    /// # Errors
    /// Fails if the cluster can't be reached.
    pub async fn sessions(&self) -> Result<Vec<SessionSummary>, Error> {
        let mut sessions = self.sessions_between(SessionId(0), SessionId(u64::MAX)).await?;
        attribution::attribute(&mut sessions);
        Ok(sessions)
    }

    /// Returns `true` if this client is allowed to see every client's sessions when it calls
    /// [`Atomix::sessions`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`Atomix::sessions`].
    pub async fn sees_all_sessions(&self) -> Result<bool, Error> {
        Ok(visibility(self).await?.sees_all_sessions)
    }

    /// Returns the details of one session, including everything that it holds, waits for and watches.
    ///
    /// Returns `None` if the session isn't among those that [`Atomix::sessions`] lists.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Atomix::sessions`].
    pub async fn session_details(&self, session: SessionId) -> Result<Option<SessionDetails>, Error> {
        let mut participants = self.select(Selection::Session(session)).await?;
        participants.sort_by(|a, b| (a.role, &a.path).cmp(&(b.role, &b.path)));
        // Fetch the summary last. If the session is still open at that point, it was also open while we read
        // the participants, so their list is complete.
        let mut summary = self.sessions_between(session, session).await?.pop();
        if summary.as_ref().and_then(attribution::process_of).is_some() {
            // This session's counts depend on the other sessions of its process.
            summary = self.sessions().await?.into_iter().find(|other| other.client.session == session);
        }
        Ok(summary.map(|summary| SessionDetails { summary, participants }))
    }

    /// Lists the holders and waiters of all resources at and below the path `under`. Pass `/` to include
    /// every resource.
    ///
    /// The list is sorted by path. For each resource, the holders come first, followed by the waiters in
    /// queue order.
    ///
    /// # Errors
    /// Fails if the path is malformed or this client isn't allowed to read it, and for the same reasons as
    /// [`Atomix::sessions`].
    pub async fn participants(&self, under: &str) -> Result<Vec<Participant>, Error> {
        self.select(Selection::Below(folder(under)?)).await
    }

    /// Lists the holders and waiters of the resource at `path`, excluding any resources below that path.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Atomix::participants`].
    pub async fn participants_at(&self, path: &str) -> Result<Vec<Participant>, Error> {
        self.select(Selection::At(full_path(path)?)).await
    }

    /// Returns this client's first waiting request at `path`, together with the clients that are ahead of it.
    ///
    /// Returns `None` if this client isn't waiting for the resource.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Atomix::participants`].
    pub async fn wait_at(&self, path: &str) -> Result<Option<Wait>, Error> {
        let mut found = self.select(Selection::Awaited(full_path(path)?)).await?;
        Ok(found.pop().map(|request| Wait { request, ahead: found }))
    }

    /// Lists up to ten late watchers of the resource at `path`. A watcher is late if it has left an event
    /// unacknowledged for at least 300 ms.
    ///
    /// Use this method to find out who is delaying an atomic publish to a topic, or a new member that is
    /// joining a group.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Atomix::participants`].
    pub async fn late_watchers(&self, path: &str) -> Result<Vec<Participant>, Error> {
        self.select(Selection::LateWatchers(full_path(path)?)).await
    }

    async fn sessions_between(
        &self,
        first: SessionId,
        last: SessionId,
    ) -> Result<Vec<SessionSummary>, Error> {
        let query = |from| ListSessions::new(from, last).encode();
        self.read_pages(first, query, Page::decode).await
    }

    async fn select(&self, selection: Selection) -> Result<Vec<Participant>, Error> {
        let query = |from| ListParticipants::new(selection.clone(), from).encode();
        self.read_pages(Position::default(), query, Page::decode).await
    }

    async fn read_pages<T, P>(
        &self,
        first: P,
        query: impl Fn(P) -> Bytes,
        decode: fn(&Bytes) -> Option<Page<T, P>>,
    ) -> Result<Vec<T>, Error> {
        let mut rows = Vec::new();
        let mut next = Some(first);
        while let Some(from) = next {
            let page = self.read_page(query(from), decode).await?;
            rows.extend(page.rows);
            next = page.next;
        }
        Ok(rows)
    }

    async fn read_page<T>(&self, query: Bytes, decode: fn(&Bytes) -> Option<T>) -> Result<T, Error> {
        let session = self.session().await?;
        let answer = session.query(query, Consistency::Linearizable).await.map_err(ResourceError::from)?;
        Ok(decode(&answer.body).ok_or(TOO_OLD)?)
    }
}

/// Returns what a client has permission to see.
#[doc(hidden)]
pub async fn visibility(atomix: &Atomix) -> Result<Visibility, Error> {
    atomix.read_page(Visibility::QUERY.encode(), Visibility::decode).await
}

/// Returns one page of the results of [`Atomix::sizes`], along with a flag that is `true` if more pages
/// follow.
///
/// The page starts after the path `after`. Pass an empty string to get the first page.
///
/// ```
/// # async fn example(atomix: atomix::Atomix) -> Result<(), atomix::Error> {
/// let (first, has_more) = atomix::overview::sizes_after(&atomix, "/", "").await?;
/// if let Some(last) = first.last().filter(|_| has_more) {
///     let (second, _) = atomix::overview::sizes_after(&atomix, "/", &last.path).await?;
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
/// Fails for the same reasons as [`Atomix::sizes`].
pub async fn sizes_after(
    atomix: &Atomix,
    under: &str,
    after: &str,
) -> Result<(Vec<ResourceSize>, bool), Error> {
    let query = ListSizes::new(&folder(under)?, after).encode();
    let answer = atomix.session().await?.query(query, Consistency::Linearizable).await;
    let too_old = ResourceError::NotUnderstood { kind: "list of sizes", operation: 1 };
    let page = SizesPage::decode(&answer.map_err(ResourceError::from)?.body).ok_or(too_old)?;
    Ok((page.resources, page.has_more))
}

/// Validates and normalizes a path prefix. The result has no trailing slash, unless it is the root.
fn folder(under: &str) -> Result<String, ResourceError> {
    match under.strip_suffix('/') {
        Some("") => Ok("/".into()),
        trimmed => full_path(trimmed.unwrap_or(under)),
    }
}

/// Validates a path, adding the leading slash if it is missing.
fn full_path(path: &str) -> Result<String, ResourceError> {
    let path = atomix_resource::full_path(path).into_owned();
    if is_valid_path(&path) { Ok(path) } else { Err(ResourceError::BadPath(path)) }
}
