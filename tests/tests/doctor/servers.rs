//! Fixtures for the doctor's tests: a cluster whose disks the test controls, and helpers that wait for an
//! expected report.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix::doctor::{Doctor, Finding, Report, Severity, Subject};
use atomix::{Atomix, Cluster, Replica, ReplicaBuilder, Transport};
use atomix_tests::{Cable, ClusterExt as _};
use tokio::time::{Instant, sleep, timeout};

use super::faults::{Condition, Disk};

/// Nothing here takes so long unless it hangs.
pub(super) const WAIT: Duration = Duration::from_secs(30);
/// Pause between two looks.
const PAUSE: Duration = Duration::from_millis(20);

/// Changes the settings of the server with a number.
type Settings = fn(usize, ReplicaBuilder) -> ReplicaBuilder;

/// A cluster, and the disk of each server.
pub(super) struct Servers {
    pub(super) cluster: Cluster,
    disks: Arc<Mutex<Vec<Disk>>>,
}

impl Servers {
    pub(super) async fn start(count: usize) -> Self {
        Self::with(count, |_, builder| builder).await
    }

    pub(super) async fn with(count: usize, settings: Settings) -> Self {
        let disks = Arc::new(Mutex::new(Vec::from_iter((0..count).map(|_| Disk::default()))));
        let own = disks.clone();
        let storage = move |server: usize, builder: ReplicaBuilder| {
            builder.storage(Box::new(own.lock().expect("no panic")[server].clone()))
        };
        let cluster = Cluster::dev(count).configure(storage).configure(settings).await.expect("it starts");
        let servers = Servers { cluster, disks };
        servers.ready().await;
        servers
    }

    pub(super) fn disk(&self, server: usize) -> Disk {
        self.disks.lock().expect("no panic")[server].clone()
    }

    /// Gives a server an empty disk for its next start.
    pub(super) fn replace_disk(&self, server: usize) {
        self.disks.lock().expect("no panic")[server] = Disk::default();
    }

    pub(super) fn repair_disks(&self) {
        self.disks.lock().expect("no panic").iter().for_each(|disk| disk.set(Condition::Sound));
    }

    pub(super) async fn start_one(&mut self, server: usize) {
        self.cluster.restart(server).await.expect("it starts");
    }

    pub(super) async fn stop(&mut self, server: usize) {
        // A server whose disk has failed returns that error.
        let _ = self.cluster.stop(server).await;
    }

    pub(super) fn name(&self, server: usize) -> String {
        self.cluster.addresses()[server].to_string()
    }

    fn replicas(&self) -> impl Iterator<Item = Option<&Replica>> {
        (0..self.cluster.addresses().len()).map(|server| self.cluster.replica(server))
    }

    /// Waits until all running servers are ready in one term. Returns the leader.
    pub(super) async fn ready(&self) -> usize {
        until(|| {
            let leader = self.leader()?;
            let term = self.cluster.replica(leader)?.status().term;
            let mut statuses = self.replicas().flatten().map(Replica::status);
            statuses.all(|status| status.is_ready() && status.term == term).then_some(leader)
        })
        .await
    }

    /// Waits until another server leads. Returns that one.
    pub(super) async fn deposed(&self, leader: usize) -> usize {
        until(|| self.leader().filter(|next| *next != leader)).await
    }

    fn leader(&self) -> Option<usize> {
        let statuses = self.replicas().enumerate();
        let statuses = statuses.filter_map(|(server, replica)| Some((server, replica?.status())));
        let leaders = statuses.filter(|(_, status)| status.role == "leader");
        leaders.max_by_key(|(_, status)| status.term).map(|(server, _)| server)
    }

    pub(super) async fn follower(&self) -> usize {
        (self.ready().await + 1) % self.replicas().count()
    }

    pub(super) async fn client(&self, label: &str) -> Atomix {
        // With latency, a client that never pauses does not stop the virtual clock.
        let cable = Cable::new(self.cluster.transport()).with_latency(Duration::from_millis(10));
        let builder = self.cluster.client_builder().transport(Arc::new(cable)).label(label);
        builder.session_timeout(WAIT).connect(self.cluster.addresses()).await.expect("it connects")
    }

    pub(super) fn doctor(&self) -> Doctor {
        self.doctor_over(self.cluster.transport(), self.cluster.address_list().split(','))
    }

    pub(super) fn doctor_over<'a>(
        &self,
        transport: Arc<dyn Transport>,
        addresses: impl IntoIterator<Item = &'a str>,
    ) -> Doctor {
        Doctor::new(transport, addresses).host(self.cluster.host())
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // The thread of a disk that hangs would never end.
        self.repair_disks();
    }
}

async fn until<T>(look: impl Fn() -> Option<T>) -> T {
    let looking = async {
        loop {
            match look() {
                Some(seen) => return seen,
                None => sleep(PAUSE).await,
            }
        }
    };
    timeout(WAIT, looking).await.expect("in time")
}

/// Repeats the examination until a report passes a test.
pub(super) async fn report_that(doctor: &Doctor, passes: impl Fn(&Report) -> bool) -> Report {
    let begun = Instant::now();
    loop {
        match doctor.examine().await {
            Ok(report) if passes(&report) => return report,
            other => assert!(begun.elapsed() < WAIT, "{:#?}", other.map(|report| report.findings)),
        }
        sleep(PAUSE).await;
    }
}

/// Repeats the examination until it has exactly these findings, in this order.
pub(super) async fn report_of(doctor: &Doctor, expected: &[(Severity, Subject)]) -> Report {
    report_that(doctor, |report| {
        report.findings.iter().map(|finding| (finding.severity, finding.subject)).eq(expected.iter().copied())
    })
    .await
}

/// Repeats the examination until it has a finding. Returns that one.
pub(super) async fn finding(doctor: &Doctor, severity: Severity, subject: Subject) -> Finding {
    let is_meant = |finding: &Finding| (finding.severity, finding.subject) == (severity, subject);
    let report = report_that(doctor, |report| report.findings.iter().any(is_meant)).await;
    report.findings.into_iter().find(is_meant).expect("the report has it")
}

#[track_caller]
pub(super) fn says(finding: &Finding, problem: &str, remedy: &str) {
    assert!(finding.problem.contains(problem) && finding.remedy.contains(remedy), "{finding:#?}");
}
