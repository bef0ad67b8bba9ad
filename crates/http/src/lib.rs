//! The Atomix HTTP API and dashboard, provided as an axum [`Router`](axum::Router).
//!
//! `atomix serve --http` and `atomix dev` serve this router. You can also nest it in your own service:
//!
//! ```no_run
//! use std::net::SocketAddr;
//!
//! use atomix::Atomix;
//! use atomix_http::Gateway;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let atomix = Atomix::connect("127.0.0.1:8701").await?;
//! let gateway = Gateway::builder(&atomix).host("shop.example.org").build();
//! let service = axum::Router::new().nest_service("/atomix", gateway.router());
//! let service = service.into_make_service_with_connect_info::<SocketAddr>();
//! axum::serve(tokio::net::TcpListener::bind("127.0.0.1:8080").await?, service).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The gateway uses the addresses, certificate authority and transport of the `atomix` client that you pass
//! in, but never that client's permissions. Instead, each HTTP caller gets a separate client that
//! authenticates with the access token or certificate that the caller presented.
//!
//! These clients count toward the caller's limits in the cluster. If you lower `max-client-sessions`, allow
//! two sessions per gateway, plus those that the caller opens and up to eight per gateway for its busy
//! addresses.
//!
//! If the cluster has no TLS, the router accepts a caller without credentials only if it connects from
//! loopback, and its request has no header such as `X-Forwarded-For`. The router learns the caller's address
//! from axum's `ConnectInfo`, as in the example, or from a [`Peer`]. If your service authenticates callers
//! itself, call [`GatewayBuilder::insecure`].
//!
//! `GET /v1/openapi.json` describes all routes. For an introduction to the API, see `docs/guide/http.md`.

#![allow(unused_qualifications, reason = "the `utoipa::path` macro generates qualified paths")]

mod callers;
mod dashboard;
mod data;
mod description;
mod events;
mod fences;
mod gateway;
mod holding;
mod journals;
#[doc(hidden)]
pub mod json;
mod limits;
mod operators;
mod problem;
mod queues;
mod rate_limiters;
mod request;
#[cfg(feature = "server")]
pub mod server;
#[doc(hidden)]
pub mod transactions;

pub use crate::gateway::{Gateway, GatewayBuilder};
pub use crate::limits::Limits;
#[cfg(unix)]
pub use crate::operators::Controls;
pub use crate::request::Peer;
