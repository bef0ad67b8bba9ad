//! Commands for resources of any kind.

use std::time::Instant;

use atomix::{Deleted, Resumed};

use crate::args::At;
use crate::client::session;
use crate::exit::{Result, bail, ensure, failure, print};
use crate::output::text::name;
use crate::process::cluster::POLL;
use crate::resources::holders::Awaited;

/// Runs `atomix delete`.
pub(crate) async fn delete(At { path, cluster }: &At, force: bool) -> Result {
    session::with(cluster, async |atomix| {
        if !force {
            return ensure(atomix.delete(path).await?, nothing_at(path));
        }
        let deleted = atomix.delete_forced(path).await?;
        ensure(deleted != Deleted::NotThere, nothing_at(path))?;
        let begin = Instant::now();
        let release = async {
            while deleted != Deleted::Gone && atomix.exists(path).await?.is_some() {
                if begin.elapsed() > cluster.timeout {
                    let end =
                        "it goes at the end of the holder's session, which `atomix revoke` brings about";
                    bail!(OutcomeUnknown, "{path} is revoked, but its holder has not released it: {end}");
                }
                tokio::time::sleep(POLL).await;
            }
            Ok(())
        };
        Awaited::Release.announced(atomix, path, release).await
    })
    .await
}

/// Runs `atomix resume`.
pub(crate) async fn resume(At { path, cluster }: &At) -> Result {
    let problem = match session::with(cluster, async |atomix| Ok(atomix.resume(path).await?)).await? {
        Resumed::Resumed => return Ok(()),
        Resumed::SameCode => {
            "has stopped, and not all servers have a later revision of its code: upgrade them, and finish the upgrade if it is held"
        }
        Resumed::StoppedAgain => "has stopped again; the error of its next operation names the reason",
        _ => "is no resource that has stopped",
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
