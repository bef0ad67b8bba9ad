//! Many clients, each with its own connection, session, lock and watch: their idle cost, and their failover.

use std::time::{Duration, Instant};

use harness::figures::Figures;
use harness::task::{Context as _, Result};
use rustix::process::{Resource, Signal, getrlimit};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::measure::machine::cpu_micros;
use crate::measure::text::figure;
use crate::measure::workers::{OPERATION_TIMEOUT, for_each};
use crate::peers::client::{Holder, Operator};
use crate::peers::cluster::Cluster;
use crate::peers::machine::Usage;
use crate::peers::outage::ready;

/// Open files that a process needs beside one for each client.
const SPARE_FILES: u64 = 1_000;
/// Pause between the last client's start and the idle time.
const SETTLE: Duration = Duration::from_secs(2);
/// Time between two questions for a new leader.
const POLL: Duration = Duration::from_millis(10);

pub(crate) struct Crowd<'a, 'b, C: Operator> {
    holders: Vec<C::Holder>,
    cluster: &'a mut Cluster<'b>,
}

impl<'a, 'b, C: Operator> Crowd<'a, 'b, C> {
    /// Starts clients, spread over the members that serve them. Without a `session_timeout`, each has its
    /// system's default.
    pub(crate) async fn gather(
        cluster: &'a mut Cluster<'b>,
        clients: usize,
        session_timeout: Option<Duration>,
    ) -> Result<Self> {
        let files = clients as u64 + SPARE_FILES;
        let is_allowed = getrlimit(Resource::Nofile).current.is_none_or(|limit| limit >= files);
        ensure!(is_allowed, "{files} open files are needed; raise `ulimit -Hn`, or lower --crowd-clients");
        let mut members = cluster.addresses();
        if C::Holder::MOVES_TO_LEADER {
            members = vec![members.remove(ready::<C>(cluster).await?)];
        }
        let join = move |number: usize| {
            let mut members = members.clone();
            let first = number % members.len();
            members.rotate_left(first);
            async move {
                let holder = C::Holder::join(members, format!("holder-{number}"), session_timeout).await;
                holder.context(format!("client {number} can't start"))
            }
        };
        let holders = for_each(0..clients, 64, join).await;
        let holders = cluster.check().and(holders)?;
        sleep(SETTLE).await;
        Ok(Crowd { holders, cluster })
    }

    /// Returns the processor time of all servers, in milliseconds per second, and a description.
    pub(crate) async fn idle(&mut self, length: Duration) -> Result<(f64, String)> {
        let clock = Clock::start(self.cluster.pids())?;
        sleep(length).await;
        self.cluster.check()?;
        let (servers, shares) = clock.shares()?;
        let lost = self.holders.iter_mut().map(Holder::has_lost).filter(|has_lost| *has_lost).count();
        ensure!(lost == 0, "{lost} idle clients have lost their locks; {shares}");
        Ok((servers, format!("ms/s; {shares}")))
    }

    /// Replaces the leader, and lets each client write once.
    pub(crate) async fn failover(self, change: Change) -> Result<Failover> {
        let Crowd { holders, cluster } = self;
        let leader = ready::<C>(cluster).await?;
        let mut followers = cluster.addresses();
        let old_leader = followers.remove(leader);
        let term = C::progress(&old_leader).await?.term;
        let mut survivors = cluster.pids();
        if change == Change::Kill {
            survivors.remove(leader);
        }
        let clock = Clock::start(survivors)?;
        let dials = dialed_connections()?;
        let elected = watch::Sender::new(false);
        let clients = holders.len();
        let begin = Instant::now();
        match change {
            Change::Kill => cluster.signal(leader, Signal::KILL)?,
            Change::HandOver => C::hand_over(&old_leader).await?,
        }
        // A signal takes a moment to stop all threads. The old leader must not answer a write.
        sleep(POLL).await;
        let mut writes = JoinSet::new();
        for mut holder in holders {
            let elected = elected.subscribe();
            writes.spawn(async move { (in_time(holder.write(elected)).await, Instant::now(), holder) });
        }
        let election = in_time(async {
            let address = new_leader::<C>(&followers).await;
            elected.send_replace(true);
            Ok((address, begin.elapsed()))
        });
        let (election, writes) = tokio::join!(election, writes.join_all());
        let (_, shares) = clock.shares()?;
        let dials = (dialed_connections()? - dials) / clients as f64;
        let mut figures = Figures::default();
        let mut checks = JoinSet::new();
        for (written, end, mut holder) in writes {
            figures.add(begin, end);
            checks.spawn(async move {
                let checked = if written.is_ok() { in_time(holder.confirm()).await } else { written };
                (checked, holder)
            });
        }
        let (checks, mut holders): (Vec<_>, Vec<_>) = checks.join_all().await.into_iter().unzip();
        let lapsed = holders.iter_mut().map(Holder::has_lost).filter(|has_lost| *has_lost).count();
        let problems = Vec::from_iter(checks.into_iter().filter_map(Result::err));
        let [first, p50] = [0.0, 0.5].map(|quantile| figure(figures.milliseconds(quantile)));
        let mut details = format!("ms; first {first}, p50 {p50}; {dials:.2} dials per client; {shares}");
        // An overloaded server may not answer, and the other figures matter most then.
        if let Ok((leader, seen)) = election
            && let Ok(progress) = C::progress(leader).await
        {
            details += &format!("; leader seen after {seen:.2?}, {} new terms", progress.term - term);
        }
        if let Some(problem) = problems.first() {
            details += &format!("; first failure: {problem}");
        }
        Ok(Failover { milliseconds: figures.milliseconds(1.0), lost: problems.len(), lapsed, details })
    }
}

/// How the leader is replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Kill,
    HandOver,
}

pub(crate) struct Failover {
    /// Time until the last write has ended.
    pub(crate) milliseconds: f64,
    /// Clients that have lost their session or watch, or have had no answer in time.
    pub(crate) lost: usize,
    /// Clients that can no longer rely on their lock, even if their session goes on.
    pub(crate) lapsed: usize,
    pub(crate) details: String,
}

async fn in_time<T>(operation: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(OPERATION_TIMEOUT, operation).await.context("no answer")?
}

/// Returns the number of TCP connections that all processes of this machine have dialled.
fn dialed_connections() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/net/snmp")?;
    let mut lines = text.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let (names, values) = lines.next().zip(lines.next()).ok_or("no counters of TCP")?;
    let (_, count) = names.zip(values).find(|(name, _)| *name == "ActiveOpens").ok_or("no ActiveOpens")?;
    Ok(count.parse()?)
}

/// Waits until one of the members leads, and returns its address.
async fn new_leader<C: Operator>(members: &[String]) -> &str {
    loop {
        for member in members {
            if C::is_leader(member).await.unwrap_or(false) {
                return member;
            }
        }
        sleep(POLL).await;
    }
}

/// Processor time of the servers, and of this process with its clients.
struct Clock {
    servers: Vec<u32>,
    begin: Instant,
    usage: Usage,
    own_micros: f64,
}

impl Clock {
    fn start(servers: Vec<u32>) -> Result<Self> {
        let own_micros = cpu_micros(&[std::process::id()])?;
        Ok(Clock { usage: Usage::now(&servers)?, servers, begin: Instant::now(), own_micros })
    }

    /// Returns the servers' milliseconds per second since the start, and all shares in words.
    fn shares(self) -> Result<(f64, String)> {
        let now = Clock::start(self.servers)?;
        let millis = (now.begin - self.begin).as_secs_f64() * 1e3;
        let usage = now.usage.per_operation(self.usage, millis);
        let servers = usage.servers_micros;
        let clients = (now.own_micros - self.own_micros) / millis;
        let idle = usage.percent(usage.idle_micros);
        Ok((servers, format!("servers {servers:.0} ms/s, clients {clients:.0} ms/s, {idle:.0} % idle")))
    }
}
