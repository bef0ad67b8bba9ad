//! Tests HTTP sessions and the locks, leaderships and tasks that they hold.

mod across_gateways;
mod completions;

#[path = "."]
mod delegated {
    const MODE: super::Mode = super::Mode::Delegated;

    mod locks;
    mod members;
    mod promises;
    mod sessions;
    mod takes;
}

#[path = "."]
#[expect(clippy::duplicate_mod, reason = "both kinds of sessions must pass the same tests")]
mod bound {
    const MODE: super::Mode = super::Mode::Bound;

    mod locks;
    mod members;
    mod promises;
    mod sessions;
    mod takes;
}

use std::time::{Duration, Instant};

use atomix::resource::{Feature, Registry};
use atomix::{Cluster, ClusterBuilder};
use atomix_http::{GatewayBuilder, Limits};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::support::{Http, World};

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

/// The kind of sessions that a cluster has.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mode {
    Delegated,
    /// Those of a cluster whose upgrade is not final.
    Bound,
}

fn without_delegation(registry: Registry) -> Registry {
    registry.as_of(Feature::Delegation.name(), 0)
}

fn as_of_0_1_3(registry: Registry) -> Registry {
    registry.as_of(Feature::AbsentCallers.name(), 0)
}

impl Mode {
    /// Configures a cluster to have this kind of sessions.
    pub(crate) fn apply(self, cluster: ClusterBuilder) -> ClusterBuilder {
        if self == Mode::Bound { cluster.registry(without_delegation) } else { cluster }
    }

    async fn world(self, servers: usize) -> World {
        self.world_with(servers, |gateway| gateway).await
    }

    async fn world_with(
        self,
        servers: usize,
        settings: impl FnOnce(GatewayBuilder) -> GatewayBuilder,
    ) -> World {
        World::of(self.apply(Cluster::dev(servers)).await.unwrap(), settings).await
    }

    /// Starts one server, with a gateway that soon gives up on it while it is frozen.
    async fn impatient_world(self) -> World {
        let mut limits = Limits::default();
        limits.operation_time = Duration::from_secs(2);
        self.world_with(1, |gateway| gateway.limits(limits)).await
    }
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
                None => sleep(Duration::from_millis(10)).await,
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
