//! Measures a *crowd*: many clients that each have their own connection, session, lock and watch. The
//! measurements show what the clients cost while idle, and how they get through a failover.
//!
//! After the leader changes, each client writes to its key once. A client is *lost* if that write fails or
//! its watch misses the event. A guard is lost if the cluster didn't confirm its session in time. The clients
//! share the cores with the servers, so the times include their own work.
//!
//! etcd's clients poll for a new leader and retry immediately, instead of waiting for a forwarded write to
//! time out. With etcd's default leases, `--seconds` must be at least 2 for the idle cost to include a
//! keep-alive from every client.

pub(crate) mod holders;

use std::marker::PhantomData;
use std::process::Stdio;
use std::time::{Duration, Instant};

use clap::ValueEnum as _;
use harness::task::{Context as _, Result};
use rustix::process::{Resource, Signal, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use self::holders::{Order, Report};
use crate::measure::machine::{cpu_micros, resident_mib};
use crate::measure::text::figure;
use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::client::{Holder, Operator};
use crate::peers::cluster::Cluster;
use crate::peers::machine::Usage;
use crate::peers::outage::ready;
use crate::peers::security;

/// Clients that start at the same time, in all processes together.
const STARTING: usize = 16;
/// Open files that a process needs beside its connections.
const OTHER_FILES: usize = 1_000;
/// Maximum time until the connections have settled.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Time between two questions for a new leader.
const POLL: Duration = Duration::from_millis(10);

pub(crate) struct Crowd<'a, 'b, C: Operator> {
    processes: Vec<(Child, ChildStdin, Lines<BufReader<ChildStdout>>)>,
    clients: usize,
    /// Time without a new connection after which the crowd has settled.
    quiet: Duration,
    cluster: &'a mut Cluster<'b>,
    system: PhantomData<C>,
}

impl<'a, 'b, C: Operator> Crowd<'a, 'b, C> {
    /// Starts clients, spread over the members that serve them. Without a `session_timeout` in seconds, each has
    /// its system's default.
    pub(crate) async fn gather(
        cluster: &'a mut Cluster<'b>,
        clients: usize,
        processes: usize,
        session_timeout: Option<u64>,
        quiet: Duration,
    ) -> Result<Self> {
        let files = OTHER_FILES + clients;
        let is_allowed = getrlimit(Resource::Nofile).current.is_none_or(|limit| limit >= files as u64);
        ensure!(is_allowed, "{files} open files are needed; raise `ulimit -Hn`, or lower --crowd-clients");
        let mut members = cluster.addresses();
        if C::Holder::MOVES_TO_LEADER {
            members = vec![members.remove(ready::<C>(cluster).await?)];
        }
        let system = cluster.kind().to_possible_value().ok_or("the system has no name")?;
        let outstanding = STARTING.div_ceil(processes);
        // Together, the processes get the share of the cores that one would get. Each step weighs a fifth less.
        let niceness = (processes as f64).log(1.25).round().to_string();
        let per_process = clients.div_ceil(processes);
        let mut processes = Vec::new();
        for first in (0..clients).step_by(per_process) {
            let numbers = [first, per_process.min(clients - first), outstanding];
            let mut command = Command::new("nice");
            command.args(["-n", &niceness]).arg(std::env::current_exe()?);
            command.args(["holders", system.get_name()]).args(numbers.map(|number| number.to_string()));
            command.args(&members).args(session_timeout.map(|seconds| format!("--timeout={seconds}")));
            command.envs([security::shared_authority()]).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut child = command.kill_on_drop(true).spawn()?;
            let (input, output) = child.stdin.take().zip(child.stdout.take()).ok_or("no pipes")?;
            processes.push((child, input, BufReader::new(output).lines()));
        }
        let mut crowd = Crowd { processes, clients, quiet, cluster, system: PhantomData };
        let started = crowd.ask(Order::Look).await;
        crowd.cluster.check().and(started)?;
        crowd.settle().await?;
        Ok(crowd)
    }

    async fn order(&mut self, order: Order) -> Result<()> {
        let line = serde_json::to_string(&order)? + "\n";
        for (_, input, _) in &mut self.processes {
            input.write_all(line.as_bytes()).await?;
        }
        Ok(())
    }

    /// Returns the sum of all processes' next reports.
    async fn report(&mut self) -> Result<Report> {
        let mut sum = Report::default();
        for (.., output) in &mut self.processes {
            let line = output.next_line().await?.ok_or("a process with clients has ended")?;
            let Report { ends, problems, lapsed } = serde_json::from_str(&line)?;
            sum.ends.extend(ends);
            sum.problems.extend(problems);
            sum.lapsed += lapsed;
        }
        Ok(sum)
    }

    async fn ask(&mut self, order: Order) -> Result<Report> {
        self.order(order).await?;
        self.report().await
    }

    /// Waits until the members get no more connections.
    async fn settle(&mut self) -> Result<()> {
        let begin = Instant::now();
        let mut most = (0, begin);
        while most.1.elapsed() < self.quiet {
            ensure!(begin.elapsed() < SETTLE_TIMEOUT, "the members still get new connections");
            sleep(self.quiet / 4).await;
            self.cluster.check()?;
            let count = |pid| Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count());
            let files = self.cluster.pids().into_iter().map(count).sum::<Result<usize>>()?;
            // The members' own files come and go.
            if files > most.0 + self.clients / 200 {
                most = (files, Instant::now());
            }
        }
        Ok(())
    }

    fn clock(&self, servers: Vec<u32>) -> Result<Clock> {
        Clock::start(servers, self.processes.iter().filter_map(|(child, ..)| child.id()).collect())
    }

    /// Returns the processor time of all servers, in milliseconds per second, and a description.
    pub(crate) async fn idle(&mut self, length: Duration) -> Result<(f64, String)> {
        let clock = self.clock(self.cluster.pids())?;
        sleep(length).await;
        self.cluster.check()?;
        let (servers, shares) = clock.shares()?;
        let lost = self.ask(Order::Look).await?.lapsed;
        ensure!(lost == 0, "{lost} idle clients have lost their locks; {shares}");
        Ok((servers, format!("ms/s; {shares}")))
    }

    /// Returns the resident memory of all servers.
    pub(crate) fn memory_mib(&self) -> Result<f64> {
        self.cluster.pids().into_iter().map(resident_mib).sum()
    }

    /// Restarts the followers and then the leader, each after the connections have settled.
    pub(crate) async fn rolling_restart(&mut self) -> Result<Failover> {
        let leader = ready::<C>(self.cluster).await?;
        for follower in (0..self.cluster.pids().len()).filter(|member| *member != leader) {
            self.cluster.signal(follower, Signal::TERM)?;
            self.cluster.restart_member(follower).await?;
            self.settle().await?;
        }
        self.failover(Change::Restart).await
    }

    /// Replaces the leader, and lets each client write once.
    pub(crate) async fn failover(&mut self, change: Change) -> Result<Failover> {
        let leader = ready::<C>(self.cluster).await?;
        let mut followers = self.cluster.addresses();
        let old_leader = followers.remove(leader);
        let term = C::progress(&old_leader).await?.term;
        let mut survivors = self.cluster.pids();
        if matches!(change, Change::Kill | Change::Restart) {
            survivors.remove(leader);
        }
        let clock = self.clock(survivors)?;
        let dials = dialed_connections()?;
        let begin = now();
        match change {
            Change::None => followers.push(old_leader),
            Change::Kill => self.cluster.signal(leader, Signal::KILL)?,
            Change::HandOver => C::hand_over(&old_leader).await?,
            Change::Restart => {
                self.cluster.signal(leader, Signal::TERM)?;
                self.cluster.restart_member(leader).await?;
            }
        }
        // A signal takes a moment to stop all threads. The old leader must not answer a write.
        sleep(POLL).await;
        self.order(Order::Write).await?;
        let election = in_time(async { Ok((new_leader::<C>(&followers).await, now() - begin)) }).await;
        self.order(Order::Elected).await?;
        let Report { mut ends, mut problems, .. } = self.report().await?;
        let (_, shares) = clock.shares()?;
        let dials = (dialed_connections()? - dials) / self.clients as f64;
        let confirmed = self.ask(Order::Confirm).await?;
        problems.extend(confirmed.problems);

        ends.sort();
        let milliseconds = |position: usize| (ends[position] - begin).as_secs_f64() * 1e3;
        let [first, p50] = [0, ends.len() / 2].map(|position| figure(milliseconds(position)));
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
        let milliseconds = milliseconds(ends.len() - 1);
        Ok(Failover { milliseconds, lost: problems.len(), lapsed: confirmed.lapsed, details })
    }
}

/// How the leader is replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Kill,
    HandOver,
    /// It gets SIGTERM, and starts again.
    Restart,
    /// It stays, and only gets the writes of all clients at once.
    None,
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

/// Reads a clock that all processes share.
fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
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

/// Processor time of the servers, and of the clients.
struct Clock {
    servers: Vec<u32>,
    clients: Vec<u32>,
    begin: Instant,
    usage: Usage,
    client_micros: f64,
}

impl Clock {
    fn start(servers: Vec<u32>, clients: Vec<u32>) -> Result<Self> {
        let client_micros = cpu_micros(&clients)?;
        Ok(Clock { usage: Usage::now(&servers)?, servers, clients, begin: Instant::now(), client_micros })
    }

    /// Returns the servers' milliseconds per second since the start, and all shares in words.
    fn shares(self) -> Result<(f64, String)> {
        let now = Clock::start(self.servers, self.clients)?;
        let millis = (now.begin - self.begin).as_secs_f64() * 1e3;
        let usage = now.usage.per_operation(self.usage, millis);
        let servers = usage.servers_micros;
        let clients = (now.client_micros - self.client_micros) / millis;
        let idle = usage.percent(usage.idle_micros);
        Ok((servers, format!("servers {servers:.0} ms/s, clients {clients:.0} ms/s, {idle:.0} % idle")))
    }
}
