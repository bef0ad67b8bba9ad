//! The subcommands that work on resources of any type.

use std::time::Duration;

use atomix::{Atomix, Deleted, Error, Listed, ResourceError, Resumed, permissions};
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use crate::args::{At, folder};
use crate::client::session;
use crate::client::session::POLL;
use crate::exit::{Exit, Failure, Result, bail, ensure, failure, print};
use crate::output::text::name;
use crate::resources::holders::Awaited;

/// How many of a folder's resources to delete concurrently.
const CONCURRENT_DELETIONS: usize = 32;

/// Runs `atomix delete`.
pub(crate) async fn delete(At { path, cluster }: &At, force: bool) -> Result {
    session::with(cluster, async |atomix| {
        if delete_one(atomix, path, force, cluster.timeout).await? {
            return Ok(());
        }
        let is_folder = atomix.keys(path).await.is_ok_and(|below| !below.is_empty());
        ensure(
            !is_folder,
            format!(
                "{path} is a folder: use `atomix list` to check that you don't need any of the resources in \
             it, and then add --recursive to delete them all"
            ),
        )?;
        ensure(false, nothing_at(path))
    })
    .await
}

/// Runs `atomix delete --recursive`. If one resource can't be deleted, the others are still deleted.
pub(crate) async fn delete_folder(At { path, cluster }: &At, force: bool) -> Result {
    let folder = folder(path).map_err(|fault| failure!(Usage, "can't delete `{path}`: {fault}"))?;
    if folder == "/" {
        bail!(
            Usage,
            "can't delete / recursively, because that would delete all resources: name a folder instead. If \
             a script built this path, check it for an empty variable"
        );
    }
    session::with(cluster, async |atomix| {
        let all = atomix.keys(&folder).await?;
        ensure(!all.is_empty(), nothing_at(path))?;
        delete_all(atomix, &all, force, cluster.timeout).await
    })
    .await
}

/// Deletes the listed resources, and reports how many were deleted if any deletion fails.
pub(super) async fn delete_all(atomix: &Atomix, all: &[Listed], force: bool, timeout: Duration) -> Result {
    let deletions = stream::iter(all).map(|listed| delete_one(atomix, &listed.path, force, timeout));
    let results: Vec<_> = deletions.buffered(CONCURRENT_DELETIONS).collect().await;
    let failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
    let Some(first) = failures.first() else { return Ok(()) };
    let is_unchanged = failures.len() == all.len() && failures.iter().all(|other| other.exit == first.exit);
    let exit = if is_unchanged { first.exit } else { Exit::OutcomeUnknown };
    let deleted = all.len() - failures.len();
    Err(Failure::new(exit, format!("{deleted} of {} resources were deleted: {}", all.len(), first.message)))
}

/// Deletes a resource, and returns `true` if it existed. With `force`, revokes it from its holders and waits
/// up to `timeout` for them to release it.
pub(super) async fn delete_one(atomix: &Atomix, path: &str, force: bool, timeout: Duration) -> Result<bool> {
    if !force {
        return atomix.delete(path).await.map_err(not_deleted);
    }
    let deleted = atomix.delete_forced(path).await.map_err(not_deleted)?;
    if deleted != Deleted::Revoking {
        return Ok(deleted == Deleted::Gone);
    }
    let begin = Instant::now();
    let release = async {
        loop {
            match atomix.exists(path).await {
                Ok(None) => return Ok(()),
                Ok(Some(_)) if begin.elapsed() <= timeout => tokio::time::sleep(POLL).await,
                Ok(Some(_)) => bail!(
                    OutcomeUnknown,
                    "{path} was revoked, but its holder has not released it: the resource will be deleted when \
                     the holder's session ends. To force the session to end, run `atomix revoke`"
                ),
                // The revocation already took effect, so the query's own exit code, which says that nothing
                // was done, would be wrong.
                Err(error) => bail!(
                    OutcomeUnknown,
                    "{path} was revoked and will be deleted when its holder releases it, but the query that \
                     checks for that failed ({error})"
                ),
            }
        }
    };
    Awaited::Release.announced(atomix, path, release).await.map(|()| true)
}

/// Converts the error from a failed deletion. The permissions resource needs its own message, because the
/// usual advice to use `--force` doesn't work for it.
fn not_deleted(error: Error) -> Failure {
    match error {
        Error::Resource(ResourceError::InUse(path)) if path == permissions::PATH => failure!(
            "{path} stores this cluster's permissions and can't be deleted. If you really want to open \
             the cluster to all clients, run `atomix permit clear`"
        ),
        other => other.into(),
    }
}

/// Runs `atomix resume`.
pub(crate) async fn resume(At { path, cluster }: &At) -> Result {
    let problem = match session::with(cluster, async |atomix| Ok(atomix.resume(path).await?)).await? {
        Resumed::Resumed => return Ok(()),
        Resumed::SameCode => {
            "can't be resumed, because some servers aren't running a newer revision of the \
             resource's code yet: upgrade them, and finish the upgrade if it is on hold"
        }
        Resumed::StoppedAgain => {
            "stopped again; to see why, try any operation on the resource and read the error"
        }
        _ => "is not a stopped resource, so there is nothing to resume",
    };
    Err(failure!("{path} {problem}"))
}

/// Runs `atomix exists`.
pub(crate) async fn exists(At { path, cluster }: &At) -> Result {
    let kind = session::with(cluster, async |atomix| Ok(atomix.exists(path).await?)).await?;
    ensure(kind.map(|kind| print(name(&kind))).is_some(), nothing_at(path))
}

fn nothing_at(path: &str) -> String {
    format!("there is nothing at {path}")
}
