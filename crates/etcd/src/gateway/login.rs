//! Implements etcd's logins. The user name is an Atomix client's name, and the password is one of that
//! client's access tokens.
//!
//! The gateway stores nothing about a login. The etcd token that it returns contains the access token itself,
//! so every server can validate it.

use atomix::AccessToken;
use atomix_http::Peer;
use axum::http::HeaderMap;
use tonic::Code;

use super::call::CallContext;
use super::{Result, Shared, refusals};
use crate::wire::messages::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty};

/// The prefix of the etcd tokens that the gateway issues. Header values without it come from a proxy or a
/// previous etcd cluster, and are ignored.
const PREFIX: &str = "atomix.";

/// Extracts the access token from the headers of a request by a logged-in client.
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
    // etcd clients react to this error by continuing without a token.
    let is_off = || refusals::known(Code::FailedPrecondition, "authentication is not enabled");
    // The checks below need a leader. If there is none and the cluster has neither ACL rules nor tokens,
    // report immediately that authentication is disabled, so that the client can still make serializable
    // reads.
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
    // The password may be left over from a previous etcd cluster. If the client has access without a login,
    // tell it that authentication is disabled.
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
