//! `atomix shards run`, which joins as a shard member and runs a command for each shard that it is assigned.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use atomix::resource::encoding::Any;
use atomix::resource::is_shortage;
use atomix::shards::{Departure, HandlerResult, Shard, ShardMember};
use atomix::{Atomix, Error, ResourceError};
use rustix::process::Signal;
use tokio::sync::{Mutex, Notify};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::{AnyShards, layout_of};
use crate::args::ShardRun;
use crate::client::session;
use crate::exit::{Exit, Result, bail, failure, note};
use crate::job::{self, Ending, Interrupt, Job};
use crate::resources::values::typed;
use crate::signals::Signals;

/// A log filter that shows warnings about lost shards, failed commands and member names that are in use.
const WARNINGS: &str = "atomix_coordination::shards=warn";
/// How long to wait before retrying when the shards can't be created because a quota or disk is full.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(args: &ShardRun) -> Result {
    if args.job.command_only {
        bail!(
            Usage,
            "`shards run` doesn't support --command-only, because processes that the command left running \
             would keep working on a shard after it moved to another member"
        );
    }
    let data = args.data.as_ref().map_or(Ok(Any::Null), |data| typed(data, args.json))?;
    job::ensure_supported()?;
    let grace = job::grace(args.job.grace, args.job.session_timeout)?;
    // These signals are meant for the commands. Catch them here so that they don't kill a member that has no
    // shards.
    let _caught = Signals::to(&[Signal::USR1, Signal::USR2])?;
    let mut signals = Signals::to_pass_on(args.at.cluster.exit_with_stdin)?;
    session::print_warnings(&format!("{WARNINGS},{}", session::CONNECTION_WARNINGS));
    let atomix =
        signals.interrupt(session::connect(&args.at.cluster, args.job.session_timeout, true)).await?;
    let result = async {
        job::check_granted_timeout(&atomix, grace)?;
        let shards = signals.interrupt(open(&atomix, args)).await?;
        let starts = StartState::default();
        let mut obstacle = None;
        let stop = async {
            tokio::select! {
                _ = signals.next() => {}
                () = starts.impossible.notified() => {
                    obstacle = Some(failure!(Usage, "the command can't be started, so this member left and won't receive any more \
                         shards"));
                }
                failure = job::timeout_becomes_too_short(&atomix, grace) => obstacle = Some(failure),
            }
            if args.hand_over || obstacle.is_some() { Departure::HandOver } else { Departure::Restart }
        };
        // Don't let the library cancel a shard's handler, even if the shard was lost. The command must exit
        // before its shard is released.
        let member = shards.member(&args.member, &data).grace(args.restart_grace).never_drop_handlers();
        let member = args.release.iter().fold(member, ShardMember::release);
        member.run_until(stop, async |shard| run_command(args, grace, &shard, &starts).await).await?;
        obstacle.map_or(Ok(()), Err)
    };
    let result = session::explained(&atomix, result.await);
    session::close(&atomix, session::CLOSE_TIMEOUT).await;
    result
}

async fn open(atomix: &Atomix, ShardRun { at, layout, .. }: &ShardRun) -> Result<AnyShards> {
    let mut has_told = false;
    let opened = loop {
        let opened = match layout_of(layout) {
            Some(layout) => atomix.shards(&at.path, layout).await,
            None => atomix.get(&at.path).await,
        };
        match opened {
            Err(error) if is_shortage(&error) => {
                if !std::mem::replace(&mut has_told, true) {
                    note(&format!("waiting for free quota or disk space to create {}: {error}", at.path));
                }
                sleep(SHORTAGE_PAUSE).await;
            }
            opened => break opened,
        }
    };
    match opened {
        Err(Error::Resource(ResourceError::NotConfigured(path))) => {
            bail!("there are no shards at {path}: create them with --shards or --names")
        }
        Err(Error::Resource(error @ ResourceError::OtherConfiguration { .. })) => {
            bail!("{error}: change it with `atomix shards set`")
        }
        opened => Ok(opened?),
    }
}

/// State that the handlers of all shards share to coordinate starting their commands.
#[derive(Default)]
struct StartState {
    /// Ensures that commands start one at a time, which gives us a chance to extend the deadlines of running
    /// commands between starts.
    start_lock: Mutex<()>,
    /// Whether any command is known to have started. If so, a failure to start is treated as temporary.
    has_worked: AtomicBool,
    /// Notifies the member that the command can't be started at all.
    impossible: Notify,
}

/// Runs the command for one shard until it exits or has to be terminated.
async fn run_command(args: &ShardRun, grace: Duration, shard: &Shard, starts: &StartState) -> HandlerResult {
    let turn = starts.start_lock.lock().await;
    yield_now().await;
    drop(turn);
    if shard.is_stopping() {
        return Ok(());
    }
    if shard.valid_for() <= grace {
        return Err(
            "the command was not started, because the cluster hasn't confirmed this client's session \
            recently"
                .into(),
        );
    }
    let environment = vec![
        ("ATOMIX_SHARD", Some(shard.id().to_string())),
        ("ATOMIX_SHARD_COUNT", shard.count().map(|count| count.to_string())),
        ("ATOMIX_SHARD_TOKEN", Some(shard.token().to_string())),
        ("ATOMIX_SHARDS_PATH", Some(args.at.path.clone())),
        ("ATOMIX_MEMBER_ID", Some(args.member.clone())),
    ];
    let job = Job { is_alone: false, ..Job::new(&args.at, &args.job, grace, environment) };
    let interrupt = async || {
        // `watch` polls this closure only after the command has started.
        starts.has_worked.store(true, Relaxed);
        shard.stopping().await;
        Interrupt::End
    };
    let ending = job::watch(&job, || shard.valid_for(), shard.lost(), interrupt).await;
    if matches!(&ending, Ok(Ending::Exited(status)) if status.is_started) {
        starts.has_worked.store(true, Relaxed);
    }
    match ending {
        Err(error) => Err(job::unsupervised(&error).message.into()),
        Ok(Ending::Interrupted) => Ok(()),
        Ok(Ending::Lost) => Err("the command was stopped because the cluster was unreachable".into()),
        Ok(Ending::Exited(status)) if !status.is_started && status.code == Exit::Usage as u8 => {
            if starts.has_worked.load(Relaxed) {
                return Err("the command could not be started".into());
            }
            starts.impossible.notify_one();
            // Wait until the member shuts down and stops this handler. If we returned right away, every shard
            // would report the same failure again.
            let _ = timeout(grace, shard.stopping()).await;
            Ok(())
        }
        Ok(Ending::Exited(status)) if status.code == 0 => Ok(()),
        Ok(Ending::Exited(status)) => Err(format!("the command exited with code {}", status.code).into()),
    }
}
