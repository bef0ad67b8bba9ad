//! Collects the *evidence* for an examination by querying the servers. The modules that produce findings only
//! evaluate this evidence, and send no requests.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use atomix_protocol::load::Load;
use atomix_resource::idempotency::{RecordUsage, record_usage};
use atomix_resource::management::{Trouble, troubles};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::gaps::Gaps;
use super::{Doctor, ServerReport, only_voter, servers};
use crate::atomix::FirstConnection;
use crate::guests::GuestRoutes;
use crate::overview::{Participant, SessionSummary};
use crate::{Address, Atomix, Error, MemberKind, ResourceSize, SessionId, Status};

/// The minimum time between the two readings of a server's counters. Comparing the readings shows whether the
/// server is currently rejecting requests.
const SAMPLE: Duration = Duration::from_millis(300);
/// The interval between checks for a leader during an election.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);
/// The checks that depend on a server's gauges. If the gauges are unavailable, the report lists these checks
/// as not examined.
const BY_GAUGES: &str = "disks, elections, certificates";
/// The checks that depend on a server's `Setup`. If it is unavailable, the report lists these checks as not
/// examined.
const BY_SETUP: &str = "versions, settings";

/// Everything that the doctor collected from the servers.
#[derive(Default)]
pub(super) struct Evidence {
    pub(super) servers: Vec<ServerReport>,
    /// A second reading of each member's counters, taken shortly after the one in `servers`.
    pub(super) later_gauges: BTreeMap<Address, BTreeMap<String, u64>>,
    /// The sizes of all resources, largest first.
    pub(super) sizes: Vec<ResourceSize>,
    /// The open sessions, busiest first. A session that the doctor opened for itself is omitted.
    pub(super) sessions: Vec<SessionSummary>,
    pub(super) participants: Vec<Participant>,
    pub(super) troubles: Vec<Trouble>,
    pub(super) record_usage: Option<RecordUsage>,
    /// Set if the cluster has an only voter that the doctor can't reach directly at its address.
    pub(super) without_only_voter: Option<only_voter::Reachable>,
    pub(super) gaps: Gaps,
}

impl Evidence {
    pub(super) async fn gather(doctor: &Doctor) -> Result<Self, Error> {
        let mut evidence = Self::after_election(doctor).await?;
        evidence.ask_for_details(doctor).await;
        let sampled = Instant::now();
        if evidence.leader().is_none() {
            return Ok(evidence);
        }
        if !evidence.ask_shared_client(doctor).await {
            evidence.ask_own_client(doctor).await;
        }
        evidence.without_only_voter = only_voter::check(doctor, &evidence).await;
        sleep_until(sampled + SAMPLE).await;
        evidence.ask_for_later_gauges(doctor).await;
        Ok(evidence)
    }

    /// Queries the leader through the shared client. Returns `false` if the doctor has no shared client, or
    /// if that client doesn't reach the leader in time.
    async fn ask_shared_client(&mut self, doctor: &Doctor) -> bool {
        let Some(client) = &doctor.shared_client else { return false };
        matches!(tokio::time::timeout(doctor.timeout, self.ask_session(client)).await, Ok(Ok(_)))
    }

    async fn ask_own_client(&mut self, doctor: &Doctor) {
        let Some(leader) = self.leader() else { return };
        // Connect only to the members that responded, starting with the leader, so that we don't waste time
        // on servers that are hung or belong to another cluster.
        let followers = self.members().filter(|(server, _)| server.address != leader.address);
        let answering = [leader].into_iter().chain(followers.map(|(server, _)| server));
        let mut options = doctor.options.clone();
        options.servers = answering.map(|server| server.address.clone()).collect();
        options.cluster = self.newest().and_then(|status| status.cluster);
        options.connect_timeout = doctor.timeout;
        options.operation_timeout = Some(doctor.timeout);
        let atomix =
            Atomix::lazy(options, doctor.transport.clone(), GuestRoutes::default(), FirstConnection::Timed);
        match self.ask_session(&atomix).await {
            Ok(own) => self.sessions.retain(|other| other.client.session != own),
            Err(error) => self.gaps.note("resources, clients", error.into()),
        }
        // If closing fails, the session will expire on its own.
        let _ = tokio::time::timeout(doctor.timeout, atomix.close()).await;
    }

    /// Returns the members that responded, along with their statuses.
    pub(super) fn members(&self) -> impl Iterator<Item = (&ServerReport, &Status)> {
        let members = self.servers.iter().filter(|server| server.member.is_some());
        members.filter_map(|server| Some((server, server.status.as_ref().ok()?)))
    }

    /// Returns the request rates summed over all members. The leader's rates alone wouldn't include the reads
    /// that followers serve.
    pub(super) fn load(&self) -> Load {
        let mut sum = Load::default();
        for Load { clients, resources } in
            self.members().filter_map(|(server, _)| Some(&server.setup.as_ref()?.load))
        {
            clients.iter().for_each(|busy| sum.add_client(&busy.client, busy.requests_per_second));
            resources.iter().for_each(|busy| sum.add_resource(&busy.path, busy.requests_per_second));
        }
        sum
    }

    /// Returns all voters, including those that didn't respond.
    pub(super) fn voters(&self) -> impl Iterator<Item = &ServerReport> {
        let is_voter = |server: &&ServerReport| {
            server.member.as_ref().is_some_and(|member| member.kind == MemberKind::Voter)
        };
        self.servers.iter().filter(is_voter)
    }

    /// Returns the leader. If several members claim to be the leader, returns the one with the highest term,
    /// because the others don't know yet that they were deposed.
    pub(super) fn leader(&self) -> Option<&ServerReport> {
        let leaders = self.members().filter(|(_, status)| status.role == "leader");
        leaders.max_by_key(|(_, status)| status.term).map(|(server, _)| server)
    }

    /// Returns the status with the newest configuration.
    pub(super) fn newest(&self) -> Option<&Status> {
        servers::newest(self.members().map(|(_, status)| status))
    }

    /// Collects the servers' statuses. If there is no leader but enough voters are responding to elect one,
    /// retries until the election completes or the timeout expires.
    async fn after_election(doctor: &Doctor) -> Result<Self, Error> {
        let begun = Instant::now();
        loop {
            let evidence = Evidence { servers: servers::find(doctor).await?, ..Evidence::default() };
            let votes = evidence.members().filter(|(_, status)| status.votes).count();
            let can_elect = votes > evidence.voters().count() / 2;
            if evidence.leader().is_some() || !can_elect || begun.elapsed() >= doctor.timeout {
                return Ok(evidence);
            }
            sleep(ELECTION_PAUSE).await;
        }
    }

    /// Fetches the gauges and `Setup` of each member that responded.
    async fn ask_for_details(&mut self, doctor: &Doctor) {
        let mut requests = JoinSet::new();
        for (place, server) in self.servers.iter().enumerate() {
            if server.member.is_none() || server.status.is_err() {
                continue;
            }
            let Doctor { transport, timeout, .. } = doctor.clone();
            let address = server.address.clone();
            requests.spawn(async move {
                let gauges = atomix_client::counters(transport.clone(), &address, timeout);
                (place, tokio::join!(gauges, atomix_client::setup(transport, &address, timeout)))
            });
        }
        for (place, (gauges, setup)) in BTreeMap::from_iter(requests.join_all().await) {
            match gauges {
                Ok(gauges) => self.servers[place].gauges = gauges.into_iter().collect(),
                Err(error) => self.gaps.note(BY_GAUGES, Error::from(error).into()),
            }
            match setup {
                Ok(setup) => self.servers[place].setup = setup,
                Err(error) => self.gaps.note(BY_SETUP, Error::from(error).into()),
            }
        }
    }

    async fn ask_for_later_gauges(&mut self, doctor: &Doctor) {
        let mut requests = JoinSet::new();
        for (server, _) in self.members().filter(|(server, _)| !server.gauges.is_empty()) {
            let Doctor { transport, timeout, .. } = doctor.clone();
            let address = server.address.clone();
            requests.spawn(async move {
                let gauges = atomix_client::counters(transport, &address, timeout).await;
                (address, gauges.unwrap_or_default().into_iter().collect())
            });
        }
        self.later_gauges = requests.join_all().await.into_iter().collect();
    }

    /// Queries the leader about resources and clients, and returns the ID of the session that it used.
    async fn ask_session(&mut self, atomix: &Atomix) -> Result<SessionId, Error> {
        let session = atomix.session().await?;
        let (sizes, sessions, participants, troubles, usage) = tokio::join!(
            atomix.sizes("/"),
            atomix.sessions(),
            atomix.participants("/"),
            troubles(&session),
            record_usage(&*session)
        );
        self.sizes = self.gaps.or_note("sizes", sizes);
        self.sizes.sort_by_key(|size| Reverse(size.bytes));
        self.sessions = self.gaps.or_note("sessions", sessions);
        self.sessions.sort_by(|one, other| other.requests_per_second.total_cmp(&one.requests_per_second));
        self.participants = self.gaps.or_note("waits", participants);
        self.troubles = self.gaps.or_note("stopped resources, dead tasks", troubles.map_err(Error::from));
        match usage {
            Ok(usage) => self.record_usage = usage,
            Err(error) => self.gaps.note("idempotency records", Error::from(error).into()),
        }
        Ok(session.id())
    }
}
