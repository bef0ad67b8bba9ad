//! `cargo xtask schema`: uses Schemathesis to check a real cluster's HTTP responses against the OpenAPI
//! description that it serves.
//!
//! `hooks.py` directs most requests to resources, sessions and grants that exist, counts how often each
//! operation succeeds, and reads only the first event of each stream. The routes under `/v1/dev/` stop
//! servers, after which a 5xx status would be correct, so they are left to the dashboard's tests.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::command::pass;
use crate::metadata::target_directory;
use crate::task::{Context as _, End, Result, root};
use crate::{python, server};

const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,\
    response_headers_conformance,response_schema_conformance";

/// A set that the hooks use for the routes of operators.
const SET_PATH: &str = "schema/set";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Random requests for each operation
    #[arg(long, default_value_t = 12)]
    examples: u32,
    /// Also try the boundaries of each parameter, and sequences of requests
    #[arg(long)]
    all_phases: bool,
    #[command(flatten)]
    server: server::Options,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<End> {
    let Some(schemathesis) = python::tool("schemathesis", &target_directory()?) else {
        return Ok(python::missing("schemathesis"));
    };
    let executable = arguments.server.executable()?;
    let (mut cluster, url) = start(&executable).await?;
    let mut lines = BufReader::new(cluster.stdout.take().ok_or("no standard output")?).lines();
    let export = lines.next_line().await?.unwrap_or_default();
    let servers = [export.trim_start_matches("export ATOMIX_CLUSTER=").into()];
    pass(server::atomix(&executable, &servers, &format!("set add /{SET_PATH} 1")).as_std_mut())?;
    let scratch = tempfile::tempdir()?;
    let counts = scratch.path().join("counts.json");
    let (seed, examples) = (arguments.server.seed.to_string(), arguments.examples.to_string());
    let phases = if arguments.all_phases { "examples,coverage,fuzzing,stateful" } else { "fuzzing" };
    let status = Command::new(schemathesis)
        .arg("--config-file")
        .arg(root().join("xtask/product/src/schema/schemathesis.toml"))
        .args(["run", &format!("{url}/v1/openapi.json"), "--url", &url, "--checks", CHECKS])
        .args(["--seed", &seed, "--max-examples", &examples, "--phases", phases])
        .args(["--exclude-path-regex", "^/v1/dev/", "--request-timeout", "90", "--warnings", "off"])
        .args(["--suppress-health-check", "all", "--generation-database", "none", "--no-shrink"])
        .env("SCHEMATHESIS_HOOKS", root().join("xtask/product/src/schema/hooks.py"))
        .envs([("PYTHONDONTWRITEBYTECODE", "1"), ("no_proxy", "*"), ("ATOMIX_URL", &url)])
        .env("COUNTS", &counts)
        .env("SET_PATH", SET_PATH)
        .current_dir(&scratch)
        .kill_on_drop(true)
        .status()
        .await?;
    ensure!(cluster.try_wait()?.is_none(), "the cluster has ended");
    let unreached = report(&counts)?;
    let phases = if arguments.all_phases { " --all-phases" } else { "" };
    let again = format!("again with: cargo xtask schema --seed {seed} --examples {examples}{phases}");
    ensure!(status.success(), "schemathesis has failed; {again}");
    ensure!(unreached.is_empty(), "no request has succeeded for {unreached:?}: extend hooks.py; {again}");
    Ok(End::Passed)
}

/// Starts `atomix dev`. Returns its process and its URL.
async fn start(executable: &Path) -> Result<(Child, String)> {
    let mut command = Command::new(executable);
    command
        .args(["dev", "--http", "127.0.0.1:0"])
        .env("ATOMIX_LOG", "error")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut cluster = command.kill_on_drop(true).spawn().context(executable.display())?;
    let mut lines = BufReader::new(cluster.stderr.take().ok_or("no standard error")?).lines();
    while let Some(line) = lines.next_line().await? {
        if let Some((_, url)) = line.split_once("ATOMIX_URL=") {
            tokio::spawn(async move {
                while let Ok(Some(line)) = lines.next_line().await {
                    eprintln!("{line}");
                }
            });
            return Ok((cluster, url.into()));
        }
        eprintln!("{line}");
    }
    bail!("`atomix dev` has named no URL")
}

/// Prints the statuses of each operation. Returns the operations without a success.
fn report(counts: &Path) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(counts).context("the hooks have counted nothing")?;
    let counts: BTreeMap<String, BTreeMap<u16, u64>> = serde_json::from_str(&text)?;
    ensure!(!counts.is_empty(), "no request was sent");
    let mut unreached = Vec::new();
    println!("{:<48} {:>5}  other statuses", "operation", "2xx");
    for (operation, mut statuses) in counts.clone() {
        let others = statuses.split_off(&300);
        let successes: u64 = statuses.values().sum();
        println!("{operation:<48} {successes:>5}  {others:?}");
        unreached.extend((successes == 0).then_some(operation));
    }
    let requests: u64 = counts.values().flat_map(BTreeMap::values).sum();
    println!(
        "schema: {requests} requests; {} of {} operations have succeeded",
        counts.len() - unreached.len(),
        counts.len()
    );
    Ok(unreached)
}
