//! Runs one round of the comparison on one system.
//!
//! Each transaction compares the values of two random keys and overwrites both. Every write stores the same
//! value, so the conditions must hold, and an earlier transaction checks that the system rejects a false one.
//! ZooKeeper's `multi` can't compare values.
//!
//! During a failover, one client on each follower starts a write every 2 ms. The row `million` fills a single
//! server once, and then kills and restarts it three times with its files in the page cache.

use std::time::{Duration, Instant};

use clap::ValueEnum as _;
use harness::task::Result;
use rustix::process::Signal;

use super::Options;
use super::report::Sample;
use super::row::Row;
use crate::measure::machine;
use crate::measure::text::figure;
use crate::peers::client::Client;
use crate::peers::cluster::Cluster;
use crate::peers::load::{Audience, ClosedLoop, KEYS, VALUE_BYTES, age, and_close, connect, fill, verify};
use crate::peers::machine::ThreadTimes;
use crate::peers::outage::{failover, ready};
use crate::peers::slow;
use crate::peers::system::{Kind, System};

const WATCHERS: Audience = Audience::Watchers(1_000);
const SUBSCRIBERS: Audience = Audience::Subscribers { subscribers: 1_000, connections: 50 };
pub(super) const WARM_UP: Duration = Duration::from_secs(1);
/// Writes before the first load, while the JVM compiles ZooKeeper. Loads of less than 2.5 s get less.
const JVM_WARM_UP: Duration = Duration::from_secs(10);
/// Maximum number of starts or failovers in a round.
const TRIALS: usize = 5;
/// Pause between the fill and the reading of resident memory.
const SETTLE: Duration = Duration::from_secs(2);
const COLD_STARTS: usize = 3;

pub(super) struct Round<'a> {
    pub(super) options: &'a Options,
    pub(super) system: &'a System,
    pub(super) number: u32,
    pub(super) samples: &'a mut Vec<Sample>,
}

impl<'a> Round<'a> {
    /// Measures the rows that need only a client.
    pub(super) async fn run<C: Client>(&mut self) {
        let mut shared = None;
        for &row in Row::value_variants() {
            let measured = match row {
                _ if !self.wants(row) => continue,
                _ if row.has_crowd() => continue,
                Row::Steady | Row::Snapshot | Row::CatchUp | Row::Members => continue,
                Row::Kill | Row::Freeze | Row::Start | Row::Million => {
                    // These rows start clusters of their own.
                    drop(shared.take());
                    if row == Row::Million { self.million::<C>().await } else { self.outages::<C>(row).await }
                }
                _ => self.load::<C>(&mut shared, row).await,
            };
            self.record_failure(row, measured);
        }
    }

    pub(super) fn record_failure(&mut self, row: Row, measured: Result<()>) {
        if let Err(problem) = measured {
            self.record(row, None, &problem.to_string());
            for &further in row.further() {
                self.record(further, None, &problem.to_string());
            }
        }
    }

    pub(super) fn wants(&self, row: Row) -> bool {
        let rounds = if row == Row::Million { self.options.million_rounds } else { self.options.rounds };
        let offered = match self.system.kind {
            Kind::Atomix => true,
            Kind::Secure | Kind::Threads => row.is_plain_write() || row.has_crowd() || row == Row::Read,
            _ if matches!(row, Row::Set256 | Row::HandOver | Row::Rolling | Row::Burst | Row::Members) => {
                false
            }
            Kind::SecureEtcd => row.is_plain_write() || matches!(row, Row::Read | Row::Crowd),
            Kind::Floor => row.has_floor(),
            // Its `multi` can't compare values.
            Kind::ZooKeeper => row != Row::Txn,
            Kind::Gateway => !matches!(row, Row::Steady | Row::Snapshot | Row::CatchUp | Row::Crowd),
            Kind::Etcd => true,
        };
        offered && self.number <= rounds && self.options.wants(row)
    }

    pub(super) fn record(&mut self, row: Row, value: Option<f64>, details: &str) {
        let name = format!("{row:?}").to_lowercase();
        let shown = value.map_or("FAILED".into(), figure);
        eprintln!("round {} {:<9} {name:<11} {shown:>8}  {details}", self.number, self.system.name);
        self.samples.push((row, value));
    }

    pub(super) async fn fresh<C: Client>(&self, members: usize) -> Result<Cluster<'a>> {
        let mut cluster = Cluster::start(self.system, members, &self.options.data)?;
        let leader = ready::<C>(&mut cluster).await?;
        C::prepare(&cluster.addresses()[leader]).await?;
        Ok(cluster)
    }

    /// Returns how many of three members accept clients.
    fn serving(&self) -> usize {
        if self.system.kind == Kind::Floor { 1 } else { 3 }
    }

    pub(super) async fn filled<C: Client>(&self, is_slow: bool) -> Result<Cluster<'a>> {
        let start = if is_slow { Cluster::start_slow } else { Cluster::start };
        let mut cluster = start(self.system, 3, &self.options.data)?;
        let leader = ready::<C>(&mut cluster).await?;
        C::prepare(&cluster.addresses()[leader]).await?;
        fill::<C>(&cluster.addresses()[..self.serving()], 0..KEYS, VALUE_BYTES, 128).await?;
        Ok(cluster)
    }

    async fn warm<C: Client>(&self, is_slow: bool) -> Result<Cluster<'a>> {
        let cluster = self.filled::<C>(is_slow).await?;
        if self.system.kind == Kind::ZooKeeper {
            let length = JVM_WARM_UP.min(4 * self.options.seconds);
            // With delay, the same number of writes needs more workers.
            let workers = if is_slow { 512 } else { 64 };
            let load = ClosedLoop { workers, warm_up: Duration::ZERO, length, servers: Vec::new() };
            load.writes(&connect::<C>(&cluster.addresses(), 8).await?, KEYS, VALUE_BYTES).await?;
        }
        Ok(cluster)
    }

    /// Measures a load on the shared cluster. After a failure, the next load gets a fresh cluster.
    async fn load<C: Client>(&mut self, shared: &mut Option<Cluster<'a>>, row: Row) -> Result<()> {
        let workers = row.outstanding();
        let kept = shared.take().filter(|cluster| cluster.is_slow() == row.is_slow());
        let delays = if row.is_slow() { Some(slow::describe(&self.options.data).await?) } else { None };
        let mut cluster = match kept {
            Some(cluster) => cluster,
            None => self.warm::<C>(row.is_slow()).await?,
        };
        let leader = ready::<C>(&mut cluster).await?;
        let all = cluster.addresses();
        if self.system.kind.is_native() && !row.is_slow() && row != Row::Young && !cluster.is_aged {
            and_close(age::<C>(&all[leader], self.options.warm_writes)).await?;
            cluster.is_aged = true;
        }
        let length = self.options.seconds;
        // A warm-up would hide the first stalls of a young log.
        let warm_up = if row == Row::Young { Duration::ZERO } else { WARM_UP.min(length) };
        let load = ClosedLoop { workers, warm_up, length, servers: cluster.pids() };
        let at_leader = || connect::<C>(&all[leader..=leader], self.options.connections(workers));
        let measure = async {
            match row {
                Row::Lock => load.locks::<C>(&all).await,
                Row::Watch => load.fan_out::<C>(&all[..self.serving()], WATCHERS).await,
                Row::Topic => load.fan_out::<C>(&all, SUBSCRIBERS).await,
                Row::Txn => load.transactions(&at_leader().await?).await,
                Row::Set256 => load.sets(&at_leader().await?).await,
                Row::Read64 | Row::Read => load.reads(&at_leader().await?).await,
                Row::Mix => load.mix(&at_leader().await?).await,
                _ => load.writes(&at_leader().await?, KEYS, VALUE_BYTES).await,
            }
        };
        let syncs = cluster.delayed_syncs()?;
        let threads = ThreadTimes::now(load.servers[leader])?;
        let measured = and_close(measure).await;
        let measured = cluster.check().and(measured)?;
        let value = if row.is_rate() { measured.figures.rate() } else { measured.figures.milliseconds(0.5) };
        let details = match delays {
            Some(delays) => format!(
                "{measured}; {delays}, {}",
                slow::check(&measured.figures, &syncs, &cluster.delayed_syncs()?)?
            ),
            None => measured.to_string(),
        };
        self.record(row, Some(value), &details);
        for &further in row.further() {
            if let Some(quantile) = further.quantile() {
                self.record(further, Some(measured.figures.milliseconds(quantile)), "ms");
            }
        }
        if row == Row::Write256 {
            self.record(Row::ServersTime, Some(measured.cost.servers_micros), "µs");
            self.record(Row::MachineTime, Some(measured.cost.busy_micros), "µs");
            self.record(
                Row::BusiestThread,
                Some(ThreadTimes::now(load.servers[leader])?.busiest_percent(&threads)),
                "%",
            );
        }
        *shared = Some(cluster);
        Ok(())
    }

    /// Repeats a start or a failover, each time on a fresh cluster.
    async fn outages<C: Client>(&mut self, row: Row) -> Result<()> {
        let end = Instant::now() + 2 * self.options.seconds;
        for _ in (0..TRIALS).take_while(|trial| *trial == 0 || Instant::now() < end) {
            let (pause, details) = if row == Row::Start {
                (self.fresh::<C>(3).await?.started.elapsed(), "ms".into())
            } else {
                let signal = if row == Row::Kill { Signal::KILL } else { Signal::STOP };
                let mut cluster = self.filled::<C>(false).await?;
                let (pause, failed) = failover::<C>(&mut cluster, signal).await?;
                (pause, format!("ms; {failed} probes failed meanwhile"))
            };
            self.record(row, Some(pause.as_secs_f64() * 1e3), &details);
        }
        Ok(())
    }

    /// Fills one member, reads its memory, and then kills and restarts it. Its files stay in the page cache.
    async fn million<C: Client>(&mut self) -> Result<()> {
        let mut cluster = self.fresh::<C>(1).await?;
        let keys = self.options.million_keys;
        let start = Instant::now();
        fill::<C>(&cluster.addresses(), 0..keys, VALUE_BYTES, 512).await?;
        let details = format!("MiB; filled at {}/s", figure(keys as f64 / start.elapsed().as_secs_f64()));
        tokio::time::sleep(SETTLE).await;
        self.record(Row::Million, Some(machine::resident_mib(cluster.pids()[0])?), &details);
        for _ in 0..COLD_STARTS {
            cluster.restart()?;
            ready::<C>(&mut cluster).await?;
            let time = cluster.started.elapsed();
            let mib = machine::resident_mib(cluster.pids()[0])?;
            verify::<C>(&cluster.addresses()[0], keys).await?;
            self.record(Row::ColdStart, Some(time.as_secs_f64()), &format!("s; then {mib:.0} MiB"));
        }
        Ok(())
    }
}
