//! The operations through the command line. Each command is a new process with its own session.

use std::path::PathBuf;
use std::process::Stdio;

use harness::task::Result;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::fixture::BURST;
use super::work::Expected::{self, Number, Success, Times};
use super::work::Operation::*;
use super::work::{Latency, PLENTY, READER, Work};
use crate::peers::tasks::output;

pub(super) struct Shell {
    pub(super) program: PathBuf,
    /// The cluster's addresses, and the client's credentials.
    pub(super) variables: Vec<(&'static str, String)>,
    /// The directory in which the commands run.
    pub(super) folder: PathBuf,
}

/// A command that prints events until it is dropped.
struct Follower {
    lines: Lines<BufReader<ChildStdout>>,
    _process: Child,
}

impl Follower {
    async fn line(&mut self) -> Result<String> {
        Ok(self.lines.next_line().await?.ok_or("the command has ended")?)
    }
}

impl Shell {
    pub(super) async fn measure(&self, work: &Work) -> Result<Latency> {
        let Work { path, value, count, .. } = work;
        let commands = commands(work);
        match work.operation {
            Watch | Publish | AppendToFollower => {
                let command = match work.operation {
                    Watch => "map watch",
                    Publish => "topic follow",
                    _ => "journal follow --after now",
                };
                let mut follower = self.follow(&format!("{command} {path}")).await?;
                work.time(async || Ok(self.run(&commands).await? && follower.line().await?.contains(value)))
                    .await
            }
            Sync => {
                work.time(async || {
                    let (mut follower, mut entries) =
                        (self.follow(&format!("map watch {path} --sync")).await?, 0);
                    loop {
                        match follower.line().await? {
                            line if line.starts_with("synced") => return Ok(entries == *count),
                            line => entries += usize::from(line.contains(value)),
                        }
                    }
                })
                .await
            }
            RewindAndAdvance => work.time(async || self.rewind_and_advance(path).await).await,
            WriteKeys | ReadKeys | AddToCounters => {
                std::fs::write(self.folder.join("transaction.json"), work.transaction())?;
                let commands = [("txn --json --file transaction.json".into(), work.transaction_result())];
                work.time(async || self.run(&commands).await).await
            }
            AwaitResult => {
                work.time(async || {
                    let submit = format!("tasks submit {path} {value} --keep-result 1m --long");
                    let printed = output(&mut self.command(&submit)).await?;
                    let id = printed.split('\t').next().unwrap_or_default();
                    self.run(&[(format!("tasks result {path} {id}"), Times(value, 1))]).await
                })
                .await
            }
            _ if commands.is_empty() => Ok(None),
            _ => work.time(async || self.run(&commands).await).await,
        }
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(words.split(' ')).envs(self.variables.iter().cloned()).current_dir(&self.folder);
        command
    }

    /// Returns whether all commands have printed the right result.
    async fn run(&self, commands: &[(String, Expected<'_>)]) -> Result<bool> {
        for (words, expected) in commands {
            if !expected.is_met_by(&output(&mut self.command(words)).await?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Moves a named reader to the beginning, and then past the first item.
    async fn rewind_and_advance(&self, path: &str) -> Result<bool> {
        let journal = async |words: String| output(&mut self.command(&format!("journal {words}"))).await;
        let from = journal(format!("rewind {path} {READER} --after beginning")).await?;
        let item = journal(format!("read {path} --after {from} --limit 1")).await?;
        let (to, _) = item.split_once('\t').ok_or("the journal has no item")?;
        journal(format!("advance {path} {READER} --from {from} --to {to}")).await.map(|_| true)
    }

    /// Starts a command, and waits for the line on standard error which says that it has subscribed.
    async fn follow(&self, words: &str) -> Result<Follower> {
        let mut command = self.command(words);
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let notices = process.stderr.as_mut().ok_or("the command has no standard error")?;
        BufReader::new(notices).read_line(&mut String::new()).await?;
        let lines = BufReader::new(process.stdout.take().ok_or("the command has no output")?).lines();
        Ok(Follower { lines, _process: process })
    }
}

/// Returns the commands of one call, and what each must print.
fn commands(work: &Work) -> Vec<(String, Expected<'_>)> {
    let Work { path, key, value, count, .. } = work;
    let one = |words, expected| vec![(words, expected)];
    let two = |first, second, expected| vec![(first, Success), (second, expected)];
    let (the_value, all_values, ran) = (Times(value, 1), Times(value, *count), Times("ran", 1));
    match work.operation {
        Put | Watch => one(format!("map put {path} {key} {value}"), the_value),
        Get => one(format!("map get {path} {key}"), the_value),
        List => one(format!("map list {path}"), all_values),
        MultimapPut => two(
            format!("multimap put {path} {key} new"),
            format!("multimap remove {path} {key} new"),
            Success,
        ),
        MultimapGet => one(format!("multimap get {path} {key}"), Times("k", *count)),
        SetAdd => two(format!("set add {path} new"), format!("set remove {path} new"), Success),
        SetContains => one(format!("set contains {path} {key}"), Success),
        ValueSet => one(format!("value set {path} {value}"), Success),
        ValueGet => one(format!("value get {path}"), the_value),
        CounterAdd => one(format!("long add {path} 1"), Number),
        NextId => one(format!("ids next {path}"), Number),
        Lock => one(format!("lock run {path} -- echo ran"), ran),
        Semaphore => one(format!("semaphore run {path} --permits {PLENTY} -- echo ran"), ran),
        Election => one(format!("election run {path} -- echo ran"), ran),
        Latch => one(format!("latch count-down {path} --count {PLENTY}"), Number),
        Barrier => one(format!("barrier wait {path} --parties 1"), Success),
        RateLimit => one(format!("rate-limiter acquire {path} {key} --rate 1/1m --burst {BURST}"), Number),
        Publish => one(format!("topic publish {path} {value}"), Success),
        Append | AppendToFollower => one(format!("journal append {path} {value}"), Number),
        ReadJournal => one(format!("journal read {path}"), all_values),
        Join => one(format!("group join {path} -- echo ran"), ran),
        Members => one(format!("group list {path}"), all_values),
        PushAndPop => two(format!("queue push {path} {value}"), format!("queue pop {path}"), the_value),
        Submit => one(format!("tasks submit {path} {value} --long"), Times("added", 1)),
        Abort => two(
            format!("tasks submit {path} {value} --key {key}"),
            format!("tasks abort {path} --key {key}"),
            Success,
        ),
        Complete => one(format!("tasks submit {path} {value} --outcome"), Times("done", 1)),
        ShardOwner => one(format!("shards owner {path} {key}"), Times("owner", 1)),
        _ => Vec::new(),
    }
}
