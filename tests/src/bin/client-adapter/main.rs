//! Lets the suite for all clients drive the Rust client. `python/tests/clients/README.md` specifies the
//! protocol.

mod calls;
mod journals;
mod resources;
mod scope;
mod streams;
mod tasks;
mod transactions;

use std::time::Duration;
use std::{env, io, process};

use atomix::{
    Atomix, DistributedLock, DistributedLong, DistributedMap, DistributedTaskQueue, DistributedTopic, Error,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::calls::Guards;

#[derive(Deserialize)]
struct Settings {
    runner: String,
    cluster: String,
    path: String,
    timeout: u64,
    session_timeout: u64,
}

/// A record that a newer release of the application may have added fields to.
#[derive(Serialize, Deserialize)]
struct User {
    notes: Vec<String>,
}

/// The client, and its handles for the resources of one scenario.
struct Adapter {
    runner: String,
    atomix: Atomix,
    path: String,
    map: DistributedMap<String, String>,
    users: DistributedMap<String, User>,
    counter: DistributedLong,
    tasks: DistributedTaskQueue<String>,
    lock: DistributedLock,
    topic: DistributedTopic<String>,
}

impl Adapter {
    async fn connect(settings: Settings) -> Result<Self, Error> {
        let timeout = Duration::from_secs(settings.timeout);
        let builder = Atomix::builder().connect_timeout(Duration::from_secs(60)).operation_timeout(timeout);
        let builder = builder.session_timeout(Duration::from_secs(settings.session_timeout));
        let atomix = builder.wait_for_recovery().connect(settings.cluster).await?;
        let at = |name| format!("{}/{name}", settings.path);
        Ok(Adapter {
            runner: settings.runner,
            map: atomix.map(&at("map")).await?,
            users: atomix.map(&at("users")).await?,
            counter: atomix.long(&at("counter")).await?,
            tasks: atomix.get(&at("tasks")).await?,
            lock: atomix.lock(&at("lock")).await?,
            topic: atomix.topic(&at("topic")).await?,
            atomix,
            path: settings.path,
        })
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let settings = serde_json::from_str(&env::args().nth(1).ok_or("the settings are missing")?)?;
    // A scenario can block one of these threads.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let adapter: &Adapter = Box::leak(Box::new(runtime.block_on(Box::pin(Adapter::connect(settings)))?));
    for _ in io::stdin().lines() {
        runtime.spawn(adapter.serve(json!({"scope": "caller"}), Guards::default()));
    }
    // Don't wait for a blocked thread.
    process::exit(0)
}
