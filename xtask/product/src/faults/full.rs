//! `cargo xtask full-disk`: fills the disks of three servers under load, and then frees the space again.
//!
//! The task covers three situations:
//!
//! - One disk is full. The other servers must keep working, and one of them must take over if the full server
//!   was the leader.
//! - All disks are full. Commands must be rejected as *not done* for lack of space, queries must still work,
//!   and no server may be ready. This must also hold after a restart on full disks.
//! - All disks are full, and the servers have only a small reserve of space. If rejected commands use up the
//!   reserve, no server can write anything, and the cluster loses its leader. The task reports whether this
//!   happened, but doesn't require it.
//!
//! Once space is available again, the cluster must recover automatically, without a restart.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use atomix::Status;
use atomix_cli::cluster::until;
use atomix_cli::exit::Exit;
use harness::load::{WAIT, wait_for};
use tokio::task::JoinSet;

use super::disk::Disk;
use super::{BUSY_FILES, PROOF_OF_PROGRESS, Site};
use crate::server::{self, atomix, finish};
use crate::task::{Context as _, End, Result};

/// Size of each server's file system.
const MEGABYTES: u64 = 24;
/// Options with which a leader can log the refusals of a whole round. The reserve is one segment, and refusals
/// may use 1/32 of the log size that makes a snapshot due. Beyond that, writers wait until their timeout.
const AMPLE: &str = "--segment-bytes 1000000 --snapshot-log-bytes 4000000";
const WRITERS: u64 = 4;
/// The file that takes the room of a disk.
const FILLER: &str = "filler";
/// Length of the pieces that fill a disk. The last pieces are shorter.
const PIECE: usize = 64 << 10;
/// Longest time for which writers are refused on small reserves.
const REFUSED: Duration = Duration::from_secs(10);
/// Time between two attempts to fill the room that a server has given back.
const REFILL: Duration = Duration::from_millis(10);
/// Longest time until a server that lacks room reports it.
const FILLS: Duration = Duration::from_secs(20);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of rounds, each with one and with all disks full
    #[arg(long, default_value_t = 2)]
    rounds: u64,
    #[command(flatten)]
    options: server::Options,
}

/// Three servers, each with a disk of its own.
struct Servers {
    executable: PathBuf,
    site: Site,
    disks: Vec<Disk>,
    /// Tasks that take the room on the disks of these servers.
    fillers: BTreeMap<usize, JoinSet<()>>,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<End> {
    if let Err(why) = Disk::probe() {
        return Ok(End::Skipped(why.to_string()));
    }
    let executable = arguments.options.executable()?;
    let begin = Instant::now();
    let mut acknowledged = 0;
    let mut refused = 0;
    for files in [AMPLE, BUSY_FILES] {
        let mut servers = Servers::start(&executable, files)?;
        let ended =
            if files == AMPLE { servers.rounds(arguments.rounds).await } else { servers.used_up().await };
        servers.fillers.clear();
        acknowledged += servers.site.load.acknowledged();
        refused += servers.site.load.counts().full;
        servers.site.stop(ended).await?;
    }
    println!("{} rounds of full disks, and reserves used up ({:.0?})", arguments.rounds, begin.elapsed());
    println!("  {acknowledged} acknowledged writes, 0 lost; {refused} refused for want of room, 0 done");
    Ok(End::Passed)
}

impl Servers {
    fn start(executable: &Path, files: &str) -> Result<Self> {
        let disks = (0..3).map(|_| Disk::make(MEGABYTES)).collect::<Result<Vec<_>>>()?;
        let mut site = Site::prepare(executable, disks.len(), files, WRITERS)?;
        for (server, disk) in disks.iter().enumerate() {
            let data = disk.mounted().join("data");
            fs::create_dir(&data)?;
            symlink(data, site.cluster.directory(server))?;
        }
        site.start(&[])?;
        Ok(Servers { executable: executable.into(), site, disks, fillers: BTreeMap::new() })
    }

    /// Lets refusals use up small reserves, so that no server can write anything, not even a vote.
    async fn used_up(&mut self) -> Result<()> {
        self.site.load.progress(PROOF_OF_PROGRESS).await?;
        for server in 0..3 {
            self.fill(server)?;
        }
        let no_leader = until("all servers to stop leading", REFUSED, async || {
            let statuses = self.site.cluster.statuses().await;
            statuses.iter().flatten().all(|status| status.role != "leader").then_some(())
        });
        let led = if no_leader.await.is_ok() { "no server led any more" } else { "they lasted" };
        let refused = self.site.load.counts().full;
        println!("full-disk: small reserves, {refused} refused writes: {led}");
        for server in 0..3 {
            self.empty(server)?;
        }
        self.recovered().await
    }

    async fn rounds(&mut self, times: u64) -> Result<()> {
        self.site.load.progress(PROOF_OF_PROGRESS).await?;
        for round in 1..=times {
            for (role, offset) in [("leader", 0), ("follower", 1)] {
                let victim = (self.site.cluster.leader(WAIT).await? + offset) % 3;
                self.one(victim).await.context(format!("round {round}, a {role}'s disk"))?;
            }
            self.all().await.context(format!("round {round}, all disks"))?;
            self.all_started_again().await.context(format!("round {round}, started on full disks"))?;
        }
        Ok(())
    }

    /// One full disk: the other servers go on.
    async fn one(&mut self, victim: usize) -> Result<()> {
        self.fill(victim)?;
        self.reports(victim, "its full disk", |status| status.full && !status.is_ready()).await?;
        self.reports(victim, "that it does not lead", |status| status.role != "leader").await?;
        self.site.load.progress(PROOF_OF_PROGRESS).await?;
        self.site.load.check().await?;
        self.empty(victim)?;
        self.recovered().await
    }

    /// All disks full: commands are refused, and queries are answered.
    async fn all(&mut self) -> Result<()> {
        let pids = [0, 1, 2].map(|server| self.site.cluster.pid(server));
        for server in 0..3 {
            self.fill(server)?;
        }
        self.read_only().await?;
        for server in 0..3 {
            self.empty(server)?;
        }
        self.recovered().await?;
        let after = [0, 1, 2].map(|server| self.site.cluster.pid(server));
        if pids == after { Ok(()) } else { Err("a server has ended and was started again".into()) }
    }

    /// As [`Servers::all`], but the servers are killed and start on full disks. Then one disk after the other
    /// has room again.
    async fn all_started_again(&mut self) -> Result<()> {
        for server in 0..3 {
            self.fill(server)?;
        }
        self.read_only().await?;
        for server in 0..3 {
            self.site.cluster.kill(server).await?;
            self.site.cluster.start_server(server)?;
        }
        self.read_only().await?;
        // One server with room is no majority: the cluster still refuses commands.
        self.empty(0)?;
        self.reports(0, "a disk with room", |status| !status.full).await?;
        self.refused().await?;
        self.empty(1)?;
        self.site.load.progress(PROOF_OF_PROGRESS).await?;
        self.empty(2)?;
        self.recovered().await
    }

    /// Waits until a command is refused for want of room.
    async fn refused(&self) -> Result<()> {
        let before = self.site.load.counts().full;
        wait_for("a write to be refused", || (self.site.load.counts().full > before).then_some(())).await
    }

    /// Checks that commands are refused, and queries are answered. A server that compacts its log may get a
    /// segment back, and take commands until that is used up. Then the check starts again.
    async fn read_only(&mut self) -> Result<()> {
        let begin = Instant::now();
        loop {
            let full = self.two_full().await?;
            self.refused().await?;
            self.site.load.check().await?;
            let taken = self.site.load.acknowledged();
            match self.refused_by_hand(full).await {
                Ok(false) => ensure!(begin.elapsed() <= FILLS, "`atomix map put` succeeds, time and again"),
                Err(_) if self.site.load.acknowledged() > taken && begin.elapsed() <= FILLS => {}
                ended => return ended.map(drop),
            }
        }
    }

    /// Waits until two servers report full disks, and returns one of them. Then no command is taken, even if
    /// the third server has room.
    async fn two_full(&self) -> Result<usize> {
        let two = until("two servers to report full disks", FILLS, async || {
            let statuses = self.site.cluster.statuses().await;
            let full = |status: &Status| status.full && !status.is_ready() && status.leader.is_some();
            (0..3).filter(|server| statuses[*server].as_ref().is_some_and(full)).nth_back(1)
        });
        Ok(two.await?)
    }

    /// Checks with `atomix` that a put is refused for want of room, a read is answered, and a server reports
    /// its full disk. Returns false if the put was done.
    async fn refused_by_hand(&self, full: usize) -> Result<bool> {
        let all = self.site.cluster.addresses();
        let run = async |servers, line| finish(&mut atomix(&self.executable, servers, line)).await;
        let (code, _, err) = run(&all, "map put /by-hand key value --timeout 2s").await?;
        if code == Some(0) {
            return Ok(false);
        }
        let refused = code == Some(Exit::Refused as i32) && err.contains("full");
        ensure!(refused, "`atomix map put` ended with {code:?}: {err}");
        let (code, _, err) = run(&all, "map list /by-hand --timeout 5s").await?;
        ensure!(code == Some(0), "`atomix map list` ended with {code:?}: {err}");
        let (_, status, _) = run(&all[full..=full], "status --json").await?;
        let reported = status.contains("\"ready\": false") && status.contains("\"full\": true");
        ensure!(reported, "`atomix status` does not report the full disk: {status}");
        Ok(true)
    }

    /// Checks that the cluster has recovered by itself, with all acknowledged writes at every server.
    async fn recovered(&mut self) -> Result<()> {
        for server in 0..3 {
            self.reports(server, "that it is ready", Status::is_ready).await?;
        }
        self.site.load.progress(PROOF_OF_PROGRESS).await?;
        self.site.load.check().await?;
        for server in 0..3 {
            self.site.check_at(server).await?;
        }
        Ok(())
    }

    /// Waits until a server's status is as expected.
    async fn reports(&mut self, server: usize, what: &str, expected: impl Fn(&Status) -> bool) -> Result<()> {
        let cluster = &mut self.site.cluster;
        let what = format!("server {} to report {what}", server + 1);
        let reported = until(&what, FILLS, async || cluster.status(server).await.filter(&expected)).await;
        reported.map(drop).map_err(|late| format!("{late}; ended: {:?}", cluster.has_ended(server)).into())
    }

    /// Takes all room on a server's disk, also the room that the server gives back.
    fn fill(&mut self, server: usize) -> Result<()> {
        let mut file = File::create(self.disks[server].mounted().join(FILLER))?;
        let mut fill = move || {
            let mut piece = &[0x55; PIECE][..];
            while !piece.is_empty() {
                // A failed write may have written a part of the piece.
                if file.write_all(piece).is_err() {
                    piece = &piece[..piece.len() / 2];
                }
            }
        };
        fill();
        self.fillers.entry(server).or_default().spawn(async move {
            loop {
                tokio::time::sleep(REFILL).await;
                fill();
            }
        });
        Ok(())
    }

    fn empty(&mut self, server: usize) -> Result<()> {
        self.fillers.remove(&server);
        Ok(fs::remove_file(self.disks[server].mounted().join(FILLER))?)
    }
}
