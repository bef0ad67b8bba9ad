//! Tests HTTP sessions and the locks, leaderships and tasks that they hold.

mod across_gateways;
mod adjustments;
mod completions;
mod exchange;
mod locks;
mod losses;
mod members;
mod promises;
mod sessions;
mod shards;
mod shared_sessions;
mod stalls;
mod steps;
mod takes;

use std::time::Duration;

use atomix::resource::{Feature, Registry};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::support::Http;

/// A time to live that no test outlasts.
const LONG: u64 = 600_000;
/// A time to live whose end a test waits for.
const SHORT: u64 = 2_000;
const CURRENT: &str = "/v1/sessions/current";

/// Opens a session. Returns a client that names it, and its number in the cluster.
async fn numbered_session(http: &Http, ttl_ms: u64) -> (Http, u64) {
    let opened = http.post("/v1/sessions", json!({"ttl_ms": ttl_ms, "label": "a test"})).await.ok();
    (http.with("atomix-session", opened["session"].as_str().unwrap()), opened["number"].as_u64().unwrap())
}

pub(crate) async fn session(http: &Http, ttl_ms: u64) -> Http {
    numbered_session(http, ttl_ms).await.0
}

fn as_of_0_1_3(registry: Registry) -> Registry {
    registry.as_of(Feature::AbsentCallers.name(), 0)
}

/// Returns the end of a validity, as a caller counts it.
fn valid_until(sent: Instant, answer: &Value) -> Instant {
    sent + Duration::from_millis(answer["valid_for_ms"].as_u64().unwrap())
}

/// Waits for a future. A test that waits for a minute has hung.
async fn eventually<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(60), future).await.expect("in time")
}

/// Repeats a look until it finds a value.
async fn until<T>(mut look: impl AsyncFnMut() -> Option<T>) -> T {
    eventually(async {
        loop {
            match look().await {
                Some(found) => return found,
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    })
    .await
}

/// Waits until a resource has this many waiters.
async fn until_waiters(atomix: &atomix::Atomix, path: &str, count: usize) {
    until(async || {
        let all = atomix.participants_at(path).await.unwrap();
        (all.iter().filter(|one| one.role == atomix::overview::Role::Waiter).count() == count).then_some(())
    })
    .await;
}
