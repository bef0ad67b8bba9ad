//! Logins. The user is a client of the cluster, and its password is a token of that client.
//!
//! The gateway keeps nothing of a login: etcd's token contains the password, so each server accepts it.

use atomix::AccessToken;
use atomix_http::Peer;
use axum::http::HeaderMap;
use tonic::Code;

use super::call::CallContext;
use super::{Result, Shared, refusals};
use crate::wire::messages::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty};

/// The beginning of etcd's token. Other texts in its headers come from a proxy or an earlier etcd, and don't count.
const PREFIX: &str = "atomix.";

/// Returns the token of a request that follows a login.
pub(super) fn token_in(headers: &HeaderMap) -> Option<AccessToken> {
    let mut shown =
        ["token", "authorization"].into_iter().filter_map(|name| headers.get(name)?.to_str().ok());
    shown.find_map(|text| text.trim_start_matches("Bearer ").strip_prefix(PREFIX)).map(AccessToken::new)
}

pub(super) async fn authenticate(
    shared: &Shared,
    peer: &Peer,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse> {
    let token = AccessToken::new(&request.password);
    // After this error, clients go on without a token.
    let is_off = || refusals::known(Code::FailedPrecondition, "authentication is not enabled");
    // Without a leader, the checks below would fail, although the client needs no login for local reads.
    if shared.cluster.leaderless_for().is_some()
        && shared.local.has_no_rules().await
        && shared.callers.of(peer, None).await.is_ok()
    {
        return Err(is_off());
    }
    if shared.callers.client_of(&token).await?.is_some_and(|name| name == request.name) {
        let header = Some(shared.cluster.header(shared.local.current_view().await?.revision));
        return Ok(AuthenticateResponse { header, token: format!("{PREFIX}{}", token.expose()) });
    }
    // A client may still have the password of an earlier etcd, and need none here.
    let without_login = async { shared.callers.of(peer, None).await?.admit().await };
    Err(match without_login.await {
        Ok(()) => is_off(),
        Err(error) if refusals::is_denial(&error) => {
            refusals::known(Code::InvalidArgument, "authentication failed, invalid user ID or password")
        }
        Err(error) => error,
    })
}

pub(super) async fn status(call: CallContext, _: Empty) -> Result<AuthStatusResponse> {
    let header = call.header(call.caller.current_view().await?.revision);
    Ok(AuthStatusResponse { header, enabled: !call.shared.local.has_no_rules().await })
}
