//! The middleware that every API request goes through, and the extractors that the handlers use.

mod body_budget;
mod conditions;
pub(crate) mod exposure;
pub(crate) mod idempotency;
pub(crate) mod json;
pub(crate) mod long_requests;
mod origin;
mod params;
mod refusal;
pub(crate) mod sizes;
pub(crate) mod style;

use std::net::SocketAddr;
use std::sync::Arc;

use atomix::AccessToken;
use atomix::guests::Guest;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use self::body_budget::BodyBudget;
pub(crate) use self::conditions::{Condition, ConditionHeaders, ReadCondition, entity_tag, single};
use self::long_requests::{Place, is_stream};
pub(crate) use self::origin::Hosts;
pub(crate) use self::params::{At, NoParams, Params, whole_number};
pub(crate) use self::refusal::RefusalForm;
use crate::callers::{Caller, Source};
use crate::gateway::Shared;
use crate::problem::{Code, Problem, Result};

/// Information about the connection on which a request arrived. The HTTP server adds it to the extensions of
/// each request.
///
/// If a request has no `Peer`, the gateway treats it as plain HTTP without a client certificate.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Peer {
    /// The caller's address, which is shown to operators along with the caller's sessions. If the cluster has
    /// no TLS, a caller without credentials needs a loopback address.
    pub address: Option<SocketAddr>,
    /// Whether the connection uses TLS, in which case the caller has already verified the host name.
    pub is_https: bool,
    /// The name in the caller's certificate, if the HTTP server verified that the certificate belongs to the
    /// cluster. See [`Guest::Certificate`].
    pub certificate: Option<Arc<str>>,
}

/// Authenticates a request and attaches its [`Caller`]. Rejects requests from other origins, and callers that
/// have no permissions.
pub(crate) async fn admit(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let is_read = request.method().is_safe();
    let budget = Arc::new(BodyBudget::new(shared.clone()));
    let max_command = shared.reception.command_bytes();
    let form = RefusalForm::of(&request);
    let admitted = with_caller(shared.clone(), request)
        .await
        .and_then(|mut request| Ok((style::of(&request)?, Place::take(&mut request)?, request)));
    let mut response = match admitted {
        Ok((style, place, mut request)) => {
            request.extensions_mut().insert(budget.clone());
            let response = style.scope(sizes::scope(max_command, next.run(request))).await;
            place.release_after(style::announce(style, response))
        }
        Err(problem) => form.clone().refuse(problem),
    };
    if is_read && let Some(problem) = response.extensions_mut().remove::<Problem>() {
        response = form.refuse(problem.of_read());
    }
    if let Some(cluster) = shared.callers.cluster() {
        response.headers_mut().insert(HeaderName::from_static("atomix-cluster"), cluster);
    }
    let resource_policy = HeaderName::from_static("cross-origin-resource-policy");
    let headers =
        [(CACHE_CONTROL, "no-store"), (X_CONTENT_TYPE_OPTIONS, "nosniff"), (resource_policy, "same-origin")];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

/// Rejects requests for unknown host names, which protects against DNS rebinding.
pub(crate) async fn check_host(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    match shared.hosts.check_host(&request) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    }
}

async fn with_caller(shared: Arc<Shared>, mut request: Request) -> Result<Request> {
    shared.hosts.check_host(&request)?;
    shared.hosts.check_origin(&request)?;
    if *shared.is_stopping.borrow() {
        return Err(Problem::stopping());
    }
    let mut peer = request.extensions().get::<Peer>().cloned().unwrap_or_default();
    peer.address = peer.address.or_else(|| Some(request.extensions().get::<ConnectInfo<SocketAddr>>()?.0));
    let guest = guest(&request, &peer)?;
    if matches!(guest, Guest::Anonymous) {
        exposure::check(&shared, &request, peer.address)?;
    }
    // Event streams always use the caller's shared client. Each client buffers its own events, so a stream
    // that resumed through a different client would have a gap.
    let source =
        if is_stream(&request) { Source::default() } else { Source::of(peer.address, request.headers()) };
    let is_dashboard = request.headers().get("x-requested-with").is_some_and(|app| app == "atomix-dashboard");
    let caller = Caller::admit(shared, guest, peer.address, source, is_dashboard).await?;
    request.extensions_mut().insert(caller);
    Ok(request)
}

/// Returns `true` if an `Authorization` header uses a scheme that browsers send automatically, such as
/// `Basic`. The gateway ignores such credentials, because they are meant for a proxy in front of it.
fn is_for_a_proxy(header: &HeaderValue) -> bool {
    let scheme = header.as_bytes().trim_ascii().split(|byte| *byte == b' ').next().unwrap_or_default();
    ["basic", "digest", "negotiate", "ntlm"].iter().any(|known| scheme.eq_ignore_ascii_case(known.as_bytes()))
}

/// Extracts the caller's credentials. As in the cluster, an access token takes precedence over a certificate.
fn guest(request: &Request, peer: &Peer) -> Result<Guest> {
    let mut shown = request.headers().get_all(AUTHORIZATION).iter().filter(|header| !is_for_a_proxy(header));
    let Some(header) = shown.next() else {
        return Ok(peer
            .certificate
            .as_deref()
            .map_or(Guest::Anonymous, |name| Guest::Certificate(name.into())));
    };
    let words = header.to_str().ok().and_then(|text| text.trim().split_once(' '));
    match words.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) {
        Some((_, token)) if token.len() <= AccessToken::LONGEST && shown.next().is_none() => {
            Ok(Guest::Token(AccessToken::new(token)))
        }
        _ => Err(Problem::new(
            Code::Unauthenticated,
            "the `Authorization` header is invalid: send it once, as `Authorization: Bearer TOKEN`, \
             with a token from `atomix permit token add`",
        )),
    }
}
