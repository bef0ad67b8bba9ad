//! The cost of a write to Atomix while one quantity grows.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use harness::task::Result;

use crate::measure::text::{self, figure, integer};
use crate::peers::client::atomix::Atomix;
use crate::peers::cluster::Cluster;
use crate::peers::load::{Audience, ClosedLoop, KEYS, Measurement, VALUE_BYTES, and_close, connect, fill};
use crate::peers::outage::ready;
use crate::peers::system::System;
use crate::peers::{chart, machine};

const WARM_UP: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Quantities to vary
    #[arg(long, value_delimiter = ',', default_value = "members,sessions,keys,watchers,value")]
    only: Vec<Axis>,
    /// Length of each load
    #[arg(long, default_value = "2", value_parser = text::seconds)]
    seconds: Duration,
    /// Skip the points above this size
    #[arg(long, value_name = "SIZE")]
    up_to: Option<usize>,
    /// Write an SVG chart for each quantity into this folder
    #[arg(long, value_name = "FOLDER")]
    charts: Option<PathBuf>,
    /// Server binary [default: beside this program]
    #[arg(long, value_name = "PATH")]
    atomix: Option<PathBuf>,
    /// Folder on a disk for the members' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Axis {
    Members,
    Sessions,
    Keys,
    Watchers,
    Value,
}

/// The conditions of one measurement.
struct Point {
    members: usize,
    sessions: usize,
    keys: usize,
    watchers: usize,
    bytes: usize,
    workers: usize,
}

impl Axis {
    /// Returns the quantity's name, and the fixed conditions in words.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Axis::Members => ("members", "64 outstanding, values of 256 B"),
            Axis::Sessions => ("sessions", "3 members, 64 outstanding, all sessions write in turn"),
            Axis::Keys => ("keys", "1 member, 64 outstanding, values of 16 B"),
            Axis::Watchers => ("watchers", "3 members, each write waits for the last watcher"),
            Axis::Value => ("value bytes", "3 members, 64 outstanding, 100 keys"),
        }
    }

    fn sizes(self) -> &'static [usize] {
        match self {
            Axis::Members => &[1, 3, 5, 7],
            Axis::Sessions => &[1, 10, 100, 1_000, 10_000],
            Axis::Keys => &[1_000, 10_000, 100_000, 1_000_000, 10_000_000],
            Axis::Watchers => &[1, 10, 100, 1_000],
            Axis::Value => &[16, 256, 4_096, 32_768, 262_144],
        }
    }

    fn point(self, size: usize) -> Point {
        let usual =
            Point { members: 3, sessions: 8, keys: KEYS, watchers: 0, bytes: VALUE_BYTES, workers: 64 };
        match self {
            Axis::Members => Point { members: size, ..usual },
            Axis::Sessions => Point { sessions: size, ..usual },
            // All members do the same work on the map, and one member fills much faster than three.
            Axis::Keys => Point { keys: size, members: 1, bytes: 16, ..usual },
            Axis::Watchers => Point { watchers: size, keys: 0, workers: 1, ..usual },
            Axis::Value => Point { bytes: size, keys: 100, ..usual },
        }
    }
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let system = System::atomix(options.atomix.as_ref())?;
    let mut failed = Vec::new();
    println!("{} on {}; loads of {:?}", system.version()?, machine::describe()?, options.seconds);
    if let Some(folder) = &options.charts {
        fs::create_dir_all(folder)?;
    }
    for &axis in &options.only {
        let (name, _) = axis.words();
        match sweep(options, &system, axis).await {
            Ok(points) => report(options, axis, &points)?,
            Err(problem) => {
                eprintln!("{name}: FAILED: {problem}");
                failed.push(name);
            }
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("no figures for {}", failed.join(", ")).into()) }
}

/// Measures each size on a fresh cluster. Only the keys grow within one cluster.
async fn sweep(options: &Options, system: &System, axis: Axis) -> Result<Vec<(usize, Measurement)>> {
    let (name, _) = axis.words();
    let mut points = Vec::new();
    let mut kept = None;
    for &size in axis.sizes().iter().filter(|size| options.up_to.is_none_or(|most| **size <= most)) {
        let Point { members, sessions, keys, watchers, bytes, workers } = axis.point(size);
        let (mut cluster, filled) = match kept.take() {
            Some(kept) => kept,
            None => (Cluster::start(system, members, &options.data)?, 0),
        };
        let leader = [cluster.addresses().remove(ready::<Atomix>(&mut cluster).await?)];
        fill::<Atomix>(&leader, filled..keys, bytes, 1_024).await?;
        let load = ClosedLoop { workers, warm_up: WARM_UP, length: options.seconds, servers: cluster.pids() };
        let measure = async {
            match watchers {
                0 => load.writes(&connect::<Atomix>(&leader, sessions).await?, keys, bytes).await,
                _ => load.fan_out::<Atomix>(&leader, Audience::Watchers(watchers)).await,
            }
        };
        let measured = and_close(measure).await;
        let measured = cluster.check().and(measured)?;
        eprintln!("{name} {:>10}  {measured}", integer(size));
        points.push((size, measured));
        if axis == Axis::Keys {
            kept = Some((cluster, keys));
        }
    }
    Ok(points)
}

fn report(options: &Options, axis: Axis, points: &[(usize, Measurement)]) -> Result<()> {
    let (name, conditions) = axis.words();
    let head = [name, "CPU µs of all servers per write", "writes/s", "p50 ms", "KiB to disk per write"];
    let figures = |of: &Measurement| {
        [of.cost.servers_micros, of.figures.rate(), of.figures.milliseconds(0.5), of.cost.disk_kib]
    };
    let row = |(size, of): &(usize, _)| [vec![integer(*size)], figures(of).map(figure).into()].concat();
    let rows = Vec::from_iter(points.iter().map(row));
    let title = format!("Cost per write against {name}: {conditions}");
    println!("\n{title}\n\n{}", text::table(&head.map(String::from), &rows));
    if let Some(folder) = options.charts.as_ref().filter(|_| points.len() > 1) {
        let panels = [0, 1].map(|column| chart::Panel {
            title: head[1 + column],
            quantity: name,
            logarithmic: axis != Axis::Members,
            points: points.iter().map(|(size, of)| (*size, figures(of)[column])).collect(),
        });
        fs::write(folder.join(format!("{}.svg", name.replace(' ', "-"))), chart::svg(&title, &panels))?;
    }
    Ok(())
}
