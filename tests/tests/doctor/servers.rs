//! Servers with disks and cables that a test controls, and the wait for a report.

use std::sync::Arc;
use std::time::Duration;

use atomix::doctor::{Doctor, Finding, Report, Severity, Subject};
use atomix::{Atomix, Replica, ReplicaBuilder};
use atomix_tests::Cable;
use atomix_transport::MemoryNetwork;
use tokio::time::{Instant, sleep, timeout};

use super::faults::{Condition, Disk};

/// Nothing here takes so long unless it hangs.
pub(super) const WAIT: Duration = Duration::from_secs(30);
/// Pause between two looks.
const PAUSE: Duration = Duration::from_millis(20);

/// Changes the settings of the server with a number.
type Settings = fn(usize, ReplicaBuilder) -> ReplicaBuilder;

/// A cluster of `server-0`, `server-1`, and so on.
pub(super) struct Servers {
    pub(super) network: MemoryNetwork,
    pub(super) disks: Vec<Disk>,
    /// The cables of the connections that each server dials.
    pub(super) cables: Vec<Cable>,
    replicas: Vec<Option<Replica>>,
    settings: Settings,
}

pub(super) fn name(server: usize) -> String {
    format!("server-{server}")
}

impl Servers {
    pub(super) async fn start(count: usize) -> Self {
        Self::with(count, |_, builder| builder).await
    }

    pub(super) async fn with(count: usize, settings: Settings) -> Self {
        let network = MemoryNetwork::new();
        let mut servers = Servers {
            disks: (0..count).map(|_| Disk::default()).collect(),
            cables: (0..count).map(|_| Cable::new(Arc::new(network.clone()))).collect(),
            replicas: (0..count).map(|_| None).collect(),
            network,
            settings,
        };
        for server in 0..count {
            servers.start_one(server).await;
        }
        servers.ready().await;
        servers
    }

    pub(super) async fn start_one(&mut self, server: usize) {
        let builder = Replica::builder(name(server))
            .transport(Arc::new(self.cables[server].clone()))
            .storage(Box::new(self.disks[server].clone()));
        let starting = (self.settings)(server, builder).bootstrap(self.addresses());
        self.replicas[server] = Some(starting.await.expect("it starts"));
    }

    pub(super) async fn stop(&mut self, server: usize) {
        // A server whose disk has failed returns that error.
        let _ = self.replicas[server].take().expect("it runs").shutdown().await;
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        (0..self.replicas.len()).map(name).collect()
    }

    /// Waits until all running servers are ready in one term. Returns the leader.
    pub(super) async fn ready(&self) -> usize {
        until(|| {
            let leader = self.leader()?;
            let term = self.replicas[leader].as_ref()?.status().term;
            let mut statuses = self.replicas.iter().flatten().map(Replica::status);
            statuses.all(|status| status.is_ready() && status.term == term).then_some(leader)
        })
        .await
    }

    /// Waits until another server leads. Returns that one.
    pub(super) async fn deposed(&self, leader: usize) -> usize {
        until(|| self.leader().filter(|next| *next != leader)).await
    }

    fn leader(&self) -> Option<usize> {
        let statuses = self.replicas.iter().enumerate();
        let statuses = statuses.filter_map(|(server, replica)| Some((server, replica.as_ref()?.status())));
        let leaders = statuses.filter(|(_, status)| status.role == "leader");
        leaders.max_by_key(|(_, status)| status.term).map(|(server, _)| server)
    }

    pub(super) async fn follower(&self) -> usize {
        (self.ready().await + 1) % self.replicas.len()
    }

    pub(super) async fn client(&self, label: &str) -> Atomix {
        let builder = Atomix::builder().transport(Arc::new(self.network.clone())).label(label);
        builder.session_timeout(WAIT).connect(self.addresses()).await.expect("it connects")
    }

    pub(super) fn doctor(&self) -> Doctor {
        Doctor::new(Arc::new(self.network.clone()), self.addresses())
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // The thread of a disk that hangs would never end.
        self.disks.iter().for_each(|disk| disk.set(Condition::Sound));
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
