//! `cargo xtask bench tls`: durable writes with TLS on all links, beside the same writes without.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use atomix::tls::{Authority, TlsTransport, Validity};
use atomix_cli::cluster::{Cluster, free_addresses};
use atomix_transport_tcp::TcpTransport;
use harness::load::{Clients, Load, VALUE, Writes};
use harness::server;
use harness::task::Result;

use crate::measure::rounds::{median, ratios, spread};

const OUTSTANDING: u64 = 64;
/// Keys that are overwritten.
const KEYS: u64 = 10_000;
const ROUNDS: usize = 5;
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(4);
/// Minimum share of the plain rate.
const WANTED: f64 = 0.8;

/// Starts a second cluster with TLS, and measures both. Returns whether TLS is fast enough.
pub(super) async fn run(plain: &Cluster, executable: &Path) -> Result<bool> {
    println!("tls: two clusters of three server processes, fsync on, one client, closed loop");
    println!("{OUTSTANDING} puts of {} B in flight, {ROUNDS} rounds of {MEASURED:?} each", VALUE.start);
    let servers = free_addresses(plain.size())?;
    let folder = tempfile::tempdir()?;
    let validity = Validity::days(90);
    let authority = Authority::new("bench", validity)?;
    let issued = authority.server(&servers, validity)?;
    let option = |name: &str, pem: &str| {
        let file = folder.path().join(name);
        std::fs::write(&file, pem).map(|()| format!("--tls-{name}={}", file.display()))
    };
    let ca = option("ca", authority.certificate_pem())?;
    let certificate = option("cert", issued.certificate_pem())?;
    let key = option("key", issued.key_pem())?;
    let mut cluster = Cluster::prepare_at(executable, servers.clone(), &[&ca, &certificate, &key])?;
    for server in 0..cluster.size() {
        cluster.start_server(server)?;
    }
    let files = authority.client("bench", validity)?.files();
    let transport = TlsTransport::new(Arc::new(TcpTransport::default()), files)?;
    let plain = Clients::new(plain.addresses(), "/bench/tls");
    let tls = Clients { servers, transport: Some(Arc::new(transport)), path: plain.path };
    server::stop(cluster, compare([plain, tls]).await).await
}

async fn compare(clients: [Clients; 2]) -> Result<bool> {
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        // The clusters take turns to begin, so that a drift of the machine favours neither.
        for side in [round % 2, 1 - round % 2] {
            rates[side].push(rate(clients[side].clone()).await?);
        }
    }
    let [plain, tls] = rates;
    let ratios = ratios(&tls, &plain);
    println!("puts/s, median [least-most]: plain {}, TLS {}", spread(&plain, 0), spread(&tls, 0));
    println!("ratio: {}, at least {WANTED} is wanted", spread(&ratios, 2));
    Ok(median(&ratios) >= WANTED)
}

/// Returns the writes per second of one round.
async fn rate(clients: Clients) -> Result<f64> {
    let mut load = Load::start(clients, Writes::new(OUTSTANDING, KEYS / OUTSTANDING, VALUE));
    load.progress(1).await?;
    let figures = load.measure(WARM_UP, MEASURED).await?;
    load.stop().await;
    ensure!(load.failed() == 0, "writes failed: {:?}", load.counts());
    Ok(figures.rate())
}
