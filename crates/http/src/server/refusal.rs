//! Closes a connection in a way that lets the caller read the last response.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::wire::Stream;
use crate::problem::{PROBLEM_JSON, Problem};

/// The timeout for sending an error response. The same timeout applies separately to discarding the rest of
/// the request.
const LINGER: Duration = Duration::from_secs(5);
/// The caller is assumed to have finished sending if nothing arrives for this long.
const QUIET: Duration = Duration::from_millis(500);

/// Writes an error response directly to the stream, bypassing hyper, and then closes the connection.
pub(super) async fn refuse(stream: &mut dyn Stream, problem: &Problem) {
    let body = serde_json::json!(problem.body());
    let text = format!("{body}\n");
    let response = format!(
        "HTTP/1.1 {} {}\r\ncontent-type: {PROBLEM_JSON}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{text}",
        body["status"],
        body["title"].as_str().unwrap_or_default(),
        text.len()
    );
    if let Ok(Ok(())) = timeout(LINGER, stream.write_all(response.as_bytes())).await {
        close(stream).await;
    }
}

/// Shuts down the write half, and discards whatever the caller is still sending.
///
/// Closing a socket that has unread data resets the connection, which could keep the caller from receiving
/// the response.
pub(super) async fn close(stream: &mut dyn Stream) {
    let draining = async {
        if stream.shutdown().await.is_ok() {
            let mut dropped = vec![0; 8 << 10];
            while let Ok(Ok(1..)) = timeout(QUIET, stream.read(&mut dropped)).await {}
        }
    };
    _ = timeout(LINGER, draining).await;
}
