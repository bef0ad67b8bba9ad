//! Sends HTTP requests directly over a socket.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::run::WAIT;

/// Sends one HTTP request, and returns its connection.
pub(crate) async fn send(address: &str, request: &str, headers: &str, body: &str) -> TcpStream {
    let mut link = TcpStream::connect(address).await.expect("connected");
    let head = format!("{request} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{headers}");
    let whole = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
    link.write_all(whole.as_bytes()).await.expect("written");
    link
}

/// Sends one HTTP request, and returns the whole reply.
pub(crate) async fn ask(address: &str, request: &str, headers: &str, body: &str) -> String {
    let mut link = send(address, request, headers, body).await;
    let mut answer = String::new();
    link.read_to_string(&mut answer).await.expect("an answer");
    answer
}

/// Returns a new session of the HTTP API. The gateway connects a moment after the server has a leader.
pub(crate) async fn open_session(address: &str, settings: &str) -> String {
    let open = async || {
        Some(ask(address, "POST /v1/sessions", "", settings).await)
            .filter(|it| !it.starts_with("HTTP/1.1 503"))
    };
    let opened = atomix_cli::cluster::until("a session", WAIT, open).await.expect("a gateway");
    let (_, body) = opened.split_once("\r\n\r\n").expect("a body");
    let session: serde_json::Value = serde_json::from_str(body).expect("JSON");
    session["session"].as_str().expect(&opened).into()
}
