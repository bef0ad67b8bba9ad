//! Runs HTTP clients against the gateways of old and new servers during an upgrade.

use std::cell::Cell;
use std::time::{Duration, Instant};

use atomix_cli::cluster::until;
use serde_json::Value;
use tokio::process::Command;

use super::PAUSE;
use super::turns::{kept_out, prints};
use crate::released::client::Client;
use crate::released::release::WAIT;
use crate::server::finish;
use crate::task::{Context as _, Result};

const COUNTER: &str = "/over-http";
/// How long an idempotency record is certain to last. The servers keep it for ten minutes, and the upgrade can
/// take longer than that on a busy machine.
const RECORD_LIFETIME: Duration = Duration::from_secs(540);

/// Counts until the upgrade is done. Sends each addition with its idempotency key to two servers, so it must
/// take effect exactly once. Returns the number of additions.
pub(super) async fn write(gateways: &[String], done: &Cell<bool>) -> Result<usize> {
    let (mut servers, mut sum) = (gateways.iter().cycle(), 0);
    while !gateways.is_empty() && !done.get() {
        sum += 1;
        for _ in 0..2 {
            let add = async || {
                tokio::time::sleep(PAUSE).await;
                add_one(servers.next()?, COUNTER, sum).await.ok()
            };
            let answer = until("an addition over HTTP", WAIT, add).await?;
            ensure!(answer == sum, "addition {sum} over HTTP has the answer {answer}");
        }
    }
    Ok(sum)
}

/// Takes one turn. `starts` has the times at which this turn and the earlier ones began.
///
/// Each gateway must know the oldest idempotency record that can't have expired, and a lock that is held over
/// HTTP must keep a client of the command line out. Returns the token of that lock.
pub(super) async fn share(
    gateways: &[String],
    client: &Client<'_>,
    path: &str,
    starts: &[Instant],
) -> Result<u64> {
    let turn = starts.len();
    let (number, lock) = (format!("{path}/number"), format!("{path}/lock"));
    for gateway in gateways {
        until("a gateway", WAIT, async || call(gateway, "GET", "/ready", "", "").await.ok()).await?;
    }
    let first = turn % gateways.len();
    for gateway in gateways.iter().cycle().skip(first).take(gateways.len()) {
        let expired = starts.iter().take_while(|start| start.elapsed() > RECORD_LIFETIME).count();
        for sum in [turn, turn.min(expired + 1)] {
            let answer = add_one(gateway, &number, sum).await?;
            ensure!(answer == sum, "addition {sum} has the answer {answer} at {gateway}");
        }
    }
    prints(client, "long get", &[&number], &turn.to_string()).await?;

    let gateway = &gateways[first];
    let opened: Value = serde_json::from_str(&call(gateway, "POST", "/v1/sessions", "", "{}").await?)?;
    let session = format!("Atomix-Session: {}", opened["session"].as_str().ok_or("no session")?);
    let grant = call(gateway, "PUT", &format!("/v1/locks/holder{lock}?wait_ms=30000"), &session, "").await?;
    kept_out(client, "lock run", &lock).await?;
    call(gateway, "DELETE", "/v1/sessions/current", &session, "").await?;
    Ok(serde_json::from_str::<Value>(&grant)?["token"].as_u64().ok_or("no token")?)
}

/// Adds 1 to a number, with the idempotency key of the addition that gives `sum`. Returns the answer.
async fn add_one(gateway: &str, path: &str, sum: usize) -> Result<usize> {
    let key = format!("Idempotency-Key: {path}-{sum}");
    let answer = call(gateway, "POST", &format!("/v1/numbers/add{path}"), &key, "1").await?;
    answer.trim().parse().context(answer)
}

/// Sends a request, which must succeed. Returns the body of the response. Header and body may be empty.
async fn call(gateway: &str, method: &str, route: &str, header: &str, body: &str) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args([
        "--disable",
        "--silent",
        "--show-error",
        "--fail-with-body",
        "--noproxy",
        "*",
        "--max-time",
        "60",
    ]);
    curl.args(["--request", method, &format!("http://{gateway}{route}")]);
    for (flag, value) in [("--header", header), ("--data", body)] {
        if !value.is_empty() {
            curl.args([flag, value]);
        }
    }
    let (code, out, err) = finish(&mut curl).await?;
    ensure!(code == Some(0), "{method} {route} at {gateway}: {err}{out}");
    Ok(out)
}
