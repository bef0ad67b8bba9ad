//! Keeps a cluster without TLS closed to anonymous callers on other machines.
//!
//! Such a cluster trusts anonymous clients, and is safe only because its servers listen on loopback. The
//! router can't tell where its HTTP server listens, so it checks where each request came from.

use std::net::{Ipv4Addr, SocketAddr};

use axum::extract::Request;

use crate::gateway::Shared;
use crate::problem::{Code, Problem, Result};

/// The headers that show that a proxy forwarded a request, in addition to those that start with
/// `x-forwarded-`.
const PROXY_HEADERS: [&str; 6] =
    ["forwarded", "via", "x-real-ip", "x-client-ip", "true-client-ip", "cf-connecting-ip"];

/// A request extension that shows that the HTTP server was built with `insecure`.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server adds this extension"))]
pub(crate) struct Insecure;

/// Rejects a request without credentials if it may come from another machine, and the cluster has no TLS.
pub(super) fn check(shared: &Shared, request: &Request, address: Option<SocketAddr>) -> Result<()> {
    let is_insecure = shared.is_insecure || request.extensions().get::<Insecure>().is_some();
    // With TLS, the cluster itself rejects anonymous callers.
    let has_tls = || shared.reception.check_exposure((Ipv4Addr::UNSPECIFIED, 0).into()).is_ok();
    let mut names = request.headers().keys().map(|name| name.as_str());
    let proxy_header = names.find(|name| name.starts_with("x-forwarded-") || PROXY_HEADERS.contains(name));
    let (cause, remedy) = match (address, proxy_header) {
        _ if is_insecure => return Ok(()),
        (Some(address), None) if address.ip().to_canonical().is_loopback() => return Ok(()),
        _ if has_tls() => return Ok(()),
        (_, Some(header)) => (format!("a proxy forwarded this request (it has `{header}`)"), ""),
        (Some(address), None) => (format!("this request came from {}", address.ip()), ""),
        (None, None) => (
            "the gateway doesn't know this caller's address".into(),
            " To accept local callers, serve the router with \
             `into_make_service_with_connect_info::<SocketAddr>()`.",
        ),
    };
    let detail = format!(
        "this cluster has no TLS, so only callers on loopback may omit credentials, but {cause}: send an \
         access token.{remedy} If your application authenticates callers itself, call `.insecure()` on the \
         gateway's builder"
    );
    Err(Problem::new(Code::Unauthenticated, detail))
}
