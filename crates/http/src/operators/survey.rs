//! Polls each server for its status, which works without a session or a leader.
//!
//! Each caller has one connection to each server, with at most one status query in flight. The caller's HTTP
//! requests share the responses, so opening more dashboards doesn't add to the servers' load. An unresponsive
//! server only delays a request briefly.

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

/// How long a server's response is reused before the server is queried again.
const FRESH: Duration = Duration::from_millis(100);
/// How long a failure is reused before the server is queried again. This is longer than `FRESH` because each
/// attempt also asks the other servers to relay the connection.
const RETRY: Duration = Duration::from_secs(1);
/// How long to wait for a response if a recent result can be used instead.
const SHORT_WAIT: Duration = Duration::from_millis(100);
/// A server is reported as unreachable if it doesn't respond within this time.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);
/// The connection is closed if the server doesn't respond within this time.
const DISCONNECT_AFTER: Duration = Duration::from_secs(5);
/// How long the cluster's name is cached. A rolling restart can change the name.
const NAME_LIFETIME: Duration = Duration::from_secs(30);

/// A server's response to a status query.
pub(super) struct Answer {
    pub(super) status: Status,
    pub(super) gauges: BTreeMap<String, u64>,
    pub(super) version: Option<String>,
    /// The zone and next planned role change of each member. Only a leader with automatic roles reports
    /// these.
    pub(super) outlooks: Vec<Outlook>,
    pub(super) at: Instant,
}

/// A server's response, or the reason why there is none.
pub(super) type Reading = Result<Arc<Answer>, Problem>;

/// Polls the individual servers for their status on behalf of one caller.
pub(crate) struct Survey {
    listed: Vec<Address>,
    client: Arc<StatusClient>,
    pollers: Mutex<BTreeMap<Address, Arc<Poller>>>,
    /// A transport that doesn't use relays, for reading the cluster's name. A server sends the name only once
    /// per connection, and the relaying transport would consume that message.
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
    /// Whether the caller might have the `manage` permission, which is required to read a server's setup. One
    /// failed read sets this to `false`, because the servers log every denial.
    may_manage: AtomicBool,
}

/// Queries the status of the server at one address.
#[derive(Default)]
struct Poller {
    state: watch::Sender<PollerState>,
    /// The idle connection. `None` while a query is using it, and after a failure.
    link: Mutex<Option<Link>>,
}

#[derive(Default)]
struct PollerState {
    /// The time and result of the last completed query.
    last: Option<(Instant, Reading)>,
    /// The time when the query in flight started, or `None` if there is no such query.
    asking: Option<Instant>,
}

struct Link {
    link: StatusLink,
    /// The server's version, or `None` if it hasn't been requested yet. It can't change during a connection,
    /// so it is cached here.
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

    /// Returns the cluster's name, which is cached. To refresh it, asks the first configured server that is
    /// responding.
    pub(super) async fn cluster_name(&self, readings: &BTreeMap<Address, Reading>) -> Option<String> {
        let is_due = self.name.lock().expires.is_none_or(|expires| expires <= Instant::now());
        let responds = |address: &&Address| readings.get(*address).is_some_and(Result::is_ok);
        if is_due && let Some(address) = self.listed.iter().find(responds) {
            // Extend the cache entry so that concurrent requests use the cached name. If this attempt fails,
            // a later request retries.
            self.name.lock().expires = Some(Instant::now() + DISCONNECT_AFTER);
            if let Ok(name) = reported_cluster_name(self.direct.clone(), address, UNREACHABLE_AFTER).await {
                *self.name.lock() = CachedName { name, expires: Some(Instant::now() + NAME_LIFETIME) };
            }
        }
        self.name.lock().name.clone()
    }

    /// Records whether the caller has the `manage` permission at `/`.
    pub(super) fn set_may_manage(&self, may_manage: bool) {
        self.client.may_manage.store(may_manage, Ordering::Relaxed);
    }

    /// Returns the status or error of each configured server, and of each member in the most recent known
    /// membership.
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

    /// Returns the response with the most recent view of the leader and the membership.
    pub(super) fn newest(&self, readings: &BTreeMap<Address, Reading>) -> Option<Arc<Answer>> {
        // A member's address may now belong to another cluster, so only consider responses with the same
        // cluster ID as the configured servers.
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
            // Try the existing connection first. If that fails, reconnect, since the server may have
            // restarted.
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

    /// Returns the time at which an HTTP request stops waiting for the query in flight.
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
    /// Queries the server. Returns its response, along with this connection if it is still open.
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
                // Treat any error as a denial, because a server without a leader closes the connection
                // without giving a reason.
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
