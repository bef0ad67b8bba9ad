//! Compares the processor time of one Python call with that of redis-py, on a Redis that syncs every write.

use harness::task::{Context as _, Result};
use tokio::process::Command;

use super::work::{Operation, Size, Work};
use super::{Options, PythonCalls};
use crate::measure::machine::cpu_micros;
use crate::measure::text::{self, figure};
use crate::peers::client;
use crate::peers::cluster::Cluster;
use crate::peers::outage::ready;
use crate::peers::python::Script;
use crate::peers::redis::Redis;
use crate::peers::system::{System, address};
use crate::peers::tasks::output;

/// A measurement lasts as long as this many cells, because Linux counts the servers' time in steps of 10 ms.
const CELLS: u32 = 10;

/// Microseconds of the client and of all servers, for a `get` and for a `put`.
type Costs = [[f64; 2]; 2];

pub(super) async fn compare(system: &System, options: &Options) -> Result<String> {
    let redis = Redis::start(&options.redis, &options.data).await?;
    let url = format!("redis://{}", address(redis.port));
    let reference = measure(options, &url, &Vec::from_iter(redis.process.id())).await?;
    drop(redis);
    let mut rows = vec![row("redis-py, one Redis", reference, reference)];
    for (name, members) in [("Atomix, one server", 1), ("Atomix, three servers", 3)] {
        let mut cluster = Cluster::start(system, members, &options.data)?;
        let leader = ready::<client::atomix::Atomix>(&mut cluster).await?;
        let url = format!("http://{}", cluster.http_addresses()[leader]);
        rows.push(row(name, measure(options, &url, &cluster.pids()).await?, reference));
    }
    let head =
        ["µs of CPU", "get, client", "servers", "sum ÷ Redis", "put, client", "servers", "sum ÷ Redis"];
    Ok(text::table(&head.map(String::from), &rows))
}

/// Returns the versions of Redis and redis-py.
pub(super) async fn versions(options: &Options) -> Result<String> {
    let server = output(Command::new(&options.redis).arg("--version")).await;
    let server = server.context("run `apt install redis-server`, or pass --redis")?;
    let client =
        output(Command::new(&options.python).args(["-c", "import redis; print(redis.__version__)"])).await;
    Ok(format!("{server}, redis-py {}", client.context("run `pip install redis`, or pass --python")?))
}

async fn measure(options: &Options, url: &str, servers: &[u32]) -> Result<Costs> {
    let mut script = Script::start(&options.python, "width", url, &[])?;
    let mut work = Work::new(Operation::Put, Size::Fixed, 1, options.seconds * CELLS);
    script.read::<String>().await?;
    let mut cost = async |operation| -> Result<[f64; 2]> {
        work.operation = operation;
        let before = cpu_micros(servers)?;
        let calls: PythonCalls = script.ask(&work).await?;
        Ok([calls.cpu_micros, cpu_micros(servers)? - before].map(|micros| micros / calls.millis.len() as f64))
    };
    // The writes create the key.
    let (put, get) = (cost(Operation::Put).await?, cost(Operation::Get).await?);
    script.finish().await?;
    Ok([get, put])
}

fn row(name: &str, costs: Costs, reference: Costs) -> Vec<String> {
    let cells = costs.into_iter().zip(reference).flat_map(|([client, servers], reference)| {
        [client, servers, (client + servers) / (reference[0] + reference[1])].map(figure)
    });
    std::iter::once(name.into()).chain(cells).collect()
}
