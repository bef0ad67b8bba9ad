//! Which clients use the cluster, and what they hold, wait for and watch.
//!
//! | to find | call |
//! |---|---|
//! | the busiest client | [`Atomix::sessions`] |
//! | all that one client holds | [`Atomix::session_details`] |
//! | the holder of a lock, and the clients that wait | [`Atomix::participants_at`], [`Atomix::participants`] |
//! | the clients that this one waits for | [`Atomix::wait_at`], [`Atomix::late_watchers`] |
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
//! The leader answers, with a linearizable read for each part of a long list. A leader of an earlier version
//! gives [`ResourceError::NotUnderstood`].

use atomix_protocol::handshake::OPERATORS;
pub use atomix_protocol::introduction::{Introduction, TEXT_BYTES, quoted};
pub use atomix_protocol::overview::{ClientInfo, Elapsed, Participant, Role, SessionSummary};
use atomix_protocol::overview::{ListParticipants, ListSessions, Page, Position, Selection};
use atomix_protocol::sizes::{ListSizes, SizesPage};
use atomix_resource::{Bytes, is_valid_path};

use crate::{Atomix, Consistency, Error, ResourceError, ResourceSize, SessionId, legacy};

/// An open session, with all that it holds, waits for and watches.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SessionDetails {
    /// The session.
    pub summary: SessionSummary,
    /// What it holds, then what it waits for, then what it watches. Each group is ordered by path.
    pub participants: Vec<Participant>,
}

/// A request of this client that waits, and the clients that it waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wait {
    /// The request.
    pub request: Participant,
    /// The holders, then the earlier waiters, at most ten in all. This client's own entries are left out.
    pub ahead: Vec<Participant>,
}

const TOO_OLD: ResourceError = ResourceError::NotUnderstood { kind: "list of clients", operation: 1 };

/// # Other clients, holders and waiters
impl Atomix {
    /// Returns the open sessions in the order of their ids, this client's among them.
    ///
    /// In a cluster with permission rules, only a client with the right `manage` at `/` sees all sessions.
    /// Any other client sees only the sessions that have authenticated with the same name.
    ///
    /// # Errors
    /// If the cluster can't be reached, or its leader has an earlier version.
    pub async fn sessions(&self) -> Result<Vec<SessionSummary>, Error> {
        self.sessions_between(SessionId(0), SessionId(u64::MAX)).await
    }

    /// Returns whether this client may see the sessions of all clients in [`Atomix::sessions`].
    ///
    /// # Errors
    /// As [`Atomix::sessions`].
    pub async fn sees_all_sessions(&self) -> Result<bool, Error> {
        let none = ListSessions::new(SessionId(0), SessionId(0)).encode();
        let page = self.read_page::<SessionSummary, SessionId>(none, Page::decode).await?;
        Ok(!page.is_filtered)
    }

    /// Returns one session with all that it holds, waits for and watches. `None` if it is not among
    /// [`Atomix::sessions`].
    ///
    /// # Errors
    /// As [`Atomix::sessions`].
    pub async fn session_details(&self, session: SessionId) -> Result<Option<SessionDetails>, Error> {
        let mut participants = self.select(Selection::Session(session)).await?;
        participants.sort_by(|a, b| (a.role, &a.path).cmp(&(b.role, &b.path)));
        // The summary comes last. If the session is still open then, no part of the list is missing.
        let summary = self.sessions_between(session, session).await?.pop();
        Ok(summary.map(|summary| SessionDetails { summary, participants }))
    }

    /// Returns the holders and waiters of all resources at a path and below it. `/` stands for all.
    ///
    /// The list is ordered by path. The holders of a resource come first, and then its waiters in their order.
    ///
    /// # Errors
    /// As [`Atomix::sessions`], and if the path is malformed or this client may not read it.
    pub async fn participants(&self, under: &str) -> Result<Vec<Participant>, Error> {
        self.select(Selection::Below(folder(under)?)).await
    }

    /// Returns the holders and waiters of the resource at `path`, without those of resources below it.
    ///
    /// # Errors
    /// As [`Atomix::participants`].
    pub async fn participants_at(&self, path: &str) -> Result<Vec<Participant>, Error> {
        self.select(Selection::At(full_path(path)?)).await
    }

    /// Returns this client's first waiting request at `path`, with the clients that it waits for. `None` if
    /// this client does not wait there.
    ///
    /// # Errors
    /// As [`Atomix::participants`].
    pub async fn wait_at(&self, path: &str) -> Result<Option<Wait>, Error> {
        let mut found = self.select(Selection::Awaited(full_path(path)?)).await?;
        Ok(found.pop().map(|request| Wait { request, ahead: found }))
    }

    /// Returns up to ten watchers of the resource at `path` that have left an event unacknowledged for 300 ms
    /// or more. Such a watcher delays an atomic publication to a topic, or a member that joins a group.
    ///
    /// # Errors
    /// As [`Atomix::participants`].
    pub async fn late_watchers(&self, path: &str) -> Result<Vec<Participant>, Error> {
        self.select(Selection::LateWatchers(full_path(path)?)).await
    }

    async fn sessions_between(
        &self,
        first: SessionId,
        last: SessionId,
    ) -> Result<Vec<SessionSummary>, Error> {
        let query = |from| ListSessions::new(from, last).encode();
        let mut sessions: Vec<SessionSummary> = self.read_pages(first, query, Page::decode).await?;
        for session in &mut sessions {
            legacy::hide_gateway_process(&mut session.client);
        }
        Ok(sessions)
    }

    async fn select(&self, selection: Selection) -> Result<Vec<Participant>, Error> {
        let query = |from| ListParticipants::new(selection.clone(), from).encode();
        let mut participants: Vec<Participant> =
            self.read_pages(Position::default(), query, Page::decode).await?;
        for participant in &mut participants {
            legacy::hide_gateway_process(&mut participant.client);
        }
        Ok(participants)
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

    async fn read_page<T, P>(
        &self,
        query: Bytes,
        decode: fn(&Bytes) -> Option<Page<T, P>>,
    ) -> Result<Page<T, P>, Error> {
        let session = self.session().await?;
        // A server up to 0.1.1 with rules would deny the query, and log that.
        if self.client().await?.server_feature_level() < OPERATORS {
            return Err(TOO_OLD.into());
        }
        let answer = session.query(query, Consistency::Linearizable).await.map_err(ResourceError::from)?;
        Ok(decode(&answer.body).ok_or(TOO_OLD)?)
    }
}

/// Returns the next part of [`Atomix::sizes`] after the path `after`, and whether more follows. The first part
/// follows the empty path.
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
/// As [`Atomix::sizes`].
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

/// Returns `/`, or a valid path without a slash at its end.
fn folder(under: &str) -> Result<String, ResourceError> {
    match under.strip_suffix('/') {
        Some("") => Ok("/".into()),
        trimmed => full_path(trimmed.unwrap_or(under)),
    }
}

/// Returns a valid path with a slash at its beginning.
fn full_path(path: &str) -> Result<String, ResourceError> {
    let path = atomix_resource::full_path(path).into_owned();
    if is_valid_path(&path) { Ok(path) } else { Err(ResourceError::BadPath(path)) }
}
