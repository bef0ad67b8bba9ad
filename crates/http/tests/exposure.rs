//! Tests that a cluster without TLS stays closed to other machines when an application serves the router.

use std::net::SocketAddr;

use atomix::{Right, new_token};
use atomix_http::Gateway;
use axum::extract::ConnectInfo;
use axum::{Extension, Router};

use crate::support::{Http, World};

const VALUE: &str = "/atomix/v1/values/value/v";

/// Returns a caller of a nested router. `address` is what the application's server knows about the caller.
fn caller(gateway: &Gateway, address: Option<&str>) -> Http {
    let router = Router::new().nest_service("/atomix", gateway.router());
    Http::in_memory(match address {
        Some(address) => router.layer(Extension(ConnectInfo::<SocketAddr>(address.parse().unwrap()))),
        None => router,
    })
}

/// Returns callers that may be on another machine, each with the words that explain its rejection.
fn strangers(gateway: &Gateway) -> Vec<(Http, &'static str)> {
    let local = caller(gateway, Some("127.0.0.1:9"));
    let headers = ["x-forwarded-for", "x-forwarded-proto", "forwarded", "x-real-ip", "via"];
    let direct = [
        (caller(gateway, None), "into_make_service_with_connect_info"),
        (caller(gateway, Some("192.0.2.7:9")), "192.0.2.7"),
        (caller(gateway, Some("[::ffff:192.0.2.7]:9")), "192.0.2.7"),
    ];
    direct.into_iter().chain(headers.map(|name| (local.with(name, "127.0.0.1"), name))).collect()
}

// Threat: A caller of the HTTP API uses the rights of the server.
#[tokio::test(start_paused = true)]
async fn a_caller_without_credentials_must_be_on_loopback() {
    let World { atomix, cluster: _cluster, .. } = World::new(1).await;
    let gateway = Gateway::builder(&atomix).build();
    // All anonymous callers share a client, so one that was admitted must not let the others in.
    caller(&gateway, Some("127.0.0.1:9")).put(VALUE, 1).await.ok();
    for (http, words) in strangers(&gateway) {
        for reply in
            [http.put(VALUE, 2).await, http.get(VALUE).await, http.get("/atomix/v1/cluster/status").await]
        {
            assert_eq!(reply.problem(), (401, "unauthenticated"));
            let detail = reply.json["detail"].as_str().unwrap();
            assert!(detail.contains(words) && detail.contains(".insecure()"), "{detail}");
        }
        for credentials in ["Bearer guessed", "Basic YTpi"] {
            assert_eq!(http.with("authorization", credentials).put(VALUE, 2).await.status, 401);
        }
    }
    assert_eq!(atomix.value::<u8>("/v").await.unwrap().get().await.unwrap(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn local_callers_tokens_and_insecure_gateways_keep_working() {
    let World { atomix, cluster: _cluster, .. } = World::new(1).await;
    let gateway = Gateway::builder(&atomix).build();
    for address in ["127.0.0.1:9", "127.1.2.3:9", "[::1]:9", "[::ffff:127.0.0.1]:9"] {
        caller(&gateway, Some(address)).put(VALUE, 1).await.ok();
    }
    for (http, _) in strangers(&Gateway::builder(&atomix).insecure().build()) {
        http.put(VALUE, 1).await.ok();
    }
    let permissions = atomix.permissions().await.unwrap();
    permissions.add("anonymous", &[Right::Manage], "/").await.unwrap();
    permissions.add("shop", &[Right::Write], "/").await.unwrap();
    let token = new_token().unwrap();
    permissions.add_token("shop", &token).await.unwrap();
    for (http, _) in strangers(&gateway) {
        http.with_token(&token).put(VALUE, 1).await.ok();
        // The dashboard's files need no credentials, so that a visitor can sign in.
        assert_eq!(http.get("/atomix/").await.status, 200);
    }
}

#[cfg(feature = "server")]
#[tokio::test]
async fn an_insecure_server_also_accepts_forwarded_requests() {
    let World { atomix, cluster: _cluster, .. } = World::new(1).await;
    for (is_insecure, status) in [(false, 401), (true, 200)] {
        let gateway = Gateway::builder(&atomix).build();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let builder = atomix_http::server::Server::builder(listener).gateway(&gateway);
        let server = if is_insecure { builder.insecure() } else { builder }.start(gateway.router()).unwrap();
        let http = Http::new(server.address());
        http.get("/v1/cluster/status").await.ok();
        assert_eq!(http.with("x-forwarded-for", "192.0.2.7").get("/v1/cluster/status").await.status, status);
    }
}
