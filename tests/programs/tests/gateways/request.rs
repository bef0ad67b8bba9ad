//! Sends one HTTP request over a new connection.

use std::time::Duration;

use atomix_sim::{Process, now};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::GATEWAYS;

/// Rate of the slowest clock.
const SLOWEST: f64 = 0.95;

#[derive(Clone)]
pub(crate) struct Request {
    /// The method and the URI.
    pub(crate) line: String,
    /// Whole lines.
    pub(crate) headers: String,
    pub(crate) body: String,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) json: Value,
    pub(crate) gateway: &'static str,
    /// The true time before the request was sent.
    pub(crate) sent: Duration,
}

impl Reply {
    /// Returns the true time at which a validity in this reply ends on the slowest clock.
    pub(crate) fn valid_until(&self, promise: &Value) -> Duration {
        let valid = promise["valid_for_ms"].as_u64().unwrap_or_else(|| panic!("no validity in {self:?}"));
        self.sent + Duration::from_millis(valid).div_f64(SLOWEST)
    }

    pub(crate) fn code(&self) -> &str {
        self.json["code"].as_str().unwrap_or_default()
    }
}

impl Request {
    /// Sends the request to a drawn gateway. `None` if the caller must repeat it.
    pub(crate) async fn send(&self, process: &Process, patience: Duration) -> Option<Reply> {
        let gateway = GATEWAYS[process.random(0..GATEWAYS.len() as u64) as usize];
        let sent = now();
        let text = timeout(patience, self.exchange(process, gateway)).await.ok()?.ok()?;
        let (head, body) = text.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        let json = if status == 204 { Value::Null } else { serde_json::from_str(body).ok()? };
        tracing::info!("{} at {gateway}: {status} {json}", self.line);
        // A new cluster may not have all its kinds yet, and a disk may be full.
        (![501, 503, 504, 507].contains(&status)).then_some(Reply { status, json, gateway, sent })
    }

    async fn exchange(&self, process: &Process, gateway: &str) -> std::io::Result<String> {
        let Request { line, headers, body } = self;
        let mut stream = process.dial(&format!("{gateway}:80")).await?;
        let head = format!("{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}");
        stream.write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok(text)
    }
}
