//! `soak BINARY MINUTES`: checks for memory leaks in a real server, and in a service that uses every type of
//! handle. `BINARY` is the path to the server's binary.
//!
//! The service makes bursts of calls and cancels calls at arbitrary points. The leader changes every 30
//! seconds, either because it is killed or through a leadership transfer. Restarting a server would hide a
//! leak, so one server is never killed. It regularly becomes the leader, and then transfers leadership away.

#![forbid(unsafe_code)]

mod service;

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use atomix_cli::cluster::Cluster;
use tokio::time::sleep;

use crate::service::Service;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Time between two samples of memory, and between two changes of the leader.
const STEP: Duration = Duration::from_secs(30);
/// Samples in five minutes. The first such period is the warm-up.
const PERIOD: usize = 10;
/// The server that is never killed.
const SPARED: usize = 0;
/// Memory is flat if the median of the last period exceeds that of the second by at most this factor.
const FLAT: f64 = 1.15;

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    let result = match arguments[..] {
        [binary, minutes] if let Ok(minutes) = minutes.parse::<usize>() => {
            soak(Path::new(binary), 2 * minutes).await
        }
        _ => {
            eprintln!("usage: soak BINARY MINUTES");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("soak: FAILED: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn soak(binary: &Path, steps: usize) -> Result {
    let mut cluster = Cluster::start(binary, 3, &[])?;
    let service = Service::start(&cluster.addresses()).await?;
    let mut samples = Vec::new();
    let mut kills = 0;
    println!("resident MiB of the service, the spared server and the two others");
    for step in 0..steps {
        sleep(STEP).await;
        let pids = [Some(std::process::id()), cluster.pid(SPARED), cluster.pid(1), cluster.pid(2)];
        let sample = pids.map(|pid| pid.and_then(resident_mib).unwrap_or(f64::NAN));
        println!("{:4.1} min: {sample:6.1?}; {}", (step + 1) as f64 / 2.0, service.totals());
        samples.push(sample);
        kills += usize::from(change_leader(&mut cluster, binary, step).await?);
    }
    println!("{kills} leaders were killed\n{}", service.report());
    let stalled = service.stalled();
    cluster.stop().await.map_err(|error| error.to_string())?;
    if !stalled.is_empty() {
        return Err(format!("these jobs made no progress in the last two minutes: {stalled:?}").into());
    }
    check_flat(&samples)
}

/// Kills the leader and starts it again, or moves the leadership to or from the spared server. Returns
/// whether it has killed.
async fn change_leader(cluster: &mut Cluster, binary: &Path, step: usize) -> Result<bool> {
    let leader = cluster.leader(STEP).await.map_err(|error| error.to_string())?;
    if leader != SPARED && !step.is_multiple_of(4) {
        cluster.kill(leader).await?;
        cluster.start_server(leader)?;
        return Ok(true);
    }
    let next = if leader == SPARED { 1 } else { SPARED };
    let Some(id) = cluster.status(next).await.and_then(|status| status.server) else { return Ok(false) };
    let mut transfer = Command::new(binary);
    transfer
        .args(["member", "transfer", &id.0.to_string()])
        .env("ATOMIX_CLUSTER", cluster.addresses().join(","));
    // If the transfer fails, the next step retries.
    tokio::task::spawn_blocking(move || transfer.output()).await??;
    Ok(false)
}

fn resident_mib(pid: u32) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?;
    Some(kib.parse::<f64>().ok()? / 1024.0)
}

fn check_flat(samples: &[[f64; 4]]) -> Result {
    if samples.len() < 3 * PERIOD {
        println!("a run of less than 15 minutes does not show whether memory is flat");
        return Ok(());
    }
    let early = &samples[PERIOD..2 * PERIOD];
    let late = &samples[samples.len() - PERIOD..];
    for (column, name) in ["the service", "the spared server"].into_iter().enumerate() {
        let [early, late] =
            [early, late].map(|period| median(period.iter().map(|sample| sample[column]).collect()));
        println!("{name}: {early:.1} MiB in minutes 5 to 10, {late:.1} MiB in the last five");
        if late.is_nan() || late > FLAT * early {
            return Err(format!("the memory of {name} is not flat").into());
        }
    }
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
