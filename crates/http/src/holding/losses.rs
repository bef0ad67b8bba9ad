//! The route through which a holder learns of a loss without waiting for its next renewal.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::delegated::SessionRequest;
use super::grant::LostGrant;
use super::session_header::SessionHeader;
use crate::gateway::Routes;
use crate::problem::{Problem, Result};
use crate::request::Params;
use crate::request::json::Json;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(wait_for_losses))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct LossWait {
    /// How long to wait for a new loss, in milliseconds. By default, the request doesn't wait. The server
    /// limits the wait to 30 seconds.
    wait_ms: Option<u64>,
    /// The `grant` numbers in the previous response, separated by commas. These losses don't end the wait.
    #[param(pattern = "^([0-9]{1,19}(,[0-9]{1,19})*)?$")]
    known: Option<String>,
}

/// The grants that a session has lost.
#[derive(Serialize, ToSchema)]
struct Losses {
    /// All recent losses, including the known ones, as in the response to a renewal.
    lost: Vec<LostGrant>,
}

/// Waits until the session loses a grant or ends.
///
/// Keep one of these requests open while you hold a task, so that you can stop its work as soon as it is
/// aborted. The request doesn't renew the session, and doesn't report that a `valid_for_ms` has run out, or
/// that a resource was deleted. Your renewals report every loss, even if this request fails.
#[utoipa::path(get, path = "/v1/sessions/current/losses", tag = "sessions", params(LossWait, SessionHeader),
    responses(
    (status = 200, description = "There is a new loss, or the wait is over", body = Losses),
    (status = 410, description = "The session has ended"),
))]
async fn wait_for_losses(request: SessionRequest, Params(wait): Params<LossWait>) -> Result<Json<Losses>> {
    let known = wait.known.unwrap_or_default();
    let known: BTreeSet<u64> = known
        .split_terminator(',')
        .map(str::parse)
        .collect::<Result<_, _>>()
        .map_err(|_| Problem::malformed("`known` must be a list of grant numbers, such as `3,5`"))?;
    let lost = request.losses(&known, Duration::from_millis(wait.wait_ms.unwrap_or(0))).await?;
    Ok(Json(Losses { lost }))
}
