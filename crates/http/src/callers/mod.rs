//! Callers, and their clients. All requests with one token or certificate share one client.

mod client;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::Duration;

use atomix::doctor::Doctor;
use atomix::guests::Guest;
use atomix::{AtomixBuilder, Error, Transport, cluster_status_over};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::client::{Client, Plain};
use crate::gateway::Shared;
use crate::operators::Survey;
use crate::problem::{Code, Problem, Result};

/// Time for which the admission of a caller without a session counts.
const ADMISSION: Duration = Duration::from_secs(2);
/// Longest wait for a server to admit a caller.
const ADMISSION_WAIT: Duration = Duration::from_secs(2);
/// Most new callers whose admission runs at one time. Each needs a connection to each server.
const ADMISSIONS: usize = 8;
/// Time without a request after which a caller's session closes.
const IDLE: Duration = Duration::from_secs(60);
/// Time between two searches for idle callers and handles.
const SWEEP: Duration = Duration::from_secs(1);

/// The callers that the cluster has admitted.
pub(crate) struct Callers {
    known: Mutex<HashMap<String, Arc<Known>>>,
    admissions: Semaphore,
    sweeper: Once,
}

impl Default for Callers {
    fn default() -> Self {
        Callers { known: Mutex::default(), admissions: Semaphore::new(ADMISSIONS), sweeper: Once::new() }
    }
}

struct Known {
    guest: Guest,
    transport: Arc<dyn Transport>,
    times: Mutex<Times>,
    client: Mutex<Option<Arc<Client>>>,
    /// Lets one request connect at a time.
    connecting: tokio::sync::Mutex<()>,
    survey: OnceLock<Survey>,
}

struct Times {
    admitted: Instant,
    used: Instant,
}

/// The caller of a request. The cluster has admitted it, and checks its rights again at each operation.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: Option<SocketAddr>,
    known: Arc<Known>,
}

impl Caller {
    /// Refuses a caller that has no right at all. That needs no leader, so an operator sees the status of a
    /// cluster without one.
    pub(crate) async fn admit(
        shared: Arc<Shared>,
        guest: Guest,
        address: Option<SocketAddr>,
    ) -> Result<Self> {
        let identity = identity_of(&guest);
        let known = shared.callers.known.lock().get(&identity).cloned();
        let known = match known {
            Some(known) if known.is_admitted() => known,
            // While no server answers, a known caller stays admitted. It gets no data then.
            Some(known) => match ask_servers(&shared, &known.transport).await {
                Err(denial @ Error::Denied(_)) => {
                    shared.callers.known.lock().remove(&identity);
                    return Err(denial.into());
                }
                _ => known,
            },
            None => Callers::admit_new(&shared, identity, guest).await?,
        };
        Ok(Caller { shared, address, known })
    }

    /// Returns a text that only requests with the same token or certificate have. It contains the token.
    pub(crate) fn identity(&self) -> String {
        identity_of(&self.known.guest)
    }

    /// Returns a transport with the caller's rights, for requests to single servers.
    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        self.known.transport.clone()
    }

    /// Returns the caller's connections to the single servers.
    pub(crate) fn survey(&self) -> &Survey {
        self.known.survey.get_or_init(|| Survey::new(self.transport(), self.shared.reception.servers()))
    }

    /// Returns a builder for a further client with the caller's rights.
    pub(crate) fn builder(&self) -> Result<AtomixBuilder> {
        let time = self.shared.limits.operation_time;
        Ok(self.shared.reception.builder(&self.known.guest)?.connect_timeout(time).operation_timeout(time))
    }

    /// Returns a doctor with the caller's rights.
    pub(crate) fn doctor(&self) -> Result<Doctor> {
        Ok(self.shared.reception.doctor(&self.known.guest)?)
    }

    /// Returns the client that the caller's requests share. Opens a session if the last one has ended.
    pub(crate) async fn client(&self) -> Result<Arc<Client>> {
        if let Some(client) = self.known.open_client() {
            return Ok(client);
        }
        let turn = timeout(self.shared.limits.operation_time, self.known.connecting.lock()).await;
        let _turn =
            turn.map_err(|_| Problem::new(Code::Unavailable, "no leader was reached in time: try again"))?;
        if let Some(client) = self.known.open_client() {
            return Ok(client);
        }
        let atomix = self.builder()?.label("HTTP").connect(self.shared.reception.servers()).await;
        let client = Arc::new(Client::new(atomix.map_err(|error| Problem::from(error).of_read())?));
        *self.known.client.lock() = Some(client.clone());
        Ok(client)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let caller = parts.extensions.get().cloned();
        caller.ok_or_else(|| {
            Problem::new(Code::Forbidden, "the request has not passed the gateway's admission")
        })
    }
}

impl Known {
    fn new(guest: Guest, transport: Arc<dyn Transport>) -> Self {
        let times = Mutex::new(Times { admitted: Instant::now(), used: Instant::now() });
        Known {
            guest,
            transport,
            times,
            client: Mutex::default(),
            connecting: tokio::sync::Mutex::default(),
            survey: OnceLock::new(),
        }
    }

    fn open_client(&self) -> Option<Arc<Client>> {
        self.client.lock().clone().filter(|client| !client.has_ended())
    }

    /// Notes a request. If it returns `false`, that request asks the servers, and the others go on.
    fn is_admitted(&self) -> bool {
        // The cluster ends the session of a client that loses its last right.
        let is_connected = self.client.lock().as_ref().is_some_and(|client| client.is_connected());
        let mut times = self.times.lock();
        times.used = Instant::now();
        let is_due = !is_connected && times.used - times.admitted >= ADMISSION;
        if is_due {
            times.admitted = times.used;
        }
        !is_due
    }
}

impl Callers {
    /// New callers take turns, so that a burst of requests can't use up descriptors, or flood the cluster.
    async fn admit_new(shared: &Arc<Shared>, identity: String, guest: Guest) -> Result<Arc<Known>> {
        let turn = timeout(shared.limits.operation_time, shared.callers.admissions.acquire()).await;
        let _turn =
            turn.map_err(|_| Problem::new(Code::Unavailable, "too many new callers wait: try again"))?;
        if let Some(known) = shared.callers.known.lock().get(&identity) {
            return Ok(known.clone());
        }
        let transport = shared.reception.transport(&guest);
        let transport = transport.map_err(|error| Problem::new(Code::Unauthenticated, error))?;
        ask_servers(shared, &transport).await?;
        Callers::add(shared, identity, Known::new(guest, transport))
    }

    fn add(shared: &Arc<Shared>, identity: String, new: Known) -> Result<Arc<Known>> {
        shared.callers.sweeper.call_once(|| drop(tokio::spawn(sweep(Arc::downgrade(shared)))));
        let mut known = shared.callers.known.lock();
        if known.len() >= shared.limits.callers && !known.contains_key(&identity) {
            let unused = known.iter().filter(|(_, known)| Arc::strong_count(known) == 1);
            let Some((oldest, _)) = unused.min_by_key(|(_, known)| known.times.lock().used) else {
                let most = shared.limits.callers;
                return Err(Problem::new(
                    Code::Limit,
                    format!("this server serves {most} callers: try another"),
                ));
            };
            let oldest = oldest.clone();
            known.remove(&oldest);
        }
        Ok(known.entry(identity).or_insert_with(|| Arc::new(new)).clone())
    }
}

fn identity_of(guest: &Guest) -> String {
    match guest {
        Guest::Token(token) => format!("token {}", token.expose()),
        Guest::Certificate(name) => format!("certificate {name}"),
        _ => String::new(),
    }
}

/// Requests the status of all servers, and returns the first verdict. Each client with a rule may read it.
async fn ask_servers(shared: &Shared, transport: &Arc<dyn Transport>) -> Result<(), Error> {
    let servers = shared.reception.servers();
    let ask = |server| cluster_status_over(transport.clone(), server);
    let mut answers: FuturesUnordered<_> = servers.iter().cloned().map(ask).collect();
    let tried = servers.iter().map(ToString::to_string).collect();
    let mut failure = Error::Unreachable { tried, reason: "no server has answered".into() };
    let give_up = Instant::now() + ADMISSION_WAIT;
    while let Ok(Some(answer)) = tokio::time::timeout_at(give_up, answers.next()).await {
        match answer {
            Ok(_) => return Ok(()),
            Err(denial @ Error::Denied(_)) => return Err(denial),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Closes idle handles and sessions, for as long as the gateway exists.
async fn sweep(gateway: Weak<Shared>) {
    loop {
        sleep(SWEEP).await;
        let Some(shared) = gateway.upgrade() else { return };
        let mut clients = Vec::new();
        shared.callers.known.lock().retain(|_, known| {
            clients.extend(known.client.lock().clone());
            Arc::strong_count(known) > 1 || known.times.lock().used.elapsed() < IDLE
        });
        clients.iter().for_each(|client| client.close_idle());
    }
}
