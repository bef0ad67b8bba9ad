//! The turns in which an old and a new client cooperate on transactions, shards, schedules and revocations.
//!
//! In each function, the first client acts, and the second one observes or joins in.

use std::collections::BTreeSet;
use std::process::ExitStatus;

use atomix_cli::cluster::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

use crate::released::client::Client;
use crate::released::release::WAIT;
use crate::task::{Context as _, Result};

/// Ticks that a schedule must add in one turn.
const TICKS: usize = 3;

/// Commits a transaction across two resources. The same transaction of the other client must change nothing.
pub(super) async fn transact([actor, observer]: [&Client<'_>; 2], path: &str, turn: usize) -> Result<()> {
    let (orders, sold) = (format!("{path}/orders"), format!("{path}/sold"));
    let write = json!({
        "if": [{"op": "map absent", "path": orders, "key": turn}],
        "then": [
            {"op": "map put", "path": orders, "key": turn, "value": "apples"},
            {"op": "long add", "path": sold, "value": 3},
        ],
    });
    actor.run("txn", &[&write.to_string()]).await?;
    let repeated = observer.outcome("txn", &[&write.to_string()]).await?;
    ensure!(repeated.status.code() == Some(10), "an unmet condition gives {repeated:?}");
    let read = json!({"read": [{"op": "map list", "path": orders}, {"op": "long get", "path": sold}]});
    let found: Value = serde_json::from_str(&observer.run("txn --json", &[&read.to_string()]).await?)?;
    let is_whole =
        found["read"][0].as_array().map(Vec::len) == Some(turn) && found["read"][1]["value"] == 3 * turn;
    ensure!(is_whole, "{turn} transactions have left {found}");
    Ok(())
}

/// Lets one client own two shards, and hand one over to the other client. Returns the token of that shard.
pub(super) async fn hand_over_a_shard([actor, observer]: [&Client<'_>; 2], path: &str) -> Result<u64> {
    let run = "shards run --shards 2 --hand-over --member";
    let mut first = Job::start(actor, &format!("{run} first"), path, "ATOMIX_SHARD_TOKEN")?;
    let before = first.token().await?.max(first.token().await?);
    let mut second = Job::start(observer, &format!("{run} second"), path, "ATOMIX_SHARD_TOKEN")?;
    let token = second.token().await?;
    ensure!(token > before, "the shard's token was {before}, and is {token} after its move");
    let mut owners = BTreeSet::new();
    for shard in ["0", "1"] {
        let owner = actor.run("shards owner", &[path, "--shard", shard]).await?;
        owners.extend(owner.split('\t').nth(1).map(str::to_owned));
    }
    ensure!(owners.iter().eq(["first", "second"]), "the owners are {owners:?}");
    for member in [first, second] {
        terminate(member.process).await?;
    }
    Ok(token)
}

/// Lets both clients run one schedule. No tick may have two tasks, also across turns.
pub(super) async fn share_a_schedule(clients: [&Client<'_>; 2], path: &str) -> Result<()> {
    let ticks = async || -> Result<Vec<String>> {
        let tasks = clients[1].run("tasks list --json", &[path]).await?;
        tasks.lines().map(|task| Ok(serde_json::from_str::<Value>(task)?["tick"].to_string())).collect()
    };
    let goal = ticks().await?.len() + TICKS;
    let start = |client: &Client<'_>| client.start("tasks schedule --every 100ms", &[path, "name", "task"]);
    let schedulers = [start(clients[0])?, start(clients[1])?];
    until("ticks", WAIT, async || ticks().await.ok().filter(|ticks| ticks.len() >= goal)).await?;
    for mut scheduler in schedulers {
        ensure!(scheduler.try_wait()?.is_none(), "{:?}", scheduler.wait_with_output().await?);
        // A signal may arrive before the process handles it, so any status will do.
        signal(&scheduler)?;
        ended(&mut scheduler).await?;
    }
    let ticks = ticks().await?;
    ensure!(BTreeSet::from_iter(&ticks).len() == ticks.len(), "a tick has two tasks: {ticks:?}");
    Ok(())
}

/// Lets one client revoke the lock of the other.
pub(super) async fn revoke([operator, holder]: [&Client<'_>; 2], path: &str) -> Result<()> {
    let mut job = Job::start(holder, "lock run", path, "ATOMIX_LOCK_TOKEN")?;
    let token = job.token().await?.to_string();
    let revoked = operator.outcome("revoke", &[path, "--token", &token]).await?;
    ensure!(revoked.status.success(), "`revoke`: {revoked:?}");
    let status = ended(&mut job.process).await?;
    ensure!(status.code() == Some(5), "the holder of a revoked lock has ended with {status}");
    Ok(())
}

/// A command whose program prints the token of each grant, and then waits for its end.
struct Job {
    process: Child,
    tokens: Lines<BufReader<ChildStdout>>,
}

impl Job {
    fn start(client: &Client<'_>, command: &str, path: &str, variable: &str) -> Result<Job> {
        let program = format!("echo ${variable}; exec sleep 600");
        let mut process = client.start(command, &[path, "--", "sh", "-c", &program])?;
        let tokens = BufReader::new(process.stdout.take().ok_or("no output")?).lines();
        Ok(Job { process, tokens })
    }

    async fn token(&mut self) -> Result<u64> {
        let line = tokio::time::timeout(WAIT, self.tokens.next_line()).await.context("no grant")??;
        Ok(line.ok_or("the command has ended without a grant")?.parse()?)
    }
}

/// Sends SIGTERM to a command, which must then succeed.
async fn terminate(mut process: Child) -> Result<()> {
    signal(&process)?;
    ensure!(ended(&mut process).await?.success(), "after SIGTERM: {:?}", process.wait_with_output().await?);
    Ok(())
}

fn signal(process: &Child) -> Result<()> {
    let id = process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    Ok(kill_process(id.ok_or("the command has ended")?, Signal::TERM)?)
}

async fn ended(process: &mut Child) -> Result<ExitStatus> {
    Ok(tokio::time::timeout(WAIT, process.wait()).await.context("the command does not end")??)
}
