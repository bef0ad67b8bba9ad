//! Tests callers that hold locks, permits, a leadership and tasks over HTTP, under random faults (L31).
//!
//! The gateways run the real HTTP router, and each request goes to a random gateway. Callers retry, duplicate
//! and abandon requests, and sometimes become unresponsive. A Rust client competes with them, revokes what
//! they hold, and ends their sessions.
//!
//! | Module | Contents |
//! |---|---|
//! | `request` | Sending one HTTP request over the simulated network |
//! | `caller` | What a caller does, and what it can expect from each response |
//! | `rival` | The Rust client |
//! | `model` | The checker |
//! | `shards` | A separate simulation of shard members |
//! | `absence` | Scripted tests in which a caller that is gone must not delay the others |

mod absence;
mod caller;
mod model;
mod request;
mod rival;
mod shards;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use atomix::guests::Reception;
use atomix::{Atomix, ReplicaBuilder};
use atomix_http::Gateway;
use atomix_programs::{coarse_if_small, fault_time, simulate_known};
use atomix_sim::{Process, Result, World, mark, now};
use tokio::time::sleep;

use self::model::{Model, Phase};

const GATEWAYS: [&str; 3] = ["red", "green", "blue"];
const CALLERS: [&str; 3] = ["alice", "bob", "carol"];
const MARKS: &[&str] = &[
    "lock",
    "share",
    "permit",
    "leadership",
    "task",
    "task committed",
    "granted after a wait",
    "renewed at another gateway",
    "turn skipped",
    "revoked",
    "late release refused",
    "take repeated",
    "caller fell silent",
    "session ended",
];

#[test]
fn l31_no_two_holders_overlap_within_their_validity() {
    simulate_known(MARKS, 12, &[38], |world| {
        coarse_if_small(world);
        let model = Rc::new(Model::default());
        deploy(world);
        let shared = model.clone();
        world.processes(CALLERS, async move |process| caller::run(&process, &shared).await);
        let shared = model.clone();
        world.processes(["rival"], async move |process| rival::run(&process, &shared).await);
        world.run_with_faults(fault_time());

        model.begin(Phase::Calm);
        let deadline = now() + Duration::from_secs(120);
        while !model.stalled().is_empty() {
            assert!(now() < deadline, "no progress after the faults: {:?}", model.stalled());
            world.run_for(Duration::from_millis(250));
        }
        model.begin(Phase::Rest);
        world.complete("auditor", Duration::from_secs(90), async move |process| {
            let atomix = process.atomix().await?;
            let deadline = now() + Duration::from_secs(60);
            while let Some(leftover) = leftover(&atomix).await? {
                assert!(now() < deadline, "silent callers have left {leftover}");
                sleep(Duration::from_millis(500)).await;
            }
            check_commits(&atomix, &model).await
        });
    });
}

/// Starts the cluster and the gateways. The seed chooses whether the servers are the gateways.
fn deploy(world: &mut World) {
    let lease = Duration::from_millis(if world.random(0..4) == 0 { 250 } else { 0 });
    let settings = move |replica: ReplicaBuilder| replica.lease_reads(lease);
    let servers = [0, 0, 1, 3][world.random(0..4) as usize];
    mark(&format!("deployment: {servers} servers beside the gateways"));
    if servers > 0 {
        world.cluster_with(servers, settings);
        return world.processes(GATEWAYS, async |process| {
            serve(&process, Reception::new(process.client(), process.servers())?).await
        });
    }
    world.replicas(GATEWAYS, async move |process| {
        let replica = settings(process.replica()).bootstrap(process.servers()).await;
        let replica = replica.unwrap_or_else(|error| panic!("the server can't start: {error}"));
        tokio::select! {
            error = replica.failed() => panic!("the server has stopped: {error}"),
            ended = serve(&process, Reception::from(&replica.atomix())) => ended,
        }
    });
}

async fn serve(process: &Process, reception: Reception) -> Result {
    let listener = process.bind(&format!("{}:80", process.name()))?;
    Ok(axum::serve(listener, Gateway::builder(reception).insecure().build().router()).await?)
}

/// Checks that each transaction has counted as its caller was told, and that no task has ended twice.
async fn check_commits(atomix: &Atomix, model: &Model) -> Result {
    let commits = model.commits.borrow().clone();
    let mut done = BTreeSet::from_iter(model.done.borrow().keys().copied());
    for (path, (task, is_applied)) in commits {
        let count = atomix.long(&path).await?.get().await?;
        let is_right = match is_applied {
            Some(is_applied) => count == i64::from(is_applied),
            None => count == 0 || (count == 1 && done.insert(task)),
        };
        assert!(is_right, "task {task} has not counted exactly once: {path} is {count} after {is_applied:?}");
    }
    Ok(())
}

/// Describes something that a caller still has.
async fn leftover(atomix: &Atomix) -> Result<Option<String>> {
    for path in caller::PATHS {
        if let Some(participant) = atomix.participants_at(path).await?.first() {
            return Ok(Some(format!("{participant:?} at {path}")));
        }
    }
    let sessions = atomix.sessions().await?.into_iter();
    let mut labels = sessions.filter_map(|session| Some(session.client.reported?.label));
    Ok(labels.find(|label| label.contains(caller::LABEL)).map(|label| format!("the session `{label}`")))
}
