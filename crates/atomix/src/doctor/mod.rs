//! Examines a cluster, as `atomix doctor` does, and names what is wrong with it.
//!
//! ```no_run
//! # async fn example(atomix: atomix::Atomix) -> Result<(), atomix::Error> {
//! let report = atomix.doctor().examine().await?;
//! for finding in &report.findings {
//!     println!("{}: {}. {}", finding.severity, finding.problem, finding.remedy);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The examination changes nothing. It also works without a leader, as far as the servers answer. With rules,
//! it needs the right `manage` at `/`. What it could not examine is a finding too.

mod backups;
mod calls;
mod clients;
mod copies;
mod disks;
mod elections;
mod evidence;
mod gaps;
mod members;
mod memory;
mod report;
mod resources;
mod servers;
mod setup;
mod shards;
mod words;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use atomix_client::ClientOptions;
#[doc(hidden)]
pub use atomix_protocol::autopilot::Outlook;
#[doc(inline)]
pub use atomix_protocol::load::{BusyClient, BusyResource};
pub use atomix_protocol::setup::Setup;
use atomix_transport::Transport;

use self::evidence::Evidence;
#[doc(hidden)]
pub use self::memory::memory_shortage;
pub use self::report::{Finding, Report, ServerReport, Severity, Subject};
use crate::{Atomix, Error, IntoAddresses, with_relays};

/// Length of the report's lists of resources, sessions and waits.
const TOP: usize = 3;

/// Examines a cluster. Get one from [`Atomix::doctor`], or from [`Doctor::new`] if no client can connect.
#[derive(Clone)]
#[must_use]
pub struct Doctor {
    options: ClientOptions,
    transport: Arc<dyn Transport>,
    timeout: Duration,
    thresholds: Thresholds,
}

impl std::fmt::Debug for Doctor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Doctor").field("thresholds", &self.thresholds).finish_non_exhaustive()
    }
}

/// The values from which on something is a finding, where they depend on the programs.
#[derive(Clone, Copy, Debug)]
struct Thresholds {
    resource_bytes: u64,
    wait: Duration,
    certificate: Duration,
    backup: Duration,
    requests_per_second: Option<u64>,
}

/// # Diagnosis
impl Atomix {
    /// Returns a doctor for the cluster of this client, with the client's rights. It opens its own session.
    pub fn doctor(&self) -> Doctor {
        let (options, transport) = self.reach();
        Doctor::like(options, transport)
    }
}

impl Doctor {
    /// Returns a doctor for the cluster of a client, which reports the same process as that client.
    pub(crate) fn like(client: &ClientOptions, transport: Arc<dyn Transport>) -> Self {
        let client = client.with_present_members();
        let mut doctor = Doctor::new(transport, client.servers.clone());
        doctor.options.host = client.host.clone();
        doctor.options.cluster = client.cluster;
        doctor.options.on_behalf_of.clone_from(&client.on_behalf_of);
        doctor
    }

    /// Returns a doctor for the cluster of these servers. [`Credentials`](crate::Credentials) makes a
    /// transport. One server is enough: it names the other members, and relays to them if necessary.
    pub fn new<A>(transport: Arc<dyn Transport>, servers: impl IntoAddresses<A>) -> Self {
        let servers = servers.into_addresses();
        let mut options = ClientOptions::new(servers.clone());
        options.label = "doctor".into();
        Doctor {
            options,
            transport: with_relays(transport, servers),
            timeout: Duration::from_secs(3),
            thresholds: Thresholds {
                resource_bytes: 256 << 20,
                wait: Duration::from_secs(5 * 60),
                certificate: Duration::from_secs(14 * 86_400),
                backup: Duration::from_secs(2 * 86_400),
                requests_per_second: None,
            },
        }
    }

    /// Sets another clock and other random numbers than those of the operating system.
    pub fn host(mut self, host: Arc<dyn crate::Host>) -> Self {
        self.options.host = host;
        self
    }

    /// Sets the maximum wait for each answer. The default is 3 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the [label](crate::AtomixBuilder::label) of the doctor's session. The default is `doctor`.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.options.label = label.into();
        self
    }

    /// Sets the size from which on a resource is a finding. The default is 256 MiB.
    pub fn large_resource(mut self, bytes: u64) -> Self {
        self.thresholds.resource_bytes = bytes;
        self
    }

    /// Sets the wait for a lock, a permit, a barrier, a latch or the outcome of a task from which on it is a
    /// finding. The default is five minutes.
    pub fn long_wait(mut self, wait: Duration) -> Self {
        self.thresholds.wait = wait;
        self
    }

    /// Sets the time before the end of a server's certificate from which on it is a finding. In the last
    /// seventh of that time, the finding is critical. The default is 14 days.
    pub fn ending_certificate(mut self, left: Duration) -> Self {
        self.thresholds.certificate = left;
        self
    }

    /// Sets the age from which on the last backup is a finding. The default is two days.
    pub fn old_backup(mut self, age: Duration) -> Self {
        self.thresholds.backup = age;
        self
    }

    /// Sets the rate from which on a session, or a client with all its sessions, is a finding. By default, a
    /// client is one only while it reaches a limit.
    pub fn busy_client(mut self, requests_per_second: u64) -> Self {
        self.thresholds.requests_per_second = Some(requests_per_second);
        self
    }

    /// Asks all members, and returns what they show.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if no server answers, and [`Error::Denied`] if they refuse this client.
    pub async fn examine(&self) -> Result<Report, Error> {
        let mut evidence = Evidence::gather(self).await?;
        let mut findings = Vec::new();
        members::examine(&evidence, &mut findings);
        disks::examine(&evidence, &mut findings);
        calls::examine(&evidence, &mut findings);
        findings.extend(elections::examine(&evidence));
        setup::examine(&evidence, &self.thresholds, &mut findings);
        findings.extend(backups::examine(&evidence, &self.thresholds));
        copies::examine(&evidence, &mut findings);
        resources::examine(&evidence, &self.thresholds, &mut findings);
        shards::examine(&mut evidence, &mut findings);
        clients::examine(&evidence, &self.thresholds, &mut findings);
        findings.extend(evidence.gaps.findings());
        // The sort is stable, so causes stay beside their effects.
        findings.sort_by_key(|finding| Reverse(finding.severity));
        let load = evidence.load();
        Ok(Report {
            findings,
            survives: members::survives(&evidence),
            largest_resources: evidence.sizes.iter().take(TOP).cloned().collect(),
            busiest_sessions: evidence.sessions.iter().take(TOP).cloned().collect(),
            busiest_clients: load.clients.into_iter().take(TOP).collect(),
            busiest_resources: load.resources.into_iter().take(TOP).collect(),
            longest_waits: clients::longest_waits(&evidence).into_iter().take(TOP).cloned().collect(),
            servers: evidence.servers,
        })
    }
}
