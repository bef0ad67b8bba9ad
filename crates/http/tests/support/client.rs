//! A minimal HTTP client that opens a new connection for each request, or calls a router directly.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, BodyDataStream, to_bytes};
use axum::http::{HeaderMap, Request, Response};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower_service::Service;

/// A test that waits this long has hung.
const PATIENCE: Duration = Duration::from_secs(90);

#[derive(Clone, Debug)]
pub(crate) struct Http {
    pub(crate) address: SocketAddr,
    headers: Vec<(String, String)>,
    /// If set, requests go straight to this router instead of to `address`.
    router: Option<Router>,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    /// The body. If it is not JSON, its text.
    pub(crate) json: Value,
}

impl Reply {
    /// Returns the body of a success.
    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        assert!((200..300).contains(&self.status), "{self:?}");
        self.json
    }

    /// Checks the form of a problem, and returns its status and its code.
    #[track_caller]
    pub(crate) fn problem(&self) -> (u16, &str) {
        assert_eq!(self.header("content-type"), "application/problem+json", "{self:?}");
        assert_eq!(self.json["status"], self.status, "{self:?}");
        (self.status, self.json["code"].as_str().unwrap())
    }

    #[track_caller]
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).unwrap_or_else(|| panic!("no {name} in {self:?}")).to_str().unwrap()
    }
}

impl Http {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Http { address, headers: Vec::new(), router: None }
    }

    /// Returns a client that calls the router without a socket, and therefore works in virtual time.
    pub(crate) fn in_memory(router: Router) -> Self {
        Http { router: Some(router), ..Http::new(([127, 0, 0, 1], 8700).into()) }
    }

    /// Returns a client that also sends this header.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut http = self.clone();
        http.headers.push((name.into(), value.into()));
        http
    }

    pub(crate) fn with_token(&self, token: &atomix::AccessToken) -> Self {
        self.with("authorization", &format!("Bearer {}", token.expose()))
    }

    pub(crate) async fn get(&self, uri: &str) -> Reply {
        self.send("GET", uri, "").await
    }

    pub(crate) async fn put(&self, uri: &str, body: impl ToString) -> Reply {
        self.send("PUT", uri, body.to_string()).await
    }

    pub(crate) async fn post(&self, uri: &str, body: impl ToString) -> Reply {
        self.send("POST", uri, body.to_string()).await
    }

    pub(crate) async fn delete(&self, uri: &str) -> Reply {
        self.send("DELETE", uri, "").await
    }

    pub(crate) async fn send(&self, method: &str, uri: &str, body: impl Into<Body>) -> Reply {
        let (head, body) = self.begin(method, uri, body.into()).await.into_parts();
        let bytes = timeout(PATIENCE, to_bytes(body, usize::MAX)).await.unwrap().unwrap();
        let json = serde_json::from_slice(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into());
        Reply { status: head.status.as_u16(), headers: head.headers, json }
    }

    /// Opens a stream of events.
    pub(crate) async fn events(&self, uri: &str) -> Events {
        let response = self.begin("GET", uri, Body::empty()).await;
        assert_eq!(response.status(), 200, "{uri}");
        Events { chunks: response.into_body().into_data_stream(), bytes: Vec::new(), last_id: String::new() }
    }

    /// Returns when the head of the response has arrived.
    pub(crate) async fn begin(&self, method: &str, uri: &str, body: Body) -> Response<Body> {
        let mut request = Request::builder().method(method).uri(uri);
        if !self.headers.iter().any(|(name, _)| name == "host") {
            request = request.header("host", self.address.to_string());
        }
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let request = request.body(body).unwrap();
        timeout(PATIENCE, self.exchange(request)).await.unwrap()
    }

    fn exchange(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        if let Some(mut router) = self.router.clone() {
            return router.call(request).map(Result::unwrap).boxed();
        }
        let address = self.address;
        Box::pin(async move {
            let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
            let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await.unwrap().map(Body::new)
        })
    }
}

pub(crate) struct Events {
    chunks: BodyDataStream,
    bytes: Vec<u8>,
    pub(crate) last_id: String,
}

impl Events {
    /// Returns the name and the data of the next event. `None` at the end of the stream.
    pub(crate) async fn try_next(&mut self) -> Option<(String, Value)> {
        loop {
            let Some(end) = self.bytes.windows(2).position(|pair| pair == b"\n\n") else {
                self.bytes.extend(timeout(PATIENCE, self.chunks.next()).await.unwrap()?.ok()?);
                continue;
            };
            let text = String::from_utf8(self.bytes.drain(..end + 2).collect()).unwrap();
            let field = |name| text.lines().find_map(|line| line.strip_prefix(name));
            if let Some(id) = field("id: ") {
                self.last_id = id.into();
            }
            if let Some(name) = field("event: ") {
                return Some((name.into(), serde_json::from_str(field("data: ").unwrap()).unwrap()));
            }
        }
    }

    /// Returns the name and the data of the next event that is no change of the connection.
    pub(crate) async fn next_of_resource(&mut self) -> (String, Value) {
        loop {
            let event = self.try_next().await.unwrap();
            if !["suspended", "connected"].contains(&&*event.0) {
                return event;
            }
        }
    }

    /// Returns the data of the next event, which must have this name. Passes over changes of the connection.
    pub(crate) async fn expect(&mut self, name: &str) -> Value {
        loop {
            let (found, data) = self.try_next().await.unwrap();
            if found == name {
                return data;
            }
            assert!(["suspended", "connected"].contains(&&*found), "expected {name}, found {found}: {data}");
        }
    }
}
