//! Sends the same random requests to Atomix and to etcd, and compares their responses, errors and watch
//! events.
//!
//! The comparison skips the requests and fields in which the two are known to differ, which the documentation
//! of `atomix-etcd` and `docs/operations/etcd.md` list.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use atomix_cli::cluster::free_addresses;
use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::requests::{Requests, base64};
use super::servers::{self, Servers};
use super::sides::{Responses, Side};
use crate::server;
use crate::task::{Context as _, End, Result};

/// Steps between two comparisons of watches, and the watches from the past in each.
const WATCH_PAUSE: usize = 200;
const REPLAYS: usize = 4;
/// The last key. A put of it marks the end of a watch's events.
const MARK: &[u8] = b"\xff\xff";
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Binary of etcd
    #[arg(long, value_name = "PATH", default_value = "etcd")]
    etcd: PathBuf,
    /// Requests over gRPC, and as many over JSON
    #[arg(long, default_value_t = 100_000)]
    steps: usize,
    #[command(flatten)]
    options: server::Options,
}

pub(super) async fn run(arguments: &Arguments) -> Result<End> {
    let version = server::finish(Command::new(&arguments.etcd).arg("--version")).await;
    let version =
        version.ok().and_then(|(_, text, _)| Some(text.lines().next()?.rsplit(' ').next()?.to_owned()));
    let Some(version) = version.filter(|version| !version.starts_with("3.4.")) else {
        return Ok(End::Skipped("it needs etcd 3.5 or later: name the binary with --etcd".into()));
    };
    let executable = arguments.options.executable()?;
    let seed = arguments.options.seed;
    println!("etcd compare: etcd {version}, seed {seed}");
    tokio::try_join!(
        in_form(arguments, &executable, false, seed),
        in_form(arguments, &executable, true, !seed)
    )?;
    Ok(End::Passed)
}

async fn in_form(arguments: &Arguments, executable: &Path, is_json: bool, seed: u64) -> Result<()> {
    let form = if is_json { "JSON" } else { "gRPC" };
    let folder = tempfile::tempdir()?;
    let (_etcd, address) = start_etcd(&arguments.etcd, folder.path()).await?;
    let mut servers = Servers::new(executable, 1, &[])?;
    let compared = async {
        servers.start_all().await?;
        let sides =
            [Side::connect(&servers.addresses[0], is_json).await?, Side::connect(&address, is_json).await?];
        let mut pair = Pair { sides, requests: Requests::new(seed), seen: BTreeMap::new() };
        pair.run(arguments.steps).await.context(form)?;
        Ok(pair)
    };
    let compared = compared.await;
    let Pair { requests, seen, .. } = server::stop(servers.cluster, compared).await?;
    println!(
        "etcd compare: {form}: {} steps are equal, up to revision {}",
        arguments.steps, requests.revision
    );
    seen.iter().for_each(|(what, count)| println!("  {count:>8} {what}"));
    Ok(())
}

async fn start_etcd(binary: &Path, folder: &Path) -> Result<(Child, String)> {
    let addresses = free_addresses(2)?;
    let [client, peer] = [0, 1].map(|number| format!("http://{}", addresses[number]));
    let mut command = Command::new(binary);
    command.arg("--data-dir").arg(folder.join("data")).arg("--unsafe-no-fsync");
    command.args([
        "--listen-client-urls",
        &client,
        "--advertise-client-urls",
        &client,
        "--listen-peer-urls",
        &peer,
    ]);
    command.args(["--initial-advertise-peer-urls", &peer, "--initial-cluster", &format!("default={peer}")]);
    let child = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    servers::wait_for(&servers::client(&addresses[0], None)?).await.context("etcd")?;
    Ok((child, addresses[0].clone()))
}

/// Atomix and etcd.
struct Pair {
    sides: [Side; 2],
    requests: Requests,
    /// How often each call has succeeded, and each error has occurred.
    seen: BTreeMap<String, usize>,
}

impl Pair {
    async fn run(&mut self, steps: usize) -> Result<()> {
        let all =
            json!({ "key": base64(b"\0"), "range_end": base64(b"\0"), "prev_kv": true, "start_revision": 1 });
        let mut live = self.watch(&all).await?;
        for step in 1..=steps {
            let (path, request) = self.requests.next();
            if path == "kv/compaction" {
                // etcd looks previous values up when it sends them, so a compaction could take them away.
                self.catch_up(&mut live).await.context(format!("step {step}"))?;
            }
            self.call(path, &request).await.context(format!("step {step}"))?;
            if step % WATCH_PAUSE == 0 {
                self.catch_up(&mut live).await.context(format!("step {step}"))?;
                self.replay().await.context(format!("step {step}"))?;
            }
        }
        Ok(())
    }

    async fn call(&mut self, path: &str, request: &Value) -> Result<()> {
        let [ours, theirs] = &mut self.sides;
        let both = async { tokio::try_join!(ours.call(path, request), theirs.call(path, request)) };
        let (ours, theirs) = timeout(PATIENCE, both).await.context(format!("{path} {request}"))??;
        let (ours, mut theirs) = (normal(ours), normal(theirs));
        // If a candidate campaigns again with another value, etcd reports the revision before that change.
        let next = number(&theirs["header"]["revision"]).map(|revision| revision + 1);
        if path == "election/campaign" && next.is_some() && next == number(&ours["header"]["revision"]) {
            theirs["header"] = ours["header"].clone();
        }
        // If a request has several faults that depend on the state, etcd's releases report different ones.
        let may_have_several = path == "kv/txn" || request.get("ignore_value").is_some();
        let depends_on_state = |reply: &Value| {
            reply["message"]
                .as_str()
                .is_some_and(|text| text.contains("not found") || text.contains("revision"))
        };
        let is_either =
            ours != theirs && may_have_several && depends_on_state(&ours) && depends_on_state(&theirs);
        ensure!(ours == theirs || is_either, "{path} {request}\nAtomix: {ours}\netcd:   {theirs}");
        let outcome =
            if is_either { Some("another fault of the same request") } else { ours["message"].as_str() };
        *self.seen.entry(outcome.unwrap_or(path).into()).or_default() += 1;
        self.requests.revision = number(&ours["header"]["revision"]).unwrap_or(self.requests.revision);
        if path == "kv/compaction" && outcome.is_none() {
            self.requests.compacted = request["revision"].as_i64().unwrap_or_default();
        }
        Ok(())
    }

    async fn watch(&self, creation: &Value) -> Result<[Responses; 2]> {
        Ok([self.sides[0].watch(creation).await?, self.sides[1].watch(creation).await?])
    }

    /// Compares the watch that has run from the beginning.
    async fn catch_up(&mut self, live: &mut [Responses; 2]) -> Result<()> {
        self.call("kv/put", &json!({ "key": base64(MARK) })).await?;
        let events = self.compare_events(live).await.context("the lasting watch")?;
        *self.seen.entry("events of the lasting watch".into()).or_default() += events;
        Ok(())
    }

    /// Compares watches that begin in the past.
    async fn replay(&mut self) -> Result<()> {
        let creations = Vec::from_iter((0..REPLAYS).map(|_| self.requests.watch()));
        let replay =
            async |creation| self.compare_events(&mut self.watch(creation).await?).await.context(creation);
        for events in try_join_all(creations.iter().map(replay)).await? {
            let what =
                if events == 0 { "watches that began below the compaction" } else { "watches from the past" };
            *self.seen.entry(what.into()).or_default() += 1;
        }
        Ok(())
    }

    /// Compares the events up to the present revision, and returns their number.
    async fn compare_events(&self, [ours, theirs]: &mut [Responses; 2]) -> Result<usize> {
        let both = async { tokio::try_join!(self.events(ours), self.events(theirs)) };
        let (ours, theirs) = timeout(PATIENCE, both).await.context("events")??;
        ensure!(ours == theirs, "\nAtomix: {ours:?}\netcd:   {theirs:?}");
        Ok(ours.1.len())
    }

    /// Returns the revision of a compaction that has ended the watch, and its events.
    async fn events(&self, responses: &mut Responses) -> Result<(Option<i64>, Vec<Value>)> {
        let mut events: Vec<Value> = Vec::new();
        let revision = |event: &Value| number(&event["kv"]["mod_revision"]);
        while events.last().and_then(revision) != Some(self.requests.revision) {
            let response = responses.try_next().await?.ok_or("the stream has ended")?;
            ensure!(response["message"].is_null(), "{response}");
            if response["canceled"] == true {
                return Ok((number(&response["compact_revision"]), events));
            }
            for mut event in response["events"].as_array().cloned().unwrap_or_default() {
                // At the compacted revision, etcd has no previous values.
                if revision(&event) == Some(self.requests.compacted) {
                    event["prev_kv"] = Value::Null;
                }
                events.push(event);
            }
        }
        Ok((None, events))
    }
}

fn number(value: &Value) -> Option<i64> {
    value.as_str()?.parse().ok()
}

/// Removes what identifies a server or depends on time, and sorts the lists that have no order.
fn normal(mut value: Value) -> Value {
    match &mut value {
        Value::Array(items) => items.iter_mut().for_each(|item| *item = normal(item.take())),
        Value::Object(fields) => {
            fields.retain(|name, _| !["cluster_id", "member_id", "raft_term"].contains(&name.as_str()));
            // Only some builds of etcd repeat the message of an error in this field.
            if fields.get("error") == fields.get("message") {
                fields.remove("error");
            }
            if fields.contains_key("grantedTTL") {
                fields.remove("TTL");
            }
            for (name, field) in fields {
                *field = normal(field.take());
                if let ("keys" | "leases", Value::Array(items)) = (name.as_str(), field) {
                    items.sort_by_key(Value::to_string);
                }
            }
        }
        _ => {}
    }
    value
}
