//! `cargo xtask bench beside OTHER`: durable writes through this build of the server, and through another one.

use std::path::Path;
use std::time::Duration;

use atomix_cli::cluster::Cluster;
use harness::load::{Load, VALUE, WAIT, Writes};
use harness::server;
use harness::task::{End, Result};

use super::table::print_table;
use crate::measure::machine::cpu_micros;
use crate::measure::rounds::{median, ratios, spread};

const OUTSTANDING: [u64; 2] = [1, 256];
const KEYS: u64 = 10_000;
const ROUNDS: usize = 8;
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(3);

/// Writes per second, and processor microseconds of the servers per write.
type Figures = [f64; 2];

pub(crate) async fn run(other: &Path) -> Result<End> {
    println!("beside: three server processes, fsync on, one client of this build, closed loop");
    println!("{ROUNDS} rounds of {MEASURED:?}, each on new clusters; the other build is {}", other.display());
    let this = crate::server_binary()?;
    let mut rows = Vec::new();
    for outstanding in OUTSTANDING {
        let mut rounds = [Vec::new(), Vec::new()];
        for round in 0..ROUNDS {
            // Each build goes first in half of the rounds.
            for build in [round % 2, 1 - round % 2] {
                let cluster = Cluster::start([&this, other][build], 3, &[])?;
                let figures = measure(&cluster, outstanding).await;
                rounds[build].push(server::stop(cluster, figures).await?);
            }
        }
        let column = |build: usize, figure: usize| Vec::from_iter(rounds[build].iter().map(|it| it[figure]));
        rows.push(vec![
            ("outstanding", outstanding.to_string()),
            ("puts/s", format!("{:.0}", median(&column(0, 0)))),
            ("of the other", format!("{:.0}", median(&column(1, 0)))),
            ("ratio", spread(&ratios(&column(0, 0), &column(1, 0)), 2)),
            ("servers' CPU us/put", format!("{:.1}", median(&column(0, 1)))),
            ("ratio", spread(&ratios(&column(0, 1), &column(1, 1)), 2)),
        ]);
    }
    print_table(&rows);
    Ok(End::Passed)
}

async fn measure(cluster: &Cluster, outstanding: u64) -> Result<Figures> {
    cluster.leader(WAIT).await?;
    let mut load = Load::on(cluster, "/bench/write", Writes::new(outstanding, KEYS / outstanding, VALUE));
    tokio::time::sleep(WARM_UP).await;
    load.figures().await?;
    let before = cpu_micros(&cluster.pids())?;
    let figures = load.measure(Duration::ZERO, MEASURED).await?;
    let used = cpu_micros(&cluster.pids())? - before;
    load.stop().await;
    ensure!(load.failed() == 0, "{} writes have failed", load.failed());
    Ok([figures.rate(), used / figures.count() as f64])
}
