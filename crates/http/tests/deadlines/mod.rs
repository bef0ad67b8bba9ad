//! Tests what a request does when its deadline expires, for each stage in which a request can wait.
//!
//! The expected times and responses come from "Limits of a server" and "Sessions" in
//! `docs/reference/http.md`.
//!
//! | Module | What the request waits for |
//! |---|---|
//! | `connections` | The caller, which is slow to send or to read |
//! | `requests` | The cluster, or a turn behind other requests |
//! | `sessions` | The cluster or a grant, in a session |

mod connections;
mod requests;
mod sessions;

use crate::support::{Http, Reply, World, sleep_ms};

const NOT_DONE: &str = "503 unavailable not-done";
const UNKNOWN: &str = "504 outcome-unknown unknown";
/// The response to a request that may have taken effect, but that is safe to repeat.
const REPEAT: &str = "503 unavailable unknown";

/// How the cluster's only server fails.
#[derive(Clone, Copy, Debug)]
enum Outage {
    /// The server accepts requests, but doesn't process them until it recovers.
    Frozen,
    /// The gateway knows that it is disconnected, so it can't send anything.
    Down,
}

impl Outage {
    async fn start(self, world: &mut World) {
        match self {
            Outage::Frozen => world.cluster.freeze(0).unwrap(),
            Outage::Down => {
                world.cluster.kill(0).await.unwrap();
                sleep_ms(1).await;
            }
        }
    }

    /// Brings the server back, and waits until anything that is still on its way has taken effect.
    async fn end(self, world: &mut World) {
        match self {
            Outage::Frozen => world.cluster.heal(0).unwrap(),
            Outage::Down => world.cluster.restart(0).await.unwrap(),
        }
        sleep_ms(6_000).await;
    }
}

/// Sends a request that is written as `METHOD URI` or `METHOD URI BODY`.
async fn send(http: &Http, request: &str) -> Reply {
    let mut words = request.splitn(3, ' ');
    let (method, uri) = (words.next().unwrap(), words.next().unwrap());
    http.send(method, uri, words.next().unwrap_or_default().to_owned()).await
}

/// Returns a response's status, followed by its code and effect if it is an error.
fn outcome(reply: &Reply) -> String {
    if reply.status < 400 {
        return reply.status.to_string();
    }
    let (status, code) = reply.problem();
    format!("{status} {code} {}", reply.json["effect"].as_str().unwrap())
}
