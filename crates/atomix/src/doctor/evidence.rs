//! Asks the servers. The other modules only judge what this one has gathered.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use atomix_protocol::load::Load;
use atomix_resource::management::{Trouble, troubles};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::gaps::{Cause, Gaps};
use super::{Doctor, ServerReport, servers};
use crate::atomix::FirstConnection;
use crate::guests::GuestRoutes;
use crate::overview::{Participant, SessionSummary};
use crate::{Address, Atomix, Error, MemberKind, ResourceSize, SessionId, Status};

/// Minimum time between two readings of a server's counters. Their difference shows present refusals.
const SAMPLE: Duration = Duration::from_millis(300);
/// Pause between two looks for a leader.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);
/// The parts of the examination that need a server's gauges.
const BY_GAUGES: &str = "disks, elections, certificates";
/// The parts that need a server's setup.
const BY_SETUP: &str = "versions, settings";

/// All that the servers have answered.
#[derive(Default)]
pub(super) struct Evidence {
    pub(super) servers: Vec<ServerReport>,
    /// The counters of the members, a moment after those in `servers`.
    pub(super) later_gauges: BTreeMap<Address, BTreeMap<String, u64>>,
    /// The resources, the largest first.
    pub(super) sizes: Vec<ResourceSize>,
    /// The sessions of other clients, the busiest first.
    pub(super) sessions: Vec<SessionSummary>,
    pub(super) participants: Vec<Participant>,
    pub(super) troubles: Vec<Trouble>,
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
        sleep_until(sampled + SAMPLE).await;
        evidence.ask_for_later_gauges(doctor).await;
        Ok(evidence)
    }

    /// Returns `false` if the doctor has no shared client, or if that client doesn't reach the leader in time.
    async fn ask_shared_client(&mut self, doctor: &Doctor) -> bool {
        let Some(client) = &doctor.shared_client else { return false };
        matches!(tokio::time::timeout(doctor.timeout, self.ask_session(client)).await, Ok(Ok(_)))
    }

    async fn ask_own_client(&mut self, doctor: &Doctor) {
        let Some(leader) = self.leader() else { return };
        // Servers that hang, or that belong to another cluster, must not cost the session time.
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
        // If this fails, the session ends by its timeout.
        let _ = tokio::time::timeout(doctor.timeout, atomix.close()).await;
    }

    /// Returns the members that have answered, with their statuses.
    pub(super) fn members(&self) -> impl Iterator<Item = (&ServerReport, &Status)> {
        let members = self.servers.iter().filter(|server| server.member.is_some());
        members.filter_map(|server| Some((server, server.status.as_ref().ok()?)))
    }

    /// Adds up the requests at all members, since followers answer reads too.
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

    /// Returns the voters, whether or not they have answered.
    pub(super) fn voters(&self) -> impl Iterator<Item = &ServerReport> {
        let is_voter = |server: &&ServerReport| {
            server.member.as_ref().is_some_and(|member| member.kind == MemberKind::Voter)
        };
        self.servers.iter().filter(is_voter)
    }

    /// Returns the leader. A deposed one may not know it yet, so the highest term decides.
    pub(super) fn leader(&self) -> Option<&ServerReport> {
        let leaders = self.members().filter(|(_, status)| status.role == "leader");
        leaders.max_by_key(|(_, status)| status.term).map(|(server, _)| server)
    }

    /// Returns the status with the newest configuration.
    pub(super) fn newest(&self) -> Option<&Status> {
        servers::newest(self.members().map(|(_, status)| status))
    }

    /// Asks for the statuses. While enough voters answer to elect a leader, it waits for that.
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

    /// Asks each member that has answered for its gauges and its setup.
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
                Ok(Some(setup)) => self.servers[place].setup = Some(setup),
                Ok(None) => {
                    self.servers[place].is_earlier_release = true;
                    self.gaps.note(BY_GAUGES, Cause::EarlierRelease);
                    self.gaps.note("settings", Cause::EarlierRelease);
                }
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

    /// Asks the leader about resources and clients. Returns the ID of the session that asked.
    async fn ask_session(&mut self, atomix: &Atomix) -> Result<SessionId, Error> {
        let session = atomix.session().await?;
        let (sizes, sessions, participants, troubles) =
            tokio::join!(atomix.sizes("/"), atomix.sessions(), atomix.participants("/"), troubles(&session));
        self.sizes = self.gaps.or_note("sizes", sizes);
        self.sizes.sort_by_key(|size| Reverse(size.bytes));
        self.sessions = self.gaps.or_note("sessions", sessions);
        self.sessions.sort_by(|one, other| other.requests_per_second.total_cmp(&one.requests_per_second));
        self.participants = self.gaps.or_note("waits", participants);
        self.troubles = self.gaps.or_note("stopped resources, dead tasks", troubles.map_err(Error::from));
        Ok(session.id())
    }
}
