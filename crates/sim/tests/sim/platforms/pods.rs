//! Tracks the pods that are currently running. Each simulated machine represents one address, which
//! successive pods reuse.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use atomix::{Replica, Status};
use atomix_sim::{Process, Result};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use super::dns;
use crate::SECOND;
use crate::instances::write;
use crate::neighbours::{check_client, leave_mark};

/// The service under test. Each service has its name as cluster name and in DNS.
pub(super) const SHOP: &str = "shop";
/// A neighbour. It has one voter, which keeps a seed cheap.
pub(super) const STAGING: &str = "staging";
/// A neighbour that starts from copies of the shop's disks.
pub(super) const COPY: &str = "copy";
/// A faulty view of the shop's DNS name, with only empty instances.
pub(super) const NEWCOMERS: &str = "newcomers";

pub(super) const REPLACE_AFTER: Duration = Duration::from_secs(2);

/// The settings of a pod.
#[derive(Clone, Copy)]
pub(super) struct Spec {
    pub(super) service: &'static str,
    /// The DNS name that hides that of the service while it has addresses.
    pub(super) view: &'static str,
    pub(super) dns_lag: Duration,
    pub(super) has_ephemeral_disk: bool,
    pub(super) expects_cluster: bool,
    pub(super) zone: &'static str,
    pub(super) tuning: Tuning,
}

/// The settings that all pods of a service share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tuning {
    pub(super) voters: usize,
    pub(super) standbys: usize,
    pub(super) replace_after: Duration,
    /// A sixth of the minimum election timeout.
    pub(super) heartbeat: Duration,
    /// Pause between two writes of a pod.
    pub(super) write_pause: Duration,
}

impl Tuning {
    pub(super) const USUAL: Tuning = Tuning {
        voters: 3,
        standbys: 2,
        replace_after: REPLACE_AFTER,
        heartbeat: Duration::from_millis(50),
        write_pause: Duration::from_nanos(333_333_333),
    };
}

struct Pod {
    spec: Spec,
    /// Not set while the server recovers.
    statuses: Option<watch::Receiver<Status>>,
}

static PODS: Mutex<BTreeMap<String, Pod>> = Mutex::new(BTreeMap::new());

/// Gives the next process of a machine its pod.
pub(super) fn assign(machine: &str, spec: Spec) {
    tracing::info!("{machine} gets a pod of {}", spec.service);
    dns::list(spec.service, machine, spec.dns_lag);
    PODS.lock().insert(machine.into(), Pod { spec, statuses: None });
}

pub(super) fn remove(machine: &str) {
    let pod = PODS.lock().remove(machine);
    if let Some(Pod { spec, .. }) = pod {
        dns::unlist(spec.service, machine, spec.dns_lag);
    }
}

pub(super) fn runs(machine: &str) -> bool {
    PODS.lock().contains_key(machine)
}

/// Returns the status of each pod of a service, by machine.
pub(super) fn statuses(service: &str) -> BTreeMap<String, Status> {
    let status = |pod: &Pod| pod.statuses.as_ref().map(|it| it.borrow().clone()).unwrap_or_default();
    let pods = PODS.lock();
    let own = pods.iter().filter(|(_, pod)| pod.spec.service == service);
    own.map(|(machine, pod)| (machine.clone(), status(pod))).collect()
}

pub(super) fn machines(service: &str) -> Vec<String> {
    statuses(service).into_keys().collect()
}

/// The program of each machine. Without a pod, it ends at once.
pub(super) async fn run(process: Process) -> Result {
    let machine = process.name();
    let spec = PODS.lock().get(&machine).map(|pod| pod.spec);
    let Some(spec) = spec else { return Ok(()) };
    let Tuning { voters, standbys, replace_after, heartbeat, .. } = spec.tuning;
    let builder = process
        .replica()
        .transport(dns::transport(process, vec![spec.view, spec.service]))
        .cluster_name(spec.service)
        .ephemeral_disk(spec.has_ephemeral_disk)
        .mixed_disks(true)
        .voters(if spec.service == STAGING { 1 } else { voters })
        .standbys(standbys)
        .zone(spec.zone)
        .heartbeat(heartbeat)
        .election_timeout(6 * heartbeat, 12 * heartbeat)
        .replace_after(replace_after);
    let builder = if spec.expects_cluster { builder.expect_cluster() } else { builder };
    let replica = builder.start(process.seeds()).await.expect("the server starts");
    PODS.lock().insert(machine.clone(), Pod { spec, statuses: Some(replica.statuses()) });
    tokio::select! {
        () = process.stopping() => {}
        error = replica.failed() => panic!("a server of {} has stopped: {error}", spec.service),
        () = Box::pin(work(&process, &replica, spec)) => {}
    }
    replica.shutdown().await.expect("a graceful stop succeeds");
    remove(&machine);
    Ok(())
}

async fn work(process: &Process, replica: &Replica, spec: Spec) {
    if spec.service == SHOP {
        tokio::join!(write(process, replica, spec.tuning.write_pause), read(replica));
    } else {
        leave_mark(replica).await;
        pending::<()>().await;
    }
}

async fn read(replica: &Replica) {
    loop {
        check_client(&replica.atomix()).await;
        sleep(SECOND).await;
    }
}
