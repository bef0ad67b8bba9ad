//! `cargo xtask bench members`: writes while members are added and removed. No write may be lost.

use std::path::Path;
use std::time::{Duration, Instant};

use atomix_cli::cluster::{Cluster, Entry};
use harness::load::{Load, VALUE, WAIT, Writes};
use harness::server::{atomix, finish};
use harness::task::Result;

use super::table::{Row, print_table};

const WRITERS: u64 = 64;
/// Time without a change, between two changes.
const STEADY: Duration = Duration::from_secs(3);
/// Time after a command in which its effects are still measured.
const AFTER: Duration = Duration::from_secs(1);

struct Members<'a> {
    executable: &'a Path,
    /// Many writers that share a session, and one writer with its own.
    loads: [Load; 2],
    rows: Vec<Row>,
}

/// Measures. Returns whether every member has all acknowledged writes.
pub(super) async fn run(cluster: &mut Cluster, executable: &Path) -> Result<bool> {
    println!("members: three server processes, fsync on");
    println!("{WRITERS} puts of {} B in flight, and one writer that writes one after another", VALUE.start);
    let load = |path, writers| Load::on(cluster, path, Writes::new(writers, 50, VALUE));
    let loads = [load("/bench/members", WRITERS), load("/bench/members/one", 1)];
    let mut members = Members { executable, loads, rows: Vec::new() };
    members.figures("(warming up)", None, STEADY).await?;
    members.rows.clear();
    members.figures("3 members, nothing changes", None, STEADY).await?;
    for what in ["4th added", "5th added"] {
        let server = cluster.add_server(Entry::Waits)?;
        members.command(cluster, what, &format!("add {}", cluster.addresses()[server])).await?;
    }
    members.figures("5 members, nothing changes", None, STEADY).await?;
    let leader = cluster.leader(WAIT).await?;
    members.remove(cluster, "leader removed: 4", leader).await?;
    let leader = cluster.leader(WAIT).await?;
    let other = (0..cluster.size()).find(|server| *server != leader && cluster.pid(*server).is_some());
    members.remove(cluster, "follower removed: 3", other.ok_or("no follower runs")?).await?;
    members.command(cluster, "leadership transferred", "transfer").await?;
    members.figures("3 members, nothing changes", None, STEADY).await?;
    let Members { mut loads, rows, .. } = members;
    for load in &mut loads {
        load.stop().await;
    }
    print_table(&rows);
    let [many, one] = loads.each_ref().map(Load::counts);
    println!("refused {}, unknown {}", many.refused + one.refused, many.unknown + one.unknown);
    for server in (0..cluster.size()).filter(|server| cluster.pid(*server).is_some()) {
        cluster.caught_up(server, WAIT).await?;
        let address = &cluster.addresses()[server];
        for load in &loads {
            load.check_at(address).await?;
        }
        println!("{address}: 0 missing");
    }
    let acknowledged = many.acknowledged + one.acknowledged;
    println!("acknowledged {acknowledged}, lost 0");
    Ok(acknowledged > 0)
}

impl Members<'_> {
    /// Adds a row with the figures since the last one, after some more time.
    async fn figures(&mut self, what: &str, command: Option<Duration>, more: Duration) -> Result<()> {
        tokio::time::sleep(more).await;
        let one = self.loads[1].figures().await?;
        let mut all = self.loads[0].figures().await?;
        all.merge(&one);
        self.rows.push(vec![
            ("step", what.into()),
            ("command ms", command.map_or("-".into(), |took| took.as_millis().to_string())),
            ("seconds", format!("{:.1}", all.time.as_secs_f64())),
            ("puts/s", format!("{:.0}", all.rate())),
            ("p50 ms", format!("{:.2}", all.milliseconds(0.5))),
            ("p99 ms", format!("{:.2}", all.milliseconds(0.99))),
            ("longest pause ms", one.longest_pause.as_millis().to_string()),
        ]);
        Ok(())
    }

    /// Runs `atomix member`, and adds a row.
    async fn command(&mut self, cluster: &Cluster, what: &str, line: &str) -> Result<()> {
        let took = member(self.executable, cluster, line).await?;
        self.figures(what, Some(took), AFTER).await
    }

    /// Removes a member, and ends its process.
    async fn remove(&mut self, cluster: &mut Cluster, what: &str, server: usize) -> Result<()> {
        let id = cluster.status(server).await.and_then(|status| status.server).ok_or("a member has no id")?;
        self.command(cluster, what, &format!("remove {id}")).await?;
        Ok(cluster.kill(server).await?)
    }
}

/// Runs `atomix member`, prints its output, and returns how long it took.
pub(super) async fn member(executable: &Path, cluster: &Cluster, line: &str) -> Result<Duration> {
    let mut command = atomix(executable, &cluster.addresses(), &format!("member {line} --timeout 60s"));
    let begin = Instant::now();
    let (code, out, err) = finish(&mut command).await?;
    println!("atomix member {line}: {} ms", begin.elapsed().as_millis());
    for line in err.lines().chain(out.lines()) {
        println!("  {line}");
    }
    ensure!(code == Some(0), "`atomix member {line}` ended with {code:?}");
    Ok(begin.elapsed())
}
