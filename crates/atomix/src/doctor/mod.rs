//! Diagnoses problems in a cluster and suggests fixes, like the `atomix doctor` command.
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
//! The doctor doesn't modify the cluster. If there is no leader, it still reports what it can learn from the
//! servers that respond. Anything that it couldn't examine is reported as a finding too.
//!
//! If the cluster has ACL rules, the doctor requires the `manage` permission at `/`.

mod backups;
mod calls;
mod certificates;
mod clients;
mod copies;
mod disks;
mod elections;
mod evidence;
mod gaps;
mod idempotency;
mod members;
mod memory;
mod only_voter;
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

/// The number of entries in each of the report's rankings, such as the largest resources.
const TOP: usize = 3;

/// Examines a cluster and reports its problems.
///
/// Get a doctor from [`Atomix::doctor`], or use [`Doctor::new`] if you can't connect a client, for example
/// because there is no leader.
#[derive(Clone)]
#[must_use]
pub struct Doctor {
    options: ClientOptions,
    transport: Arc<dyn Transport>,
    /// The transport without the fallback to relaying through other servers.
    direct: Arc<dyn Transport>,
    timeout: Duration,
    thresholds: Thresholds,
    shared_client: Option<Atomix>,
}

impl std::fmt::Debug for Doctor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Doctor").field("thresholds", &self.thresholds).finish_non_exhaustive()
    }
}

/// The configurable thresholds for findings. Suitable values depend on the application.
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
    /// Returns a doctor that can diagnose problems in this client's cluster.
    ///
    /// The doctor has the same permissions as this client, but opens its own session.
    pub fn doctor(&self) -> Doctor {
        let (options, transport) = self.options_and_transport();
        Doctor::like(options, transport)
    }
}

impl Doctor {
    /// Creates a doctor for the same cluster as `client`. If `client` acts on behalf of another process, the
    /// doctor identifies itself as that process too.
    pub(crate) fn like(client: &ClientOptions, transport: Arc<dyn Transport>) -> Self {
        let client = client.with_present_members();
        let mut doctor = Doctor::new(transport, client.servers.clone());
        doctor.options.host = client.host.clone();
        doctor.options.cluster = client.cluster;
        doctor.options.on_behalf_of.clone_from(&client.on_behalf_of);
        doctor
    }

    /// Creates a doctor for the cluster that the given servers belong to.
    ///
    /// You can create the transport with [`Credentials`](crate::Credentials). A single address is enough,
    /// because that server reports the other members and relays connections to them if necessary.
    pub fn new<A>(transport: Arc<dyn Transport>, servers: impl IntoAddresses<A>) -> Self {
        let servers = servers.into_addresses();
        let mut options = ClientOptions::new(servers.clone());
        options.label = "doctor".into();
        options.recover = false;
        Doctor {
            options,
            transport: with_relays(transport.clone(), servers),
            direct: transport,
            timeout: Duration::from_secs(3),
            shared_client: None,
            thresholds: Thresholds {
                resource_bytes: 256 << 20,
                wait: Duration::from_secs(5 * 60),
                certificate: Duration::from_secs(14 * 86_400),
                backup: Duration::from_secs(2 * 86_400),
                requests_per_second: None,
            },
        }
    }

    /// Sets a custom source of time and random numbers for the doctor. The default is the operating system.
    pub fn host(mut self, host: Arc<dyn crate::Host>) -> Self {
        self.options.host = host;
        self
    }

    /// Sets how long the doctor waits for each response. The default is 3 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Makes the doctor send its queries through `client` instead of opening a session, so that an examination
    /// doesn't write to the log. The client must have the same permissions as the doctor.
    #[doc(hidden)]
    pub fn sharing(mut self, client: Atomix) -> Self {
        self.shared_client = Some(client);
        self
    }

    /// Sets the [label](crate::AtomixBuilder::label) of the doctor's session. The default is `doctor`.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.options.label = label.into();
        self
    }

    /// Sets the size at which a resource is reported as large. The default is 256 MiB.
    pub fn large_resource(mut self, bytes: u64) -> Self {
        self.thresholds.resource_bytes = bytes;
        self
    }

    /// Sets how long a client must have been waiting before the doctor reports a long wait. The default is 5
    /// minutes.
    ///
    /// This applies to clients that wait for a lock, a permit, a barrier, a latch or the outcome of a task.
    pub fn long_wait(mut self, wait: Duration) -> Self {
        self.thresholds.wait = wait;
        self
    }

    /// Sets how far in advance the doctor warns that a server's certificate will expire. The default is 14
    /// days.
    ///
    /// The finding becomes critical in the last seventh of this period, which is the last 2 days by default.
    pub fn ending_certificate(mut self, left: Duration) -> Self {
        self.thresholds.certificate = left;
        self
    }

    /// Sets the age at which the latest backup is reported as old. The default is 2 days.
    pub fn old_backup(mut self, age: Duration) -> Self {
        self.thresholds.backup = age;
        self
    }

    /// Sets the request rate at which a client is reported as busy.
    ///
    /// The rate applies both to each session and to the total of all of a client's sessions. By default, a
    /// client is reported only while it is hitting one of its limits.
    pub fn busy_client(mut self, requests_per_second: u64) -> Self {
        self.thresholds.requests_per_second = Some(requests_per_second);
        self
    }

    /// Queries every cluster member and returns a report of the findings.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no server responds, and [`Error::Denied`] if the servers reject this
    /// client.
    pub async fn examine(&self) -> Result<Report, Error> {
        let mut evidence = Evidence::gather(self).await?;
        let mut findings = Vec::new();
        members::examine(&evidence, &mut findings);
        findings.extend(only_voter::examine(&evidence));
        disks::examine(&evidence, &mut findings);
        calls::examine(&evidence, &mut findings);
        findings.extend(elections::examine(&evidence));
        setup::examine(&evidence, &mut findings);
        certificates::examine(&evidence, &self.thresholds, &mut findings);
        findings.extend(backups::examine(&evidence, &self.thresholds));
        findings.extend(backups::waiting_period(&evidence));
        copies::examine(&evidence, &mut findings);
        resources::examine(&evidence, &self.thresholds, &mut findings);
        findings.extend(idempotency::examine(&evidence));
        shards::examine(&mut evidence, &mut findings);
        clients::examine(&evidence, &self.thresholds, &mut findings);
        findings.extend(evidence.gaps.findings());
        // The sort is stable, so related findings of the same severity remain next to each other.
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
