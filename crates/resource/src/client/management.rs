//! Functions that list, inspect, delete and resume resources of any type.

use std::sync::Arc;

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::{DeleteReply, DeleteResource, Envelope};
use atomix_protocol::question::List;
pub use atomix_protocol::question::Listed;
pub use atomix_protocol::sizes::ResourceSize;
use atomix_protocol::stop::{Resume, ResumeReply};
pub use atomix_protocol::trouble::Trouble;
use atomix_protocol::trouble::{FindTroubles, TroublePage};
use atomix_protocol::{Index, codec};
use atomix_session::Session;

pub use super::sizes::sizes;
use crate::client::own_writes::{Enclosing, ResourceInSession};
use crate::error::ResourceError;
use crate::state::footprint::KeysWritten;
use crate::wire::path::{full_path, is_valid_path};

/// The outcome of a call to [`delete`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Deleted {
    /// The resource was deleted.
    ///
    /// Calls on existing handles to the resource fail with [`ResourceError::Deleted`], even if a new resource
    /// is later created at the same path.
    Gone,
    /// There was no resource at the path.
    NotThere,
    /// The deletion has started, and the resource is revoking the locks or other grants that it issued.
    ///
    /// The resource is deleted once its holder releases them or the holder's session ends. From then on,
    /// [`exists`] returns `None`.
    Revoking,
}

/// Deletes the resource at `path`, along with all of its data.
///
/// To delete a resource that has a holder, such as a lock that is currently held, you must set `force`. The
/// holder is then notified by an event, and the resource is deleted once the holder releases it.
///
/// # Errors
/// Returns [`ResourceError::InUse`] if the resource has a holder and `force` is `false`.
///
/// If `is_unknown()` returns `true` for the error, the resource may have been deleted. Retrying is safe,
/// unless another client may have created a new resource at the same path in the meantime.
pub fn delete(
    session: &Arc<dyn Session>,
    path: &str,
    force: bool,
) -> impl Future<Output = Result<Deleted, ResourceError>> + Send + use<> {
    let path = &*full_path(path);
    let deletion = is_valid_path(path).then(|| {
        let delete = Envelope::Delete(DeleteResource { path: path.into(), force });
        let place = ResourceInSession::new(&**session, session.client().as_ref(), &path.into());
        let own_write = Enclosing::running().note(place, KeysWritten::Unknown);
        let completion = session.submit(delete.encode(), &mut |_| ());
        own_write.submitted();
        completion
    });
    let path: Arc<str> = path.into();
    async move {
        let outcome = deletion.ok_or_else(|| ResourceError::BadPath(path.to_string()))?.await?;
        match codec::from_bytes::<DeleteReply>(&outcome.body) {
            Ok(DeleteReply::Deleted) => Ok(Deleted::Gone),
            Ok(DeleteReply::NotThere) => Ok(Deleted::NotThere),
            Ok(DeleteReply::Revoking) => Ok(Deleted::Revoking),
            Ok(DeleteReply::InUse) => Err(ResourceError::InUse(path.to_string())),
            Err(_) => Err(ResourceError::Undecodable),
        }
    }
}

/// The outcome of a call to [`resume`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Resumed {
    /// The resource is running again.
    Resumed,
    /// There is no stopped resource at the path.
    NotStopped,
    /// The resource remains stopped, because the cluster hasn't enabled a newer code revision since the
    /// resource stopped. A revision can't be enabled until all servers have it. See
    /// [`Resource::REVISION`](crate::Resource::REVISION).
    SameCode,
    /// The resource stopped again. Its code panicked while catching up on the timers and ended sessions that
    /// it had missed.
    StoppedAgain,
}

/// Resumes a resource that was stopped because its code panicked.
///
/// The resource continues from the state that it had before the panic.
///
/// # Errors
/// Returns an error if the cluster didn't confirm the call, for example because the session ended. Resuming a
/// resource twice is harmless, so you can safely retry.
pub fn resume(
    session: &Arc<dyn Session>,
    path: &str,
) -> impl Future<Output = Result<Resumed, ResourceError>> + Send + use<> {
    let resumed = session.submit(Resume { path: full_path(path).into() }.encode(), &mut |_| ());
    async move {
        match codec::from_bytes::<ResumeReply>(&resumed.await?.body) {
            Ok(ResumeReply::Resumed) => Ok(Resumed::Resumed),
            Ok(ResumeReply::SameCode) => Ok(Resumed::SameCode),
            Ok(ResumeReply::StoppedAgain) => Ok(Resumed::StoppedAgain),
            Err(_) => Ok(Resumed::NotStopped),
        }
    }
}

/// Returns the type of the resource at `path`, or `None` if no resource exists there.
///
/// The read is linearizable.
///
/// # Errors
/// Returns an error if the path is invalid, or if the cluster can't respond, for example because the session
/// ended. You can safely retry the call.
pub fn exists(
    session: &Arc<dyn Session>,
    path: &str,
) -> impl Future<Output = Result<Option<String>, ResourceError>> + Send + use<> {
    let path = &*full_path(path);
    let query = if is_valid_path(path) {
        Ok(session.query(Envelope::Exists(path.into()).encode(), Consistency::Linearizable))
    } else {
        Err(ResourceError::BadPath(path.into()))
    };
    async move {
        let outcome = query?.await?;
        codec::from_bytes(&outcome.body).map_err(|_| ResourceError::Undecodable)
    }
}

/// Appends a command that has no effect to the log, and returns its entry number.
///
/// The client needs the `read` permission for `path`.
#[doc(hidden)]
pub fn no_op(
    session: &Arc<dyn Session>,
    path: &str,
) -> impl Future<Output = Result<Index, ResourceError>> + Send + use<> {
    // If a query is submitted as a command, servers of every release log it without changing any state.
    let logged = session.submit(Envelope::Exists(path.into()).encode(), &mut |_| ());
    async move { Ok(logged.await?.index) }
}

/// Lists the resources at and below the path `under`, sorted by path. Pass `/` to list all resources.
///
/// A long list is fetched in pages, and each page is a separate linearizable read.
///
/// # Errors
/// Returns [`ResourceError::NotUnderstood`] if the leader's response can't be decoded.
///
/// The call also fails if the cluster can't respond, for example because the session ended. You can safely
/// retry it.
pub fn list(
    session: &Arc<dyn Session>,
    under: &str,
) -> impl Future<Output = Result<Vec<Listed>, ResourceError>> + Send + use<> {
    let session = session.clone();
    let under = full_path(under).into_owned();
    async move {
        let mut all = Vec::new();
        let mut after = String::new();
        loop {
            let list = List { under: under.clone(), after }.encode();
            let outcome = session.query(list, Consistency::Linearizable).await?;
            let page = List::read_answer(&outcome.body)
                .ok_or(ResourceError::NotUnderstood { kind: "list of resources", operation: 1 })?;
            let Some(last) = page.last() else { return Ok(all) };
            after = last.path.clone();
            all.extend(page);
        }
    }
}

/// Lists the resources that are stopped or have dead tasks, sorted by path.
///
/// # Errors
/// Returns [`ResourceError::NotUnderstood`] if the leader's response can't be decoded.
///
/// The call also fails if the cluster can't respond, for example because the session ended. You can safely
/// retry it.
pub async fn troubles(session: &Arc<dyn Session>) -> Result<Vec<Trouble>, ResourceError> {
    let mut all = Vec::new();
    let mut next = Some(FindTroubles::default());
    while let Some(query) = next {
        let outcome = session.query(query.encode(), Consistency::Linearizable).await?;
        let page = TroublePage::decode(&outcome.body)
            .ok_or(ResourceError::NotUnderstood { kind: "list of troubles", operation: 1 })?;
        all.extend(page.troubles);
        next = page.next;
    }
    Ok(all)
}
