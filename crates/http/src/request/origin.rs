//! Rejects requests from web pages of other origins. Such a page could otherwise use the browser's network
//! access and client certificates to call the API.

use std::net::IpAddr;

use atomix::resource::text::brief;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN, REFERER, USER_AGENT};

use super::Peer;
use crate::problem::{Code, Problem, Result};

/// The host names that the gateway accepts, in addition to IP addresses and `localhost`.
#[derive(Debug, Default)]
pub(crate) struct Hosts(Vec<Authority>);

impl Hosts {
    /// Adds a host name, which may include a scheme, a port or a trailing slash.
    pub(crate) fn add(&mut self, name: &str) {
        let name = name.trim();
        let authority = name.split_once("://").map_or(name, |(_, rest)| rest);
        self.0.push(Authority::parse(authority.trim_end_matches('/')));
    }

    /// Rejects a plain HTTP request for an unknown host name.
    ///
    /// After DNS rebinding, a browser treats an attacker's page as same-origin. Only the `Host` header
    /// reveals the attack.
    pub(super) fn check_host(&self, request: &Request) -> Result<()> {
        let is_https = request.extensions().get::<Peer>().is_some_and(|peer| peer.is_https);
        // Skip the check if the request has no host, because browsers always send one. Also skip it for
        // HTTPS, where the caller already verified the host name.
        let Some(authority) = authority(request).filter(|_| !is_https) else { return Ok(()) };
        let host = Authority::parse(authority).host;
        if host.parse::<IpAddr>().is_ok()
            || host == "localhost"
            || self.0.iter().any(|name| name.host == host)
        {
            return Ok(());
        }
        let remedy = "use the server's IP address, or allow the name with `--http-host` or \
            `GatewayBuilder::host`";
        Err(Problem::new(
            Code::UnknownHost,
            format!("this server doesn't accept requests for the host name `{}`: {remedy}", brief(&host)),
        ))
    }

    /// Rejects a request that a page from another origin made.
    ///
    /// The check relies on headers that browsers add and that pages can't forge. Other HTTP clients normally
    /// don't send them.
    pub(super) fn check_origin(&self, request: &Request) -> Result<()> {
        let headers = request.headers();
        let page = headers.get(ORIGIN).or(headers.get(REFERER)).map(|url| url.to_str().unwrap_or_default());
        let host = authority(request).unwrap_or_default();
        let detail = match (headers.get("sec-fetch-site"), page) {
            (Some(site), _) if site == "same-origin" || site == "none" => return Ok(()),
            (Some(_), _) => String::new(),
            (None, Some(page)) if self.is_own(page, host) => return Ok(()),
            (None, Some(page)) => format!(
                ". The page is at `{}`, but the `Host` header is `{}`. If you use a proxy, configure it to \
                 forward the original `Host` header",
                brief(page),
                brief(host)
            ),
            (None, None) if !may_be_foreign_stream(request) => return Ok(()),
            (None, None) => ". Pages from the same origin must send the header `X-Requested-With: \
                XMLHttpRequest`"
                .into(),
        };
        let detail =
            format!("web pages from other origins can't use this API; call it from a server instead{detail}");
        Err(Problem::new(Code::ForeignOrigin, detail))
    }

    /// Returns `true` if the page at `url` has the origin that the request's `Host` header identifies.
    fn is_own(&self, url: &str, host: &str) -> bool {
        let Some((scheme, rest)) = url.split_once("://") else { return false };
        let page = Authority::parse(rest.split('/').next().unwrap_or_default());
        let own = Authority::parse(host);
        let default_port = if scheme.eq_ignore_ascii_case("https") { "443" } else { "80" };
        let has_same_port =
            page.port.as_deref().unwrap_or(default_port) == own.port.as_deref().unwrap_or(default_port);
        // A proxy may remove the port from `Host`. In that case, accept a port that the operator configured.
        let has_named_port = own.port.is_none() && self.0.contains(&page);
        page.host == own.host && (has_same_port || has_named_port)
    }
}

/// Returns `true` if a request for an event stream may come from a page of another origin.
///
/// Over plain HTTP to a non-loopback address, a page can send a GET request that doesn't reveal its origin.
/// The page can't read the response, but a stream would still open a resource.
///
/// A cross-origin page can't add `Authorization` or `X-Requested-With` to such a request, because the browser
/// would first send a preflight request with `Origin`, which the gateway rejects. If the page set either
/// header, it therefore has the same origin.
fn may_be_foreign_stream(request: &Request) -> bool {
    let headers = request.headers();
    let is_browser = headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    // Android's WebView adds this header automatically. Its value is then an app name, which contains a dot.
    let is_from_page = headers.get("x-requested-with").is_some_and(|value| !value.as_bytes().contains(&b'.'));
    let has_token = headers.get(AUTHORIZATION).is_some_and(|header| !super::is_for_a_proxy(header));
    let has_added_header = has_token || is_from_page;
    is_browser && request.uri().path().contains("/events/") && !has_added_header
}

fn authority(request: &Request) -> Option<&str> {
    let header = || Some(request.headers().get(HOST)?.to_str().unwrap_or_default());
    request.uri().authority().map(|authority| authority.as_str()).or_else(header)
}

/// A host and its port.
#[derive(Debug, PartialEq, Eq)]
struct Authority {
    /// The host in lowercase, without brackets or a trailing dot.
    host: String,
    port: Option<String>,
}

impl Authority {
    fn parse(text: &str) -> Self {
        let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((address, rest)) => (address, rest.strip_prefix(':')),
            None => text.rsplit_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
        };
        Authority {
            host: host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase(),
            port: port.map(Into::into),
        }
    }
}
