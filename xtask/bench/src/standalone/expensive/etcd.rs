//! The requests in the `expensive` benchmark that go through etcd's JSON API.

use std::convert::Infallible;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine as _};
use harness::task::Result;
use tokio::time::sleep;

use crate::peers::http::Connection;

/// Maximum number of keys of a range that a write may look at.
const RANGE_KEYS: usize = 25_000;
/// Puts of one transaction. etcd allows 128.
const BATCH: usize = 125;
const LEASE: &str = r#"{"ID":1,"TTL":3}"#;
const RENEWAL: Duration = Duration::from_secs(1);

/// Returns the fields that select all keys of a folder.
fn range(folder: &str) -> String {
    format!(
        r#""key":"{}","range_end":"{}""#,
        BASE64.encode(format!("{folder}/")),
        BASE64.encode(format!("{folder}0"))
    )
}

async fn call(gateway: &str, method: &str, request: &str) -> Result<String> {
    Ok(Connection::open(gateway).await?.call("POST", &format!("/v3/{method}"), request).await?.into())
}

/// Gives a folder as many keys as one deletion may remove.
pub(super) async fn fill(gateway: &str, folder: &str) -> Result<()> {
    let put = |key| format!(r#"{{"request_put":{{"key":"{}"}}}}"#, BASE64.encode(format!("{folder}/{key}")));
    let mut connection = Connection::open(gateway).await?;
    for first in (0..RANGE_KEYS).step_by(BATCH) {
        let puts = Vec::from_iter((first..first + BATCH).map(put)).join(",");
        connection.call("POST", "/v3/kv/txn", &format!(r#"{{"success":[{puts}]}}"#)).await?;
    }
    Ok(())
}

/// Reads all keys of a folder that [`fill`] has filled.
pub(super) async fn read(gateway: &str, folder: &str) -> Result<()> {
    let reply = call(gateway, "kv/range", &format!("{{{}}}", range(folder))).await?;
    ensure!(reply.contains(&format!(r#""count":"{RANGE_KEYS}""#)), "the range lacks keys");
    Ok(())
}

/// Deletes all keys of a full folder in one request, and compacts the history.
pub(super) async fn delete(gateway: &str, folder: &str) -> Result<()> {
    let reply = call(gateway, "kv/deleterange", &format!("{{{}}}", range(folder))).await?;
    ensure!(reply.contains(&format!(r#""deleted":"{RANGE_KEYS}""#)), "the deletion missed keys: {reply}");
    let revision = reply.split(r#""revision":""#).nth(1).and_then(|rest| rest.split('"').next());
    let request = format!(r#"{{"revision":{}}}"#, revision.ok_or("the reply has no revision")?);
    call(gateway, "kv/compaction", &request).await.map(drop)
}

/// Renews a short lease, and fails if it has expired.
pub(super) async fn hold_lease(gateway: &str) -> Result<Infallible> {
    call(gateway, "lease/grant", LEASE).await?;
    loop {
        sleep(RENEWAL).await;
        let reply = call(gateway, "lease/keepalive", r#"{"ID":1}"#).await?;
        ensure!(reply.contains(r#""TTL":"3""#), "the bystander has lost its lease: {reply}");
    }
}
