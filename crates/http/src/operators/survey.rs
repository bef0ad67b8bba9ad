//! Asks each server for its status, without a session or a leader.
//!
//! A caller keeps one connection to each server, with at most one question on it. Requests share the answers.
//! So the servers' load does not grow with the number of open dashboards, and a silent server delays no
//! request for long.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix::admin::reported_cluster_name;
use atomix::doctor::Outlook;
use atomix::{Address, Error, Status, StatusLink, Transport, with_relays};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::problem::{Code, Problem};

/// Age of an answer from which on a request asks again.
const FRESH: Duration = Duration::from_millis(100);
/// The same for a failure. Each new attempt also asks the other servers for a relay.
const RETRY: Duration = Duration::from_secs(1);
/// Maximum wait for an answer, if the one before can stand in for it.
const SHORT_WAIT: Duration = Duration::from_millis(100);
/// Time without an answer after which a server counts as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);
/// Time without an answer after which the connection is given up.
const DISCONNECT_AFTER: Duration = Duration::from_secs(5);
/// How long the cluster's name is cached. A rolling restart can change the name.
const NAME_LIFETIME: Duration = Duration::from_secs(30);

/// What a server has answered.
pub(super) struct Answer {
    pub(super) status: Status,
    pub(super) gauges: BTreeMap<String, u64>,
    pub(super) version: Option<String>,
    /// The zones and next changes of all members, if this server leads and chooses their roles.
    pub(super) outlooks: Vec<Outlook>,
    pub(super) at: Instant,
}

/// An answer, or the reason why there is none.
pub(super) type Reading = Result<Arc<Answer>, Problem>;

/// The connections of one caller to the single servers.
pub(crate) struct Survey {
    listed: Vec<Address>,
    client: Arc<StatusClient>,
    pollers: Mutex<BTreeMap<Address, Arc<Poller>>>,
    /// A transport without relays, which would keep the servers' cluster name to themselves.
    direct: Arc<dyn Transport>,
    name: Mutex<CachedName>,
}

#[derive(Default)]
struct CachedName {
    name: Option<String>,
    expires: Option<Instant>,
}

struct StatusClient {
    transport: Arc<dyn Transport>,
    /// Whether the caller may have the right to read versions. Servers log each denial, so one is enough.
    may_manage: AtomicBool,
}

/// The questions to one address.
#[derive(Default)]
struct Poller {
    state: watch::Sender<PollerState>,
    /// Empty during a question, and after a failure.
    link: Mutex<Option<Link>>,
}

#[derive(Default)]
struct PollerState {
    /// The result of the last question, and its time.
    last: Option<(Instant, Reading)>,
    /// The beginning of the open question.
    asking: Option<Instant>,
}

struct Link {
    link: StatusLink,
    /// `None` until the server was asked. Its version can't change while the connection lasts.
    version: Option<Option<String>>,
}

impl Survey {
    pub(crate) fn new(transport: Arc<dyn Transport>, listed: Vec<Address>) -> Self {
        let direct = transport.clone();
        let transport = with_relays(transport, listed.clone());
        let client = Arc::new(StatusClient { transport, may_manage: AtomicBool::new(true) });
        let pollers = listed.iter().map(|address| (address.clone(), Arc::default())).collect();
        Survey { listed, client, pollers: Mutex::new(pollers), direct, name: Mutex::default() }
    }

    /// Returns the cluster name that the first responding listed server reports.
    pub(super) async fn cluster_name(&self, readings: &BTreeMap<Address, Reading>) -> Option<String> {
        let is_due = self.name.lock().expires.is_none_or(|expires| expires <= Instant::now());
        let responds = |address: &&Address| readings.get(*address).is_some_and(Result::is_ok);
        if is_due && let Some(address) = self.listed.iter().find(responds) {
            // Concurrent requests use the cached name. If this attempt fails, a later request retries.
            self.name.lock().expires = Some(Instant::now() + DISCONNECT_AFTER);
            if let Ok(name) = reported_cluster_name(self.direct.clone(), address, UNREACHABLE_AFTER).await {
                *self.name.lock() = CachedName { name, expires: Some(Instant::now() + NAME_LIFETIME) };
            }
        }
        self.name.lock().name.clone()
    }

    /// Notes whether the caller has the right `manage` at `/`.
    pub(super) fn set_may_manage(&self, may_manage: bool) {
        self.client.may_manage.store(may_manage, Ordering::Relaxed);
    }

    /// Returns the readings of the listed servers, and of the members that the answers name.
    pub(super) async fn read(&self) -> BTreeMap<Address, Reading> {
        let known = self.pollers.lock().keys().cloned().collect();
        let mut readings = self.read_at(known).await;
        let Some(newest) = self.newest(&readings) else { return readings };
        let members = newest.status.members.iter().map(|member| member.client_address.clone());
        let wanted = BTreeSet::from_iter(members.chain(self.listed.iter().cloned()));
        self.pollers.lock().retain(|address, _| wanted.contains(address));
        let unasked = wanted.into_iter().filter(|address| !readings.contains_key(address)).collect();
        readings.extend(self.read_at(unasked).await);
        readings
    }

    /// Returns the answer that knows most about the leader and the members.
    pub(super) fn newest(&self, readings: &BTreeMap<Address, Reading>) -> Option<Arc<Answer>> {
        // A member's address may lead to another cluster, so the listed servers decide which one is meant.
        let mut listed = self.listed.iter().filter_map(|address| readings.get(address)?.as_ref().ok());
        let cluster = listed.find_map(|answer| answer.status.cluster);
        let answers = readings.values().flatten();
        let ours = answers.filter(|answer| cluster.is_none() || answer.status.cluster == cluster);
        let rank = |status: &Status| {
            (status.leader.is_some(), status.term, status.role == "leader", status.configuration_index)
        };
        ours.max_by_key(|answer| rank(&answer.status)).cloned()
    }

    async fn read_at(&self, addresses: Vec<Address>) -> BTreeMap<Address, Reading> {
        let read = |address: Address| async move {
            let poller = self.pollers.lock().entry(address.clone()).or_default().clone();
            let reading = poller.read(&self.client, &address).await;
            (address, reading)
        };
        join_all(addresses.into_iter().map(read)).await.into_iter().collect()
    }
}

impl Poller {
    async fn read(self: Arc<Self>, client: &Arc<StatusClient>, address: &Address) -> Reading {
        let is_due = self.state.send_if_modified(|state| {
            let is_due = state.is_due();
            if is_due {
                state.asking = Some(Instant::now());
            }
            is_due
        });
        if is_due {
            tokio::spawn(self.clone().ask(client.clone(), address.clone()));
        }
        let mut states = self.state.subscribe();
        let deadline = states.borrow().deadline();
        let _ = timeout_at(deadline, states.wait_for(|state| state.asking.is_none())).await;
        self.state.borrow().reading()
    }

    async fn ask(self: Arc<Self>, client: Arc<StatusClient>, address: Address) {
        let kept = self.link.lock().take();
        let asking = async {
            // The server may have restarted since the last question.
            if let Some(link) = kept
                && let Ok(answered) = link.ask(&client).await
            {
                return Ok(answered);
            }
            let link = StatusLink::open(&*client.transport, &address).await?;
            Link { link, version: None }.ask(&client).await
        };
        let reading = match timeout(DISCONNECT_AFTER, asking).await {
            Ok(Ok((answer, link))) => {
                *self.link.lock() = link;
                Ok(Arc::new(answer))
            }
            Ok(Err(Error::Unreachable { reason, .. })) => Err(Problem::new(Code::Unavailable, reason)),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(unresponsive()),
        };
        self.state.send_replace(PollerState { last: Some((Instant::now(), reading)), asking: None });
    }
}

impl PollerState {
    fn is_due(&self) -> bool {
        let is_old =
            |(at, reading): &(Instant, Reading)| at.elapsed() >= if reading.is_ok() { FRESH } else { RETRY };
        self.asking.is_none() && self.last.as_ref().is_none_or(is_old)
    }

    /// Returns the time until which a request waits for the open question.
    fn deadline(&self) -> Instant {
        let Some(begun) = self.asking else { return Instant::now() };
        match &self.last {
            Some((at, Ok(_))) if begun.duration_since(*at) < UNREACHABLE_AFTER => begun + SHORT_WAIT,
            Some((at, Err(_))) if begun.duration_since(*at) < RETRY + UNREACHABLE_AFTER => begun + SHORT_WAIT,
            _ => begun + UNREACHABLE_AFTER,
        }
    }

    fn reading(&self) -> Reading {
        let is_silent = self.asking.is_some_and(|begun| begun.elapsed() >= UNREACHABLE_AFTER);
        match &self.last {
            Some((_, Ok(_))) if is_silent => Err(unresponsive()),
            Some((_, reading)) => reading.clone(),
            None => Err(unresponsive()),
        }
    }
}

impl Link {
    /// Returns the answer, and this link if it is still open.
    async fn ask(mut self, client: &StatusClient) -> Result<(Answer, Option<Self>), Error> {
        let status = self.link.status().await?;
        let at = Instant::now();
        let gauges: BTreeMap<String, u64> = self.link.counters().await?.into_iter().collect();
        let has_outlooks = status.role == "leader" && gauges.get("automatic_roles") == Some(&1);
        let mut outlooks = Vec::new();
        let mut is_open = true;
        if (self.version.is_none() || has_outlooks) && client.may_manage.load(Ordering::Relaxed) {
            match self.link.setup().await {
                Ok(None) => self.version = Some(None),
                Ok(Some(setup)) => {
                    self.version = Some(Some(setup.version));
                    outlooks = setup.outlooks;
                }
                // A server without a leader closes the connection, and names no denial.
                Err(_) => {
                    client.may_manage.store(false, Ordering::Relaxed);
                    is_open = false;
                }
            }
        }
        let answer = Answer { status, gauges, version: self.version.clone().flatten(), outlooks, at };
        Ok((answer, is_open.then_some(self)))
    }
}

fn unresponsive() -> Problem {
    Problem::new(Code::Unavailable, format!("no response within {} s", UNREACHABLE_AFTER.as_secs()))
}
