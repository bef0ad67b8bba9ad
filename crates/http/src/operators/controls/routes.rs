//! Routes for the development controls.

use std::time::Duration;

use atomix::{Error, ServerId, StatusLink};
use axum::Extension;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::{Condition, Controls, Server};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{NoParams, Params};

/// How long to wait for a server to check the caller's permission.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);

pub(in crate::operators) fn routes(controls: Controls) -> Routes {
    Routes::new().routes(routes!(list_dev_servers, set_dev_server)).layer(Extension(controls))
}

/// The servers in the gateway's process.
#[derive(Serialize, ToSchema)]
struct DevServers {
    servers: Vec<DevServer>,
}

#[derive(Serialize, ToSchema)]
struct DevServer {
    /// The server's ID, as in `/v1/cluster/status`. `null` until it has been assigned one.
    #[schema(required)]
    server: Option<u64>,
    address: String,
    condition: Condition,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Change {
    /// The server's ID.
    server: u64,
    /// The condition to put the server in. `running` restarts a killed server, and restores a frozen or
    /// isolated one to normal.
    #[param(inline)]
    condition: Condition,
}

/// Returns the condition of each server. Requires the `manage` permission at `/`.
#[utoipa::path(get, path = "/v1/dev/servers", tag = "dev", responses(
    (status = 200, description = "The servers", body = DevServers),
))]
async fn list_dev_servers(
    caller: Caller,
    Extension(controls): Extension<Controls>,
    _: NoParams,
) -> Result<Json<DevServers>> {
    authorize(&caller, &controls).await?;
    Ok(listed(&controls))
}

/// Kills, freezes, isolates, heals or restarts a server.
///
/// Requires the `manage` permission at `/`. Works even when the cluster has no leader.
#[utoipa::path(put, path = "/v1/dev/servers", tag = "dev", params(Change), responses(
    (status = 200, description = "The servers after the change", body = DevServers),
    (status = 404, description = "There is no such server"),
    (status = 409, description = "This is the last usable server, or you tried to freeze or isolate a \
        killed server"),
))]
async fn set_dev_server(
    caller: Caller,
    Extension(controls): Extension<Controls>,
    Params(change): Params<Change>,
) -> Result<Json<DevServers>> {
    authorize(&caller, &controls).await?;
    // Make the change in a separate task, so that it completes even if the caller disconnects.
    let changing = tokio::spawn(controls.clone().set(ServerId(change.server), change.condition));
    changing.await.map_err(|error| Problem::new(Code::OutcomeUnknown, error))??;
    Ok(listed(&controls))
}

fn listed(controls: &Controls) -> Json<DevServers> {
    let server = |server: Server| DevServer {
        server: server.id.map(|id| id.0),
        address: server.address.to_string(),
        condition: server.condition,
    };
    Json(DevServers { servers: controls.servers().into_iter().map(server).collect() })
}

/// Checks the caller's `manage` permission by requesting a server's setup, which requires that permission.
///
/// This asks the server with the highest applied index, because it has the newest ACL rules. A server that
/// just restarted may not have any rules yet.
async fn authorize(caller: &Caller, controls: &Controls) -> Result<()> {
    let unavailable = || {
        Problem::new(
            Code::Unavailable,
            "no server could confirm that you have the `manage` permission: retry shortly",
        )
    };
    let running = controls.servers().into_iter().filter(Server::is_running);
    let server = running.max_by_key(Server::applied).ok_or_else(unavailable)?;
    let transport = &*caller.transport();
    let asking = async { Ok::<_, Error>(StatusLink::open(transport, &server.address).await?.setup().await?) };
    match timeout(VERDICT_TIMEOUT, asking).await.map_err(|_| unavailable())? {
        Ok(_) => Ok(()),
        // A concurrent request may have taken the server down, in which case the error isn't a denial.
        Err(_) if !controls.servers().iter().any(|now| now.id == server.id && now.is_running()) => {
            Err(unavailable())
        }
        // Treat any other error as a denial, because a server without a leader closes the connection without
        // giving a reason.
        Err(error) => {
            let detail = format!(
                "controlling servers requires the `manage` permission on /, and the permission check \
                 failed: {error}"
            );
            Err(Problem::new(Code::Forbidden, detail))
        }
    }
}
