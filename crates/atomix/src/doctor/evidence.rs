//! Asks the servers. The other modules only judge what this one has gathered.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use atomix_client::ClientError;
use atomix_resource::management::{Trouble, troubles};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::{Doctor, Finding, ServerReport, Severity, Subject};
use crate::overview::{Participant, SessionSummary};
use crate::{Address, Atomix, Error, Member, ResourceError, ResourceSize, Status};

/// Shortest time between two readings of the leader's counters. Their difference shows present refusals.
const SAMPLE: Duration = Duration::from_millis(300);

/// All that the servers have answered.
#[derive(Default)]
pub(super) struct Evidence {
    pub(super) servers: Vec<ServerReport>,
    /// The leader's counters, a moment after those in `servers`.
    pub(super) later_gauges: BTreeMap<String, u64>,
    /// The resources, the largest first.
    pub(super) sizes: Vec<ResourceSize>,
    /// The sessions of other clients, the busiest first.
    pub(super) sessions: Vec<SessionSummary>,
    pub(super) participants: Vec<Participant>,
    pub(super) troubles: Vec<Trouble>,
    /// What could not be examined.
    pub(super) gaps: Vec<Finding>,
}

impl Evidence {
    pub(super) async fn gather(doctor: &Doctor) -> Result<Self, Error> {
        let mut evidence = Evidence { servers: statuses(doctor).await?, ..Evidence::default() };
        evidence.ask_for_details(doctor).await;
        let sampled = Instant::now();
        let Some(leader) = evidence.leader().map(|leader| leader.address.clone()) else {
            return Ok(evidence);
        };

        // Servers that hang would cost the session time, so the leader comes first.
        let mut options = doctor.options.clone();
        options.servers.insert(0, leader.clone());
        options.cluster = evidence.newest().and_then(|status| status.cluster);
        options.connect_timeout = doctor.timeout;
        options.operation_timeout = Some(doctor.timeout);
        let atomix = Atomix::lazy(options, doctor.transport.clone());
        if let Err(error) = evidence.ask_session(&atomix).await {
            evidence.note_gap("resources and clients", &error);
        }
        // If this fails, the session ends by its timeout.
        let _ = tokio::time::timeout(doctor.timeout, atomix.close()).await;

        sleep_until(sampled + SAMPLE).await;
        let later = atomix_client::counters(doctor.transport.clone(), &leader, doctor.timeout).await;
        evidence.later_gauges = later.unwrap_or_default().into_iter().collect();
        Ok(evidence)
    }

    /// Returns the members that have answered, with their statuses.
    pub(super) fn members(&self) -> impl Iterator<Item = (&ServerReport, &Status)> {
        let members = self.servers.iter().filter(|server| server.member.is_some());
        members.filter_map(|server| Some((server, server.status.as_ref().ok()?)))
    }

    /// Returns the leader. A deposed one may not know it yet, so the highest term decides.
    pub(super) fn leader(&self) -> Option<&ServerReport> {
        let leaders = self.members().filter(|(_, status)| status.role == "leader");
        leaders.max_by_key(|(_, status)| status.term).map(|(server, _)| server)
    }

    /// Returns the status with the newest configuration.
    pub(super) fn newest(&self) -> Option<&Status> {
        newest(self.members().map(|(_, status)| status))
    }

    /// Asks each server that has answered for its gauges and its setup.
    async fn ask_for_details(&mut self, doctor: &Doctor) {
        let mut requests = JoinSet::new();
        for (place, server) in self.servers.iter().enumerate().filter(|(_, server)| server.status.is_ok()) {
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
                Err(error) => self.note_gap("disks, elections and certificates", &error.into()),
            }
            match setup {
                Ok(setup) => {
                    self.servers[place].is_earlier_release = setup.is_none();
                    self.servers[place].setup = setup;
                }
                Err(error) => self.note_gap("versions and settings", &error.into()),
            }
        }
    }

    /// Asks the leader about resources and clients.
    async fn ask_session(&mut self, atomix: &Atomix) -> Result<(), Error> {
        let session = atomix.session().await?;
        let (sizes, sessions, participants, troubles) =
            tokio::join!(atomix.sizes("/"), atomix.sessions(), atomix.participants("/"), troubles(&session));
        self.sizes = self.or_gap("the sizes of resources", sizes);
        self.sizes.sort_by_key(|size| Reverse(size.bytes));
        self.sessions = self.or_gap("sessions", sessions);
        self.sessions.retain(|other| other.client.session != session.id());
        self.sessions.sort_by(|one, other| other.requests_per_second.total_cmp(&one.requests_per_second));
        self.participants = self.or_gap("holders and waiters", participants);
        self.troubles = self.or_gap("stopped resources and dead tasks", troubles.map_err(Error::from));
        Ok(())
    }

    fn or_gap<T>(&mut self, what: &str, answer: Result<Vec<T>, Error>) -> Vec<T> {
        answer.inspect_err(|error| self.note_gap(what, error)).unwrap_or_default()
    }

    fn note_gap(&mut self, what: &str, error: &Error) {
        let (cause, remedy) = match error {
            Error::Resource(ResourceError::NotUnderstood { .. }) => {
                ("the leader runs an earlier release".into(), "upgrade the servers")
            }
            _ => (
                error.to_string(),
                "mend the other findings first; with rules, use a client that has the right `manage` at /",
            ),
        };
        let problem = format!("{what} are not examined: {cause}");
        let gap = Finding::new(Severity::Warning, Subject::NotExamined, &problem, remedy);
        if !self.gaps.contains(&gap) {
            self.gaps.push(gap);
        }
    }
}

fn newest<'a>(statuses: impl Iterator<Item = &'a Status>) -> Option<&'a Status> {
    // A removed server keeps its last configuration, and a deposed leader may have one that was undone.
    statuses.max_by_key(|status| (status.leader.is_some(), status.term, status.configuration_index))
}

/// The status of a server, under the address at which it was asked.
type Answer = (Address, Result<Status, ClientError>);

/// Returns each member once, and then the listed servers that are no members.
async fn statuses(doctor: &Doctor) -> Result<Vec<ServerReport>, Error> {
    let mut answers = ask_statuses(doctor, doctor.options.servers.clone()).await;
    let Some(newest_listed) = newest(answered(&answers)) else { return Err(why_none(answers)) };
    let cluster = newest_listed.cluster;
    let is_ours = |status: &&Status| status.cluster == cluster;
    let mut members = newest_listed.members.clone();
    // A listed server may be behind. Then the second round finds the members that have joined since.
    for _ in 0..2 {
        let unasked = members.iter().filter(|member| answer_of(member, &answers).is_none());
        let unasked = unasked.map(|member| member.client_address.clone()).collect();
        answers.extend(ask_statuses(doctor, unasked).await);
        members = newest(answered(&answers).filter(is_ours)).map_or(members, |status| status.members.clone());
    }

    let mut servers = Vec::new();
    for member in members {
        let Some(answer) = answer_of(&member, &answers) else { continue };
        let mut server = report(answer);
        if server.status.as_ref().is_ok_and(|status| status.incarnation != member.incarnation) {
            server.status = Err("a server with another data directory answers there".into());
        }
        servers.push(ServerReport { member: Some(member), ..server });
    }
    for answer in &answers {
        let incarnation = |status: Option<&Status>| status.map(|status| status.incarnation);
        let own = incarnation(answer.1.as_ref().ok());
        let is_reported = servers.iter().any(|server| match own {
            Some(_) => incarnation(server.status.as_ref().ok()) == own,
            None => server.address == answer.0,
        });
        if !is_reported {
            servers.push(report(answer));
        }
    }
    Ok(servers)
}

fn answered(answers: &[Answer]) -> impl Iterator<Item = &Status> {
    answers.iter().filter_map(|(_, status)| status.as_ref().ok())
}

/// Returns a member's answer. `None` if its own address was not asked yet.
fn answer_of<'a>(member: &Member, answers: &'a [Answer]) -> Option<&'a Answer> {
    let is_own = |answer: &&Answer| answer.1.as_ref().is_ok_and(|own| own.incarnation == member.incarnation);
    let is_at_address = |answer: &&Answer| answer.0 == member.client_address;
    let direct = answers.iter().find(is_at_address)?;
    // Another address may be that of a load balancer, so it serves only if the member's own one does not.
    if is_own(&direct) { Some(direct) } else { answers.iter().find(is_own).or(Some(direct)) }
}

fn report((address, status): &Answer) -> ServerReport {
    let status = match status {
        Ok(status) => Ok(status.clone()),
        // The report has the address already.
        Err(ClientError::Unreachable { reason, .. }) => Err(reason.clone()),
        Err(error) => Err(error.to_string()),
    };
    ServerReport {
        address: address.clone(),
        member: None,
        status,
        setup: None,
        gauges: BTreeMap::new(),
        is_earlier_release: false,
    }
}

/// Asks all servers at once. Returns the answers in the order of the addresses.
async fn ask_statuses(doctor: &Doctor, addresses: Vec<Address>) -> Vec<Answer> {
    let mut requests = JoinSet::new();
    for (place, address) in addresses.into_iter().enumerate() {
        let Doctor { transport, timeout, .. } = doctor.clone();
        requests.spawn(async move {
            let status = atomix_client::status(transport, &address, timeout).await;
            (place, (address, status))
        });
    }
    BTreeMap::from_iter(requests.join_all().await).into_values().collect()
}

/// Returns the error for answers without any status. A denial says more than a lost connection.
fn why_none(answers: Vec<Answer>) -> Error {
    let tried = answers.iter().map(|(address, _)| address.clone()).collect();
    let errors = answers.into_iter().filter_map(|(_, status)| status.err());
    match errors.min_by_key(|error| !matches!(error, ClientError::Denied(_))) {
        Some(ClientError::Unreachable { reason, .. }) => ClientError::Unreachable { tried, reason }.into(),
        Some(error) => error.into(),
        None => ClientError::Settings("no server address was given".into()).into(),
    }
}
