//! Keeps web pages of other origins out. A browser would give them its network, and its certificates.

use std::net::IpAddr;

use atomix::resource::text::brief;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN, REFERER, USER_AGENT};

use super::Peer;
use crate::problem::{Code, Problem, Result};

/// The host names under which the gateway answers, in lower case.
#[derive(Debug, Default)]
pub(crate) struct Hosts(Vec<String>);

impl Hosts {
    /// Adds a name. People also write it with a scheme, a port or a slash.
    pub(crate) fn add(&mut self, name: &str) {
        let name = name.trim();
        let authority = name.split_once("://").map_or(name, |(_, rest)| rest);
        self.0.push(host_of(authority.trim_end_matches('/')).to_ascii_lowercase());
    }

    /// A page whose name was bound to this address counts as the same origin. Only `Host` gives it away.
    pub(super) fn check_host(&self, request: &Request) -> Result<()> {
        let is_https = request.extensions().get::<Peer>().is_some_and(|peer| peer.is_https);
        // Browsers always send a host.
        let Some(host) = authority(request).map(host_of).filter(|_| !is_https) else { return Ok(()) };
        let is_named = |name: &str| name.eq_ignore_ascii_case(host);
        if host.parse::<IpAddr>().is_ok() || is_named("localhost") || self.0.iter().any(|name| is_named(name))
        {
            return Ok(());
        }
        let remedy = "use its IP address, or add the name with `--http-host` or `GatewayBuilder::host`";
        Err(Problem::new(
            Code::UnknownHost,
            format!("this server does not answer as `{}`: {remedy}", brief(host)),
        ))
    }

    /// Programs send none of these headers, and pages can't set them.
    pub(super) fn check_origin(&self, request: &Request) -> Result<()> {
        let headers = request.headers();
        let is_own = match (headers.get("sec-fetch-site"), headers.get(ORIGIN).or(headers.get(REFERER))) {
            (Some(site), _) => site == "same-origin" || site == "none",
            (None, Some(url)) => {
                let named = url.to_str().ok().and_then(|url| url.split_once("://")?.1.split('/').next());
                named.zip(authority(request)).is_some_and(|(named, own)| named.eq_ignore_ascii_case(own))
            }
            // Over plain HTTP beyond loopback, a page can send a GET without any of them. It can't read the
            // answer, but a stream would open a resource. Such a page can't send a token either.
            (None, None) => {
                let is_browser =
                    headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
                !(is_browser && request.uri().path().contains("/events/"))
                    || headers.contains_key(AUTHORIZATION)
            }
        };
        if is_own {
            return Ok(());
        }
        Err(Problem::new(
            Code::ForeignOrigin,
            "pages of other origins can't use this API: call it from a server",
        ))
    }
}

fn authority(request: &Request) -> Option<&str> {
    let header = || Some(request.headers().get(HOST)?.to_str().unwrap_or_default());
    request.uri().authority().map(|authority| authority.as_str()).or_else(header)
}

/// Returns the host of `host:port`, without brackets and without a final dot.
fn host_of(authority: &str) -> &str {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(authority, |(address, _)| address),
        None => authority.rsplit_once(':').map_or(authority, |(host, _)| host),
    };
    host.strip_suffix('.').unwrap_or(host)
}
