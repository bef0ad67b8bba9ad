//! `cargo xtask bench width`: times the main operations of every resource through every interface. It shows
//! costs that grow faster than the work, and interfaces that cost far more than the one below them.
//!
//! To add an operation, give it a row in `work.rs`, its state in `fixture.rs`, and a case in each interface
//! that has it. The other languages' cases are in `python/tools/width.py` and `typescript/tools/width.ts`.

mod etcd;
mod fixture;
mod http;
mod report;
mod rust;
mod shell;
mod work;

use std::path::PathBuf;
use std::time::Duration;

use atomix::{Atomix, Right};
use harness::task::{Context as _, Result};
use tokio::time::timeout;

use self::fixture::Fixture;
use self::report::{INTERFACES, Line};
use self::work::{FOLDER, Latency, ROWS, Work};
use crate::measure::rounds::median;
use crate::measure::text;
use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::cluster::Cluster;
use crate::peers::outage::ready;
use crate::peers::python::Script;
use crate::peers::system::{Kind, System};
use crate::peers::{client, machine, security};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Time for each cell, which makes at least three calls
    #[arg(long, default_value = "0.2", value_parser = text::seconds)]
    seconds: Duration,
    /// Measure only the operations whose names contain one of these texts
    #[arg(long, value_name = "TEXT,...", value_delimiter = ',', value_parser = part_of_a_name)]
    rows: Vec<String>,
    /// Binary of the server and the command line, with the `etcd` feature [default: beside this program]
    #[arg(long, value_name = "PATH")]
    atomix: Option<PathBuf>,
    /// Python interpreter, which needs the packages h11 and httptools
    #[arg(long, value_name = "PATH", default_value = "python3")]
    python: PathBuf,
    /// Folder on a disk for the servers' temporary files
    #[arg(long, value_name = "FOLDER", default_value_os_t = std::env::temp_dir())]
    data: PathBuf,
}

fn part_of_a_name(text: &str) -> Result<String> {
    let mut names = Vec::from_iter(ROWS.iter().map(|row| row.0));
    names.dedup();
    let text = text.trim().to_lowercase();
    ensure!(
        names.iter().any(|name| name.to_lowercase().contains(&text)),
        "the rows are: {}",
        names.join("; ")
    );
    Ok(text)
}

impl Options {
    fn selects(&self, name: &str) -> bool {
        self.rows.is_empty() || self.rows.iter().any(|text| name.to_lowercase().contains(text))
    }
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let atomix =
        || -> Result<_> { Ok(System { has_http: true, ..System::atomix(options.atomix.as_ref())? }) };
    let versions = [machine::describe()?, atomix()?.installed_version()?];
    let plain = System { has_etcd: true, ..atomix()? };
    let secure = System { kind: Kind::Secure, has_etcd: true, ..atomix()? };
    let rows = Box::pin(measure_rows(&plain, &secure, options)).await?;
    println!("\n{}\n{}", report::table(&rows), report::ratios(&rows));
    println!("- {}", versions.join("\n- "));
    println!(
        "- Sequential calls for {:?} in each cell; TLS includes client certificates and ACL rules",
        options.seconds
    );
    Ok(())
}

/// The two clusters take turns, so that both figures of a cell see the same load of the machine.
async fn measure_rows(plain: &System, secure: &System, options: &Options) -> Result<Vec<Vec<Line>>> {
    let mut plain = Box::pin(Target::start(plain, options)).await?;
    let mut secure = Box::pin(Target::start(secure, options)).await?;
    let mut rows = Vec::new();
    for &(name, operation, size) in ROWS.iter().filter(|row| options.selects(row.0)) {
        let mut lines = Vec::new();
        for number in size.numbers() {
            let work = Work::new(operation, size, number, options.seconds);
            let place = format!("{name} {}", size.describe(number));
            let plain = Box::pin(plain.measure(&work)).await.context(&place)?;
            let secure = Box::pin(secure.measure(&work)).await.context(format!("{place}, TLS"))?;
            let line = Line { name, size, number, plain, secure };
            eprintln!("{}", line.cells().join(" | "));
            lines.push(line);
        }
        rows.push(lines);
    }
    Ok(rows)
}

/// A cluster of three servers, with a client for each interface. The gateways are those of the leader.
struct Target<'a> {
    rust: Atomix,
    http: http::Gateway,
    python: Script,
    typescript: Script,
    shell: shell::Shell,
    etcd: String,
    cluster: Cluster<'a>,
}

impl<'a> Target<'a> {
    async fn start(system: &'a System, options: &Options) -> Result<Self> {
        let is_secure = system.kind == Kind::Secure;
        let mut cluster = Cluster::start(system, 3, &options.data)?;
        let leader = if is_secure {
            ready::<client::atomix::Atomix<true>>(&mut cluster).await?
        } else {
            ready::<client::atomix::Atomix>(&mut cluster).await?
        };
        let (addresses, folder) = (cluster.addresses(), std::path::absolute(cluster.folder_of(leader))?);
        let mut variables = vec![("ATOMIX_CLUSTER", addresses.join(","))];
        if is_secure {
            security::add_rules(&addresses[leader]).await?;
            let operator = operator(&cluster).await?;
            let permissions = operator.permissions().await?;
            permissions.add(security::CLIENT, &[Right::Write, Right::Own], FOLDER).await?;
            permissions.add(security::CLIENT, &[Right::Write], "/.atomix/etcd").await?;
            variables.extend(security::client_variables(&folder)?);
        }
        let address = cluster.http_addresses().swap_remove(leader);
        let mut python = Script::start(&options.python, "width", &address, &variables)?;
        python.read::<String>().await.context("run `pip install h11 httptools`, or pass --python")?;
        let mut typescript = Box::pin(Script::start_node("width", &address, &variables)).await?;
        typescript.read::<String>().await?;
        Ok(Target {
            rust: client::atomix::builder(is_secure).connect(addresses).await?,
            http: http::Gateway { address, is_secure },
            python,
            typescript,
            shell: shell::Shell { program: std::fs::canonicalize(&system.program)?, variables, folder },
            etcd: cluster.etcd_address(leader),
            cluster,
        })
    }

    /// Returns the latencies in the order of [`INTERFACES`].
    async fn measure(&mut self, work: &Work) -> Result<[Latency; INTERFACES.len()]> {
        let operator = operator(&self.cluster).await?;
        let fixture = timeout(OPERATION_TIMEOUT, Fixture::new(&operator, work)).await.context("setup")??;
        let rust = rust::measure(&self.rust, work).await.context("Rust")?;
        let http = Box::pin(self.http.measure(work)).await.context("HTTP")?;
        // A script reports the latency of every call, including the first.
        let typical = |millis: Option<Vec<f64>>| millis.map(|millis| median(&millis[1..]));
        let python = typical(self.python.ask(work).await.context("Python")?);
        let typescript = typical(self.typescript.ask(work).await.context("TypeScript")?);
        let shell = Box::pin(self.shell.measure(work)).await.context("command line")?;
        let etcd = if self.http.is_secure {
            Box::pin(etcd::measure::<true>(&self.etcd, work)).await
        } else {
            Box::pin(etcd::measure::<false>(&self.etcd, work)).await
        };
        drop(fixture);
        // Later rows shouldn't pay for snapshots of this row's data.
        operator.delete_forced(&work.path).await?;
        operator.close().await?;
        self.cluster.check()?;
        Ok([rust, http, python, typescript, shell, etcd.context("etcd gateway")?])
    }
}

/// Connects a client that has all permissions.
async fn operator(cluster: &Cluster<'_>) -> Result<Atomix> {
    let mut builder = Atomix::builder();
    if cluster.kind() == Kind::Secure {
        builder = builder.transport(security::transport(security::OPERATOR)?);
    }
    Ok(builder.connect(cluster.addresses()).await?)
}
