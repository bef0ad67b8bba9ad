//! Routes for listing and deleting resources of any type, and for sampling sets and multimaps.

use atomix::overview::sizes_after;
use atomix::resource::encoding::Any;
use atomix::{Deleted, DistributedMultiMap, DistributedSet, ResourceSize};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::page_rows;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};

/// The maximum number of elements in a sample.
const SAMPLE: usize = 100;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(list_resources))
        .routes(routes!(delete_resource))
        .routes(routes!(sample_elements))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct List {
    /// Selects the resources at this path and below it. The default is `/`.
    under: Option<String>,
    /// Maximum number of resources, 1,000 by default.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
    /// The `next` value from the previous page.
    #[param(max_length = 512)]
    page: Option<String>,
}

/// A page of resources, sorted by path.
#[derive(Serialize, ToSchema)]
struct ClusterResourcePage {
    resources: Vec<ClusterResource>,
    /// Pass this as `page` to get the next page. `null` on the last page.
    #[schema(required)]
    next: Option<String>,
}

/// A resource with its size.
#[derive(Serialize, ToSchema)]
struct ClusterResource {
    path: String,
    kind: String,
    /// Number of keys, items, tasks, members, or holders and waiters.
    entries: u64,
    /// The resource's approximate size in a snapshot, in bytes.
    bytes: u64,
    /// Whether the resource has stopped and no longer accepts operations.
    stopped: bool,
}

/// Lists resources and their sizes. Requires the `read` permission at the `under` path.
#[utoipa::path(get, path = "/v1/cluster/resources", tag = "cluster", params(List), responses(
    (status = 200, description = "The page", body = ClusterResourcePage),
))]
async fn list_resources(caller: Caller, Params(list): Params<List>) -> Result<Json<ClusterResourcePage>> {
    let rows = page_rows(list.limit)?;
    let client = caller.client().await?;
    let under = list.under.as_deref().unwrap_or("/");
    let mut found = Vec::<ResourceSize>::new();
    let mut has_more = true;
    while has_more && found.len() < rows {
        let after = found.last().map(|last| &last.path).or(list.page.as_ref());
        let (part, goes_on) = sizes_after(&client.atomix, under, after.map_or("", String::as_str)).await?;
        has_more = goes_on && !part.is_empty();
        found.extend(part);
    }
    has_more |= found.len() > rows;
    found.truncate(rows);
    let next = found.last().filter(|_| has_more).map(|last| last.path.clone());
    let resource = |ResourceSize { path, kind, entries, bytes, is_stopped, .. }| ClusterResource {
        path,
        kind,
        entries,
        bytes,
        stopped: is_stopped,
    };
    Ok(Json(ClusterResourcePage { resources: found.into_iter().map(resource).collect(), next }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Delete {
    /// If the resource has holders, revokes what they hold instead of rejecting the request.
    force: Option<bool>,
}

/// Deletes a resource and all of its data. Requires the `manage` permission at the path.
#[utoipa::path(delete, path = "/v1/cluster/resource/{*path}", tag = "cluster", params(At, Delete), responses(
    (status = 202, description = "The resource will be deleted once its holders have released it"),
    (status = 204, description = "The resource was deleted"),
    (status = 404, description = "The resource doesn't exist"),
    (status = 409, description = "The resource has holders"),
))]
async fn delete_resource(caller: Caller, At(path): At, Params(delete): Params<Delete>) -> Result<StatusCode> {
    let client = caller.audited_client().await?;
    let deleted = if delete.force == Some(true) {
        client.atomix.delete_forced(&path).await?
    } else if client.atomix.delete(&path).await? {
        Deleted::Gone
    } else {
        Deleted::NotThere
    };
    match deleted {
        Deleted::Gone => Ok(StatusCode::NO_CONTENT),
        Deleted::NotThere => Err(absent(&path)),
        _ => Ok(StatusCode::ACCEPTED),
    }
}

/// The first elements of a set or multimap, in sorted order.
#[derive(Serialize, ToSchema)]
struct ClusterSample {
    elements: Vec<ClusterElement>,
}

/// An element of a set, or a key-value pair of a multimap.
#[derive(Serialize, ToSchema)]
struct ClusterElement {
    /// The key. Only present for a multimap.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Data>,
    value: Data,
}

/// Returns the first 100 elements of a set, or pairs of a multimap.
#[utoipa::path(get, path = "/v1/cluster/sample/{*path}", tag = "cluster", params(At), responses(
    (status = 200, description = "The elements", body = ClusterSample),
    (status = 404, description = "The resource doesn't exist"),
    (status = 409, description = "The resource isn't a set or a multimap"),
))]
async fn sample_elements(caller: Caller, At(path): At, _: NoParams) -> Result<Json<ClusterSample>> {
    let client = caller.client().await?;
    let elements = if client.atomix.exists(&path).await?.as_deref() == Some("multimap") {
        let read = |multimap: DistributedMultiMap<Any, Any>| async move {
            let pairs = multimap.pairs().limit(SAMPLE as u64).all().await?.into_iter();
            Ok(pairs
                .map(|(key, value)| ClusterElement { key: Some(Data(key)), value: Data(value) })
                .collect())
        };
        client.find(&path, read).await?
    } else {
        let read = |set: DistributedSet<Any>| async move {
            let values = set.range(..).limit(SAMPLE as u64).all().await?.into_iter();
            Ok(values.map(|value| ClusterElement { key: None, value: Data(value) }).collect())
        };
        client.find(&path, read).await?
    };
    Ok(Json(ClusterSample { elements: elements.ok_or_else(|| absent(&path))? }))
}

fn absent(path: &str) -> Problem {
    Problem::new(Code::NotFound, format!("there is nothing at {path}"))
}
