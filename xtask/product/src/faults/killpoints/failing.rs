//! `cargo xtask killpoints --eio`: makes a single write, sync or rename fail on one of three servers under
//! load.
//!
//! The server must report the file whose call failed first, and stay up so that it can keep reporting it. It
//! must stop using its disk, even though the next call would succeed, and exit with a dedicated exit code on
//! SIGTERM. If it was the leader, another server must take over. No acknowledged write may be lost, even on
//! the failed server after it restarts.

use std::path::Path;
use std::time::Instant;

use atomix_cli::cluster::{Cluster, until};
use atomix_cli::exit::Exit;
use harness::load::{Load, WAIT};
use rustix::process::Signal;
use tokio::process::{Child, Command};

use super::WRITERS;
use crate::faults::{BUSY_FILES, PROOF_OF_PROGRESS, Site, strace};
use crate::server::{files, segment_number};
use crate::task::{Context as _, End, Result};

/// The file whose call fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Of {
    Log,
    Manifest,
    /// The snapshot that is being made.
    Snapshot,
    Directory,
}

/// The call that fails, its file, and whether the server leads.
const ROUNDS: [(&str, Of, bool); 11] = [
    ("fdatasync", Of::Log, true),
    ("fdatasync", Of::Log, false),
    ("pwritev", Of::Log, true),
    ("pwritev", Of::Log, false),
    ("fdatasync", Of::Manifest, true),
    ("pwritev", Of::Manifest, false),
    ("pwritev", Of::Snapshot, true),
    ("fdatasync", Of::Snapshot, false),
    ("rename", Of::Snapshot, true),
    ("fsync", Of::Directory, true),
    ("fdatasync", Of::Log, true),
];
/// Number of new segments that the log may have begun before the call fails.
const AHEAD: u64 = 32;
/// Role of a server whose disk failed.
const FAILED: &str = "failed";
/// Name of the data directory itself in the server's notice.
const DIRECTORY: &str = "the data directory";

pub(super) async fn run(executable: &Path) -> Result<End> {
    let begin = Instant::now();
    let mut site = Site::prepare(executable, 3, BUSY_FILES, WRITERS)?;
    site.start(&[])?;
    let ended = rounds(&mut site).await;
    let acknowledged = site.load.acknowledged();
    site.stop(ended).await?;
    println!("{} failed calls: each server named the file and stayed up, the others went on", ROUNDS.len());
    println!("  {acknowledged} acknowledged writes, 0 lost ({:.0?})", begin.elapsed());
    Ok(End::Passed)
}

async fn rounds(site: &mut Site) -> Result<()> {
    for (round, (call, of, leads)) in ROUNDS.into_iter().enumerate() {
        let leader = site.cluster.leader(WAIT).await?;
        let (victim, role) = if leads { (leader, "leader") } else { ((leader + 1) % 3, "follower") };
        let what = format!("{call} ({of:?}) of server {}, {role}", victim + 1);
        // A server makes many calls on its log, and few on other files.
        let nth = if of == Of::Log { 1 + 7 * round as u32 } else { 1 };
        let (file, pause) = fail(site, victim, call, of, nth).await.context(&what)?;
        println!("killpoints --eio: {what}: {file} is named; acknowledged again after {pause} ms");
    }
    Ok(())
}

/// Lets the n-th call on a file fail. Returns that file, and how long no write was acknowledged, in
/// milliseconds.
async fn fail(site: &mut Site, victim: usize, call: &str, of: Of, nth: u32) -> Result<(String, u128)> {
    let Site { cluster, load } = site;
    // Without load the server would not make the call.
    load.progress(PROOF_OF_PROGRESS).await?;
    let pid = cluster.pid(victim).ok_or("the server does not run")?;
    let led = cluster.status(victim).await.filter(|status| status.role == "leader");
    let directory = cluster.directory(victim);
    let trace = cluster.log(victim).with_extension("trace");
    let arguments =
        [strace::failing(pid, call, nth, &trace), strace::only(&directory, &of.files(&directory)?)];
    let mut strace = Command::new("strace").args(arguments.concat()).kill_on_drop(true).spawn()?;
    let pause = watched(cluster, load, victim, &mut strace).await?;
    strace.kill().await?;
    let files = strace::injected(&strace::written(&trace)?, &directory).ok_or("no call has failed")?;
    // Another server must lead, in a later term if the victim led before.
    let leader = cluster.leader(WAIT).await?;
    let term = cluster.status(leader).await.ok_or("the leader does not answer")?.term;
    let later = led.is_none_or(|led| term > led.term);
    ensure!(leader != victim && later, "server {} leads in term {term}", leader + 1);
    load.progress(PROOF_OF_PROGRESS).await?;
    load.check().await?;
    let file = still_reports(cluster, load, victim, &files).await?;
    cluster.signal(victim, Signal::TERM)?;
    let code = cluster.ended(victim, WAIT).await?;
    ensure!(code == Some(Exit::DataDirectory as i32), "the server ended with exit code {code:?}");
    cluster.start_server(victim)?;
    site.check_at(victim).await?;
    Ok((file, pause))
}

impl Of {
    /// Returns the names of the files; an empty name for the directory itself.
    fn files(self, directory: &Path) -> Result<Vec<String>> {
        Ok(match self {
            Of::Log => {
                let numbers = files(directory)?.into_keys().filter_map(|name| segment_number(&name));
                let newest = numbers.max().ok_or("the server has no log")?;
                let near = newest.saturating_sub(2)..=newest + AHEAD;
                near.map(|number| format!("log-{number:016x}.seg")).collect()
            }
            Of::Manifest => ["manifest-0", "manifest-1"].map(str::to_owned).into(),
            Of::Snapshot => vec!["snapshot.tmp".into()],
            Of::Directory => vec![String::new()],
        })
    }
}

/// Waits until the server reports its failed disk and the others go on. Returns how long no write was
/// acknowledged, in milliseconds.
async fn watched(cluster: &Cluster, load: &Load, victim: usize, strace: &mut Child) -> Result<u128> {
    let goes_on = async {
        load.figures().await?;
        let failed = async || cluster.status(victim).await.filter(|status| status.role == FAILED);
        until("the server to report its failed disk", WAIT, failed).await?;
        load.progress(PROOF_OF_PROGRESS).await?;
        load.figures().await
    };
    tokio::select! {
        figures = goes_on => Ok(figures?.longest_pause.as_millis()),
        // Strace also ends when the server does.
        how = strace.wait() => bail!("the server or strace has ended: {}", how?),
    }
}

/// Checks that the server still answers, names one of the files whose call failed, has logged that once, and
/// leaves its disk as it is. Returns the name of the file.
async fn still_reports(cluster: &Cluster, load: &Load, victim: usize, failed: &[String]) -> Result<String> {
    let before = files(&cluster.directory(victim))?;
    load.progress(PROOF_OF_PROGRESS).await?;
    let status = cluster.status(victim).await.ok_or("the server does not answer any more")?;
    let mut names = failed.iter().map(|file| if file.is_empty() { DIRECTORY } else { file });
    let file = names.find(|file| status.notice.contains(file));
    let file = file.ok_or(format!("a call on {failed:?} failed first; the notice is {:?}", status.notice))?;
    let names_it = |words: &str| words.contains("Input/output error") && words.contains(file);
    let out_of_service = status.role == FAILED && !status.is_ready() && !status.votes;
    ensure!(names_it(&status.notice) && out_of_service, "unexpected status: {status:?}");
    let after = files(&cluster.directory(victim))?;
    ensure!(before == after, "the server goes on to write: {before:?}, then {after:?}");
    let log = std::fs::read_to_string(cluster.log(victim))?;
    let last_start = log.rsplit(" listening ").next().unwrap_or_default();
    let errors: Vec<&str> = last_start.lines().filter(|line| line.contains("ERROR")).collect();
    ensure!(matches!(errors[..], [one] if names_it(one)), "the server has logged other errors: {errors:?}");
    Ok(file.to_owned())
}
