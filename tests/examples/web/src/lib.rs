//! An HTTP service that hands out ticket numbers. This crate's tests run the service in the simulator, but
//! the service itself contains no simulator code.

use atomix::{Atomix, DistributedLong};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;

/// Returns the routes of the service. `POST /tickets` answers with a number that no other request gets.
///
/// # Errors
/// If the cluster can't be reached.
pub async fn routes(atomix: &Atomix) -> Result<Router, atomix::Error> {
    Ok(Router::new().route("/tickets", post(ticket)).with_state(atomix.long("/tickets").await?))
}

async fn ticket(State(tickets): State<DistributedLong>) -> Result<String, StatusCode> {
    let number = tickets.increment_and_get().await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(number.to_string())
}
