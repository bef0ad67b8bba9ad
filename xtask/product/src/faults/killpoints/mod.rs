//! `cargo xtask killpoints`: kills a server just before a system call that writes, syncs, renames, removes or
//! creates a file.
//!
//! The task first records a server's system calls with strace. Each *kill point* is one of those calls. The
//! points are spread over a first start, normal work under load, snapshots, and a restart on the directory
//! that the previous point left behind.
//!
//! After each kill, the server must restart, become the leader and have every acknowledged write. The cluster
//! has only one server, so that no other server can replace data that is missing from its disk.

mod failing;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use harness::load::WAIT;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;

use super::strace::{self, Point};
use super::{BUSY_FILES, Site, any_end, load};
use crate::server;
use crate::task::{Context as _, End, Result};

const WRITERS: u64 = 4;
/// Maximum number of points that are replaced because a server did not reach them.
const REPLACED: u64 = 400;
/// Longest wait for a server to reach its point.
const REACHED: Duration = Duration::from_millis(1500);
/// Length of the run whose calls are recorded.
const LOOK: Duration = Duration::from_millis(700);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of points at which a server is killed
    #[arg(long, default_value_t = 300)]
    points: u64,
    /// Let a write, sync or rename fail instead, at one server of three
    #[arg(long)]
    eio: bool,
    #[command(flatten)]
    options: server::Options,
}

/// When a server reaches a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum When {
    /// On an empty directory, before any request.
    Start,
    /// Under load.
    Run,
    /// Under load, when it writes a snapshot or removes what the snapshot replaces.
    Snapshot,
    /// On the directory that the last point has left.
    Again,
}

const KINDS: [When; 4] = [When::Start, When::Run, When::Snapshot, When::Again];

pub(crate) async fn run(arguments: &Arguments) -> Result<End> {
    if let Err(why) = if arguments.eio { strace::probe_attaching() } else { strace::probe() } {
        return Ok(End::Skipped(why.to_string()));
    }
    let executable = arguments.options.executable()?;
    if arguments.eio {
        return failing::run(&executable).await;
    }
    println!(
        "killpoints: {} points, seed {}: {}",
        arguments.points,
        arguments.options.seed,
        executable.display()
    );
    let begin = Instant::now();
    let mut site = Site::prepare(&executable, 1, BUSY_FILES, 0)?;
    let candidates = candidates(&mut site).await;
    let candidates = site.stop(candidates).await?;
    println!("killpoints: calls seen that change the disk: {}", by_kind(&candidates));
    let points = RefCell::new(Points::draw(candidates, arguments.points, arguments.options.seed));
    let server = async || {
        let mut site = Site::prepare(&executable, 1, BUSY_FILES, WRITERS)?;
        let ended = attempts(&mut site, &points).await;
        site.stop(ended).await
    };
    // Two servers try points at the same time.
    let (one, other) = tokio::try_join!(server(), server())?;
    let Points { reached, missed, .. } = points.take();
    let distinct = reached.iter().flatten().count() as u64;
    println!("{distinct} distinct kill points ({}; {missed} more not reached)", by_kind(&reached));
    println!("  {} acknowledged writes, 0 lost, recovered each time ({:.0?})", one + other, begin.elapsed());
    ensure!(
        distinct >= arguments.points,
        "only {distinct} distinct points of {} were reached",
        arguments.points
    );
    Ok(End::Passed)
}

fn by_kind(points: &[BTreeSet<Point>; 4]) -> String {
    let [start, run, snapshots, again] = points.each_ref().map(BTreeSet::len);
    format!("{start} at a first start, {run} in a run, {snapshots} at snapshots, {again} at a start again")
}

/// The points of each kind, in the order of [`KINDS`]. Each point is tried once.
#[derive(Default)]
struct Points {
    untried: [Vec<Point>; 4],
    /// Number of points that are still to be tried.
    wanted: [u64; 4],
    reached: [BTreeSet<Point>; 4],
    /// Number of points not reached.
    missed: u64,
}

impl Points {
    fn draw(candidates: [BTreeSet<Point>; 4], times: u64, seed: u64) -> Points {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut untried = candidates.map(Vec::from_iter);
        for points in &mut untried {
            points.shuffle(&mut random);
        }
        let share = times * 3 / 10;
        let again = times / 10;
        Points { untried, wanted: [share, times - 2 * share - again, share, again], ..Points::default() }
    }

    fn next(&mut self) -> Option<(When, Point)> {
        // The run has most points, so it gets what other kinds lack.
        for when in KINDS.into_iter().chain([When::Run]) {
            let wanted = &mut self.wanted[when as usize];
            let untried = &mut self.untried[when as usize];
            if let Some(point) = untried.pop_if(|_| *wanted > 0) {
                *wanted -= 1;
                return Some((when, point));
            }
            self.wanted[When::Run as usize] += std::mem::take(wanted);
        }
        None
    }

    /// Lets another point take the place of one that was not reached.
    fn miss(&mut self, when: When) {
        self.missed += 1;
        self.wanted[when as usize] += u64::from(self.missed <= REPLACED);
    }
}

/// Tries points until none is left. Returns the number of acknowledged writes.
async fn attempts(site: &mut Site, points: &RefCell<Points>) -> Result<u64> {
    let mut acknowledged = 0;
    loop {
        let Some((when, point)) = points.borrow_mut().next() else { return Ok(acknowledged) };
        if attempt(site, when, &point).await.context(format!("{when:?}, killed at {point}"))? {
            points.borrow_mut().reached[when as usize].insert(point);
        } else {
            points.borrow_mut().miss(when);
        }
        acknowledged += site.load.acknowledged();
    }
}

/// Tries a point, and returns whether the server reached it. Afterwards the server must start and have all
/// acknowledged writes.
async fn attempt(site: &mut Site, when: When, point: &Point) -> Result<bool> {
    site.cluster.kill_all().await?;
    if when != When::Again {
        empty(site)?;
    }
    site.start(&strace::killing(point, &site.cluster.directory(0)))?;
    let reached = tokio::time::timeout(REACHED, any_end(&mut site.cluster)).await;
    if let Ok(ended) = &reached {
        ensure!(ended.contains("SIGKILL"), "{ended}");
    }
    site.cluster.kill_all().await?;
    site.start(&[])?;
    site.check(false).await?;
    Ok(reached.is_ok())
}

/// Removes the data directory, and starts new writers.
fn empty(site: &mut Site) -> std::io::Result<()> {
    site.load = load(&site.cluster, WRITERS);
    let directory = site.cluster.directory(0);
    if directory.exists() { std::fs::remove_dir_all(directory) } else { Ok(()) }
}

/// Records the calls of a first start, of a run with its snapshots, and of a start after that. The site
/// begins without writers.
async fn candidates(site: &mut Site) -> Result<[BTreeSet<Point>; 4]> {
    let (start, _) = look(site, Duration::ZERO).await?;
    let (_, again) = look(site, Duration::ZERO).await?;
    empty(site)?;
    let (run, _) = look(site, LOOK).await?;
    let (snapshots, run) = run.into_iter().partition(|Point { call, file, .. }| {
        let on_snapshot = file.as_ref().is_some_and(|file| file.contains("snap"));
        on_snapshot || call.starts_with("unlink") || call.starts_with("rename")
    });
    Ok([start, run, snapshots, again])
}

/// Starts the server, and returns its calls on its data directory until a while after it leads: counted by
/// file, and over all files.
async fn look(site: &mut Site, after: Duration) -> Result<(BTreeSet<Point>, BTreeSet<Point>)> {
    let trace = site.cluster.log(0).with_extension("trace");
    site.start(&strace::looking(&trace))?;
    site.cluster.leader(WAIT).await?;
    tokio::time::sleep(after).await;
    site.cluster.kill_all().await?;
    let calls = strace::read(&strace::written(&trace)?, &site.cluster.directory(0));
    ensure!(!calls.is_empty(), "strace has recorded no call on the data directory");
    Ok(calls.into_iter().unzip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(kind: &str, count: u32) -> BTreeSet<Point> {
        (1..=count).map(|nth| Point { call: kind.into(), file: None, nth }).collect()
    }

    /// Draws points, of which the first few of each kind are not reached.
    fn drawn(counts: [u32; 4], times: u64, unreached: u64) -> [usize; 4] {
        let kinds = KINDS.map(|when| points(&format!("{when:?}"), counts[when as usize]));
        let mut points = Points::draw(kinds, times, 7);
        let mut missed = [0; 4];
        let mut reached = BTreeSet::new();
        while let Some((when, point)) = points.next() {
            if missed[when as usize] < unreached {
                missed[when as usize] += 1;
                points.miss(when);
            } else {
                assert!(reached.insert((when, point)), "twice");
            }
        }
        KINDS.map(|when| reached.iter().filter(|(of, _)| *of == when).count())
    }

    #[test]
    fn no_point_is_tried_twice_and_the_run_gets_what_the_others_lack() {
        assert_eq!(drawn([39, 730, 37, 20], 300, 0), [39, 204, 37, 20]);
        assert_eq!(drawn([39, 730, 37, 20], 30, 0), [9, 9, 9, 3]);
        assert_eq!(drawn([39, 730, 37, 20], 300, 5), [34, 219, 32, 15]);
        assert_eq!(drawn([3, 10, 3, 3], 100, 0), [3, 10, 3, 3]);
    }
}
