//! `cargo xtask powercut`: simulates power cuts by repeatedly forcing a file system to shut down while
//! servers are using it.
//!
//! Two clusters under load keep their data on the file system. One has three servers. The other has a single
//! server, so nothing can replace any data that it loses. A cut hits all servers at a random moment, which
//! may be during normal work, a snapshot, a first start, or the recovery from the previous cut. The file
//! system keeps all synced data, plus whatever unsynced data it happened to write.
//!
//! An in-memory disk writes either all of a batch or none of it, so the task creates torn writes itself (see
//! `tearing`). In a random half of the rounds, it delays each sync and lets only some of the unsynced sectors
//! reach the disk.

mod tearing;

use std::time::{Duration, Instant};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process_group};

use super::disk::{Disk, Journal};
use super::{BUSY_FILES, Site, strace};
use crate::server;
use crate::task::{Context as _, End, Result};

/// Cuts between two lines of progress.
const LINE: u64 = 20;
/// Size of the file system.
const MEGABYTES: u64 = 128;
/// Writers of each cluster.
const WRITERS: u64 = 16;
/// Delay of each sync in rounds that tear a batch.
const LATE: Duration = Duration::from_millis(8);
/// From this number of cuts on, at least one must have torn a batch.
const TORN: u64 = 200;
/// Mount options. Each set has its own ways to lose what was not synced.
const MOUNTS: [&str; 4] = ["data=ordered", "data=writeback", "nodelalloc", "noauto_da_alloc,commit=1"];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of power cuts
    #[arg(long, default_value_t = 200)]
    cuts: u64,
    #[command(flatten)]
    options: server::Options,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<End> {
    if let Err(why) = Disk::probe() {
        return Ok(End::Skipped(why.to_string()));
    }
    let disk = Disk::make(MEGABYTES)?;
    let executable = arguments.options.executable()?;
    let mut sites = Vec::new();
    for servers in [3, 1] {
        let mut site = Site::prepare(&executable, servers, BUSY_FILES, WRITERS)?;
        site.cluster.keep_data_in(&disk.mounted().join(format!("of-{servers}")));
        sites.push(site);
    }
    println!("powercut: {} cuts, seed {}: {}", arguments.cuts, arguments.options.seed, executable.display());
    let tears = strace::probe().inspect_err(|why| println!("powercut: no batch is torn: {why}")).is_ok();
    let mut ended = cuts(arguments, &disk, &mut sites, tears).await;
    for site in sites {
        ended = site.stop(ended).await;
    }
    // No server uses the disk any more. After a last cut it is not mounted.
    let _ = disk.unmount();
    ended
}

/// Kills the process group of each server. If strace alone is killed while it starts, it leaves a stopped
/// child behind.
async fn kill_with_strace(site: &mut Site) -> Result<()> {
    for group in site.cluster.pids().into_iter().filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
        kill_process_group(group, Signal::KILL)?;
    }
    Ok(site.cluster.kill_all().await?)
}

async fn cuts(arguments: &Arguments, disk: &Disk, sites: &mut [Site], tears: bool) -> Result<End> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(arguments.options.seed);
    let begin = Instant::now();
    let mut in_recovery = 0;
    let mut tearing = 0;
    let mut torn = 0;
    for number in 1..=arguments.cuts {
        let tear = tears && random.random_bool(0.5);
        let under = if tear { strace::delaying(LATE) } else { Vec::new() };
        for site in sites.iter_mut() {
            site.start(&under)?;
        }
        // Some cuts hit servers that have never run, or that still recover from the last cut.
        if random.random_bool(0.25) {
            in_recovery += 1;
            tokio::time::sleep(Duration::from_millis(random.random_range(0..250))).await;
        } else {
            for site in sites.iter_mut() {
                site.check(number % LINE == 0).await.context(format!("after cut {}", number - 1))?;
            }
            tokio::time::sleep(Duration::from_millis(random.random_range(0..600))).await;
        }
        let mut sectors = Vec::new();
        if tear {
            tearing += 1;
            for site in sites.iter_mut() {
                kill_with_strace(site).await?;
                for server in 0..site.cluster.size() {
                    sectors.extend(tearing::half(&site.cluster.directory(server), &mut random)?);
                }
            }
        }
        disk.cut(if random.random_bool(0.75) { Journal::Lost } else { Journal::Written })?;
        for site in sites.iter_mut() {
            site.cluster.kill_all().await?;
        }
        disk.unmount()?;
        for (place, bytes) in &sectors {
            disk.put(*place, bytes)?;
        }
        disk.mount(MOUNTS[random.random_range(0..MOUNTS.len())])?;
        for Site { cluster, .. } in sites.iter() {
            for server in 0..cluster.size() {
                let found = tearing::inspect(&cluster.directory(server)).context(format!("cut {number}"))?;
                torn += u64::from(found.is_some_and(|(report, _)| report.torn.is_some()));
            }
        }
        if number % LINE == 0 {
            let writes = acknowledged(sites);
            let time = begin.elapsed();
            println!("powercut: {number} cuts, {writes} acknowledged writes, {torn} torn ends, {time:.0?}");
        }
    }
    for site in sites.iter_mut() {
        site.start(&[])?;
        site.check(true).await.context("at the end")?;
    }
    let sessions: u64 = sites.iter().map(|site| site.load.counts().sessions).sum();
    let cuts = arguments.cuts;
    let writes = acknowledged(sites);
    let time = begin.elapsed();
    println!("{cuts} power cuts: {writes} acknowledged writes, 0 lost ({sessions} sessions; {time:.0?})");
    println!("  {torn} starts on a torn end, after {tearing} cuts that were to tear a batch");
    println!("  {in_recovery} cuts right after a start");
    ensure!(writes > 0, "no write was acknowledged, so the cuts have shown nothing");
    ensure!(!tears || cuts < TORN || torn > 0, "no start found a torn batch, so that is not tested");
    Ok(End::Passed)
}

fn acknowledged(sites: &[Site]) -> u64 {
    sites.iter().map(|site| site.load.acknowledged()).sum()
}
