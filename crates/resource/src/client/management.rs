//! Deleting a resource, looking up its kind, and listing what exists. This works for resources of any kind.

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

/// Outcome of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Deleted {
    /// The resource was deleted. Handles that have it open get [`ResourceError::Deleted`], even if a new
    /// resource is created at the path.
    Gone,
    /// There was no resource at the path.
    NotThere,
    /// The resource is revoking what it granted. It is deleted once its holder has let go, or the holder's
    /// session has ended. [`exists`] returns `None` then.
    Revoking,
}

/// Deletes the resource at a path, with all its data.
///
/// If the resource has granted something, such as a lock that is held, it is deleted only with `force`. Its
/// holder then gets an event first, and the resource is deleted once the holder has let go.
///
/// # Errors
/// [`ResourceError::InUse`] if the resource has a holder, and `force` is false.
///
/// If the error's `is_unknown()` is true, the resource may have been deleted. A retry is safe, unless another
/// client may have created a new resource at the path.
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

/// Outcome of [`resume`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Resumed {
    /// The resource goes on.
    Resumed,
    /// No resource has stopped at the path.
    NotStopped,
    /// Not all servers have later code than when the resource stopped. See
    /// [`Resource::REVISION`](crate::Resource::REVISION).
    SameCode,
    /// The code panicked again while it handled a timer or the end of a session that it had missed.
    StoppedAgain,
}

/// Resumes a resource that has stopped because its code panicked. Its state is that before the panic.
///
/// # Errors
/// The call fails if the cluster has not confirmed it, for example because the session has ended. Resuming
/// twice does no harm, so a retry is safe.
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

/// Returns the kind of the resource at a path, or `None` if there is none. The read is linearizable.
///
/// # Errors
/// The call fails if the cluster can't answer it, for example because the session has ended. A retry is safe.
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

/// Logs a command without an effect, and returns its index. It needs the right to read the path.
#[doc(hidden)]
pub fn no_op(
    session: &Arc<dyn Session>,
    path: &str,
) -> impl Future<Output = Result<Index, ResourceError>> + Send + use<> {
    // Servers of all releases log a query that comes as a command, and apply nothing.
    let logged = session.submit(Envelope::Exists(path.into()).encode(), &mut |_| ());
    async move { Ok(logged.await?.index) }
}

/// Returns the resources at a path and below it, in the order of their paths. `/` stands for all. Each part
/// of a long list is read linearizably.
///
/// # Errors
/// [`ResourceError::NotUnderstood`] while a server has an earlier version.
///
/// The call fails if the cluster can't answer it, for example because the session has ended. A retry is safe.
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

/// Returns the resources that have stopped or have dead tasks, in the order of their paths.
///
/// # Errors
/// [`ResourceError::NotUnderstood`] while a server has an earlier version.
///
/// The call fails if the cluster can't answer it, for example because the session has ended. A retry is safe.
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
