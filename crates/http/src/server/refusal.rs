//! Ends a connection so that the caller can read the last response.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::wire::Stream;
use crate::problem::{PROBLEM_JSON, Problem};

/// Maximum time for which the server drops the rest of a refused request.
const LINGER: Duration = Duration::from_secs(5);
/// Time without a byte after which the caller counts as finished.
const QUIET: Duration = Duration::from_millis(500);

/// Sends a problem in the place of a response that hyper can't send, and closes the connection.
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

/// Closes the sending half, and drops what still arrives. A socket that is closed with unread bytes resets
/// its connection, and a caller that is still sending would not get the response.
pub(super) async fn close(stream: &mut dyn Stream) {
    let draining = async {
        if stream.shutdown().await.is_ok() {
            let mut dropped = vec![0; 8 << 10];
            while let Ok(Ok(1..)) = timeout(QUIET, stream.read(&mut dropped)).await {}
        }
    };
    _ = timeout(LINGER, draining).await;
}
