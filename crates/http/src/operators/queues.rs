//! The route that summarizes all queues in a folder.

use std::collections::HashMap;

use atomix::resource::management::troubles;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::MAX_PAGE_ROWS;
use crate::callers::{Caller, Client};
use crate::gateway::Routes;
use crate::problem::{Code, Result};
use crate::queues::{Counts, counts_of};
use crate::request::Params;
use crate::request::json::Json;

/// The maximum number of queues whose tasks are counted. Counting opens a queue, so this must stay below the
/// number of handles that a client caches. Otherwise, every request would write to the log.
const MAX_COUNTED: usize = 250;
/// The number of queues that are counted concurrently.
const CONCURRENCY: usize = 32;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(list_cluster_queues))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct List {
    /// Selects the queues at this path and below it. The default is `/`.
    under: Option<String>,
}

/// Up to 10,000 queues, sorted by path.
#[derive(Serialize, ToSchema)]
struct ClusterQueues {
    queues: Vec<ClusterQueue>,
    /// The number of queues in the folder.
    total: usize,
}

#[derive(Serialize, ToSchema)]
struct ClusterQueue {
    path: String,
    /// The number of tasks in all states.
    tasks: u64,
    /// `null` if the queue couldn't be read, or if the folder has too many queues to count them all.
    #[schema(required)]
    counts: Option<Counts>,
}

/// Lists the queues with their counts. Requires the `read` permission at the `under` path.
///
/// At most 250 queues are counted, and those that have tasks are preferred. For `/`, those with dead tasks
/// come first.
#[utoipa::path(get, path = "/v1/cluster/queues", tag = "cluster", params(List), responses(
    (status = 200, description = "The queues", body = ClusterQueues),
))]
async fn list_cluster_queues(caller: Caller, Params(list): Params<List>) -> Result<Json<ClusterQueues>> {
    let client = caller.client().await?;
    let under = list.under.as_deref().unwrap_or("/");
    let mut found = client.atomix.sizes(under).await?;
    found.retain(|resource| resource.kind == "queue");
    let total = found.len();
    // Listing the dead tasks without opening the queues requires the `read` permission at `/`.
    let mut dead = HashMap::new();
    if total > MAX_COUNTED && under == "/" {
        let troubles = troubles(&client.atomix.session().await?).await.map_err(atomix::Error::from)?;
        dead.extend(troubles.into_iter().map(|trouble| (trouble.path, trouble.dead_tasks)));
    }
    found.sort_by_key(|queue| (dead.get(&queue.path).is_none_or(|dead| *dead == 0), queue.entries == 0));
    let listed = found.into_iter().take(MAX_PAGE_ROWS);
    let listed = listed.map(|queue| ClusterQueue { path: queue.path, tasks: queue.entries, counts: None });
    let mut queues = Vec::from_iter(listed);
    let counting = Vec::from_iter(queues.iter_mut().take(MAX_COUNTED).map(|queue| count(&client, queue)));
    stream::iter(counting).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    queues.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(Json(ClusterQueues { queues, total }))
}

async fn count(client: &Client, queue: &mut ClusterQueue) -> Result<()> {
    match client.find(&queue.path, counts_of).await {
        Ok(counts) => queue.counts = counts,
        Err(problem) if matches!(problem.code, Code::Unavailable | Code::OutcomeUnknown) => {
            return Err(problem);
        }
        // One queue that is stopped or being deleted must not hide the others.
        Err(_) => {}
    }
    Ok(())
}
