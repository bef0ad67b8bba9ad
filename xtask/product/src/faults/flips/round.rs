//! Runs the rounds on one cluster. Each round stops a server, flips a bit in its files, restarts it and
//! checks the effects.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use atomix::Status;
use harness::load::{Load, Writes};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::draw::{self, Draw, Flip};
use super::layout::{Class, Effect, Layout, Part, part};
use super::reader::Reader;
use super::servers::{ELECTION, SERVERS, Servers, address};
use super::tally::Tally;
use super::verify;
use crate::copy::{self, Files};
use crate::server::{segment_number, used};
use crate::task::{Context as _, Result};

/// How long a server that does not vote is watched.
const WATCHED: Duration = ELECTION.1.saturating_mul(3);
/// Time between two writes of the one writer.
const PACE: Duration = Duration::from_millis(3);
/// Maximum number of sessions of the writer. It should lose none.
const SESSIONS: u64 = 5;

/// A cluster under a steady load.
pub(super) struct Cluster {
    pub(super) servers: Servers,
    pub(super) load: Load,
    pub(super) draw: Draw,
    pub(super) tally: Arc<Mutex<Tally>>,
    /// The corrupt directory before the start of its server. It helps to explain a failure.
    pub(super) evidence: Files,
}

impl Cluster {
    pub(super) async fn begin(home: PathBuf, draw: Draw, tally: Arc<Mutex<Tally>>) -> Result<Self> {
        let servers = Servers::begin(home).await?;
        let load = Load::start(servers.clients(), Writes { pace: PACE, ..Writes::new(1, 96, 8..708) });
        // With two snapshots at each server, the first rounds already find bytes of all classes.
        for server in 0..SERVERS {
            servers.until(server, "has no snapshots", |status| status.counters.snapshots_taken >= 2).await?;
        }
        Ok(Cluster { servers, load, draw, tally, evidence: Files::new() })
    }

    /// Stops a server, flips a bit of its files, starts the server, and checks the effects. `detected`
    /// chooses a bit whose flip a start must detect.
    pub(super) async fn flip(&mut self, number: usize, detected: bool) -> Result<()> {
        let server = number % SERVERS;
        let reader = Reader::begin(&self.load, server).await?;
        let layout = self.stop(server).await?;
        let flip = draw::flip(&mut self.draw, &layout.parts, detected).ok_or("there is nothing to flip")?;
        turn(&self.servers.directory(server), &flip)?;
        let Part { class, side, effect, .. } = flip.part;
        let recovered = self.recover(reader, layout, Some(&flip.part)).await;
        recovered.context(format!("{flip} of {} (expected: {effect:?})", address(server)))?;
        let by_snapshot = self.servers.status(server).counters.snapshots_installed > 0;
        let mut tally = self.tally.lock();
        tally.flips.entry((class, side)).or_default()[effect as usize] += 1;
        tally.by_snapshot += u64::from(effect == Effect::NeedsRepair && by_snapshot);
        tally.by_entries += u64::from(effect == Effect::NeedsRepair && !by_snapshot);
        Ok(())
    }

    /// Stops a server, and reads its directory, which must be intact.
    pub(super) async fn stop(&mut self, server: usize) -> Result<Layout> {
        let status = self.servers.status(server);
        // A committed entry need not be durable here yet, and a durable entry need not be committed.
        let durable = status.durable_index.min(status.commit_index).0;
        let in_good_order = self.draw.random_ratio(3, 4);
        self.servers.stop(server, in_good_order).await?;
        self.evidence = copy::read(&self.servers.directory(server))?;
        let layout = Layout::of(&self.evidence).context(format!("{} after its stop", address(server)))?;
        let last = layout.last();
        ensure!(last >= durable, "entries of {} end at {last}, and {durable} was durable", address(server));
        Ok(layout)
    }

    /// Starts the corrupt server of a reader, and checks all effects of the corruption. `layout` describes the
    /// directory without the flip. `hit` is `None` if the server has overwritten the flipped byte.
    pub(super) async fn recover(&mut self, reader: Reader, layout: Layout, hit: Option<&Part>) -> Result<()> {
        let server = reader.server;
        let directory = self.servers.directory(reader.server);
        let needs_repair = hit.is_some_and(|part| part.effect == Effect::NeedsRepair);
        self.evidence = copy::read(&directory)?;
        let meant = hit.filter(|part| part.class.means_something()).map(|part| part.file.as_str());
        verify::look(&directory, &layout, meant).await.context("atomix log verify")?;
        self.tally.lock().count("found by `atomix log verify`", u64::from(meant.is_some()));
        // A server that is cut off can't be repaired before its status is checked.
        let is_cut_off = needs_repair || self.draw.random_ratio(1, 3);
        self.servers.cut_off(is_cut_off.then_some(server));
        self.servers.start(server, false).await.context("does not start")?;
        self.check_reported(server, &layout, hit.filter(|part| part.effect != Effect::None))?;
        let Status { abstains_until, notice, damage, .. } = self.servers.status(server);
        ensure!(abstains_until.is_some() == needs_repair, "repairs until {abstains_until:?}; {damage:?}");
        if needs_repair {
            ensure!(notice.contains("corrupt"), "does not vote, and its notice is {notice:?}");
            self.try_without_vote(server, layout.last()).await?;
        }
        self.servers.cut_off(None);
        let begin = Instant::now();
        let well = |status: &Status| status.abstains_until.is_none() && status.leader.is_some();
        let status = self.servers.until(server, "does not recover", well).await?;
        ensure!(status.votes, "has no vote: {}", status.notice);
        if needs_repair {
            self.tally.lock().without_vote.push(begin.elapsed());
        }
        self.end_reader(reader).await?;
        self.all_run().await?;
        self.evidence = Files::new();
        Ok(())
    }

    pub(super) async fn end_reader(&self, reader: Reader) -> Result<()> {
        let read = reader.end(&self.servers).await?;
        self.tally.lock().count("values read one by one from corrupt servers", read.values);
        Ok(())
    }

    /// Checks the corruption that a server reports right after its start. Records a corrupt file that the server
    /// does not name.
    fn check_reported(&self, server: usize, layout: &Layout, detected: Option<&Part>) -> Result<()> {
        let damage = self.servers.status(server).damage;
        let known = &layout.known_damage;
        ensure!(
            detected.is_some() || damage.len() <= known.len(),
            "reports corruption that is none: {damage:?}"
        );
        let mut files = known.iter().chain(detected.map(|part| &part.file));
        if let Some(file) = files.find(|file| !damage.iter().any(|words| names(words, file))) {
            self.tally.lock().unnamed.push(format!("{file} is corrupt, and reported is {damage:?}"));
        }
        Ok(())
    }

    /// Checks that a server that is cut off does not vote before index `last`. Sometimes gives the server
    /// further chances to do so.
    async fn try_without_vote(&mut self, server: usize, last: u64) -> Result<()> {
        self.check_no_vote(server, last)?;
        if self.draw.random_ratio(1, 8) {
            let term = self.servers.status(server).term;
            self.watch(server, |status| status.term == term && !status.votes).await.context("alone")?;
            self.tally.lock().count("without a vote, watched alone", 1);
        }
        if self.draw.random_ratio(1, 8) {
            self.flip_again(server, last).await?;
        }
        if self.draw.random_ratio(1, 12) {
            self.watch_pair(server).await?;
        }
        Ok(())
    }

    fn check_no_vote(&self, server: usize, last: u64) -> Result<()> {
        let status = self.servers.status(server);
        let waits = status.abstains_until.is_some_and(|until| until.0 >= last);
        ensure!(waits && !status.votes, "should not vote before index {last}: {status:?}");
        Ok(())
    }

    /// Corrupts the files of a server that does not vote once more. After another start, it must not vote
    /// before the same index.
    async fn flip_again(&mut self, server: usize, last: u64) -> Result<()> {
        self.servers.stop(server, false).await?;
        let directory = self.servers.directory(server);
        let image = copy::read(&directory)?;
        let files = image.iter().filter(|(_, bytes)| used(bytes) > 0);
        let (file, bytes) = files.choose(&mut self.draw).ok_or("there is nothing to flip")?;
        let flip = Flip::within(&mut self.draw, &part(file, 0..used(bytes), Class::Unused, Effect::None));
        turn(&directory, &flip)?;
        self.evidence = copy::read(&directory)?;
        self.servers.start(server, false).await.context(format!("and {flip}: does not start"))?;
        self.check_no_vote(server, last).context(format!("and {flip} before the repair"))?;
        self.tally.lock().count("without a vote, corrupt again", 1);
        Ok(())
    }

    /// Checks for several election timeouts that a server stays a follower without a vote, and that a further
    /// condition holds.
    async fn watch(&self, server: usize, holds: impl Fn(&Status) -> bool) -> Result<()> {
        let begin = Instant::now();
        while begin.elapsed() < WATCHED {
            let status = self.servers.fresh_status(server).await?;
            let quiet = status.role == "follower" && status.abstains_until.is_some();
            ensure!(quiet && holds(&status), "has taken part in an election: {status:?}");
        }
        Ok(())
    }

    /// Stops the leader for a while. Checks that the corrupt server does not vote for the only other server
    /// that runs.
    async fn watch_pair(&mut self, server: usize) -> Result<()> {
        let Some(leader) = self.servers.leads() else { return Ok(()) };
        let other = SERVERS - server - leader;
        self.servers.stop(leader, false).await?;
        // The other server may have been elected right before.
        if self.servers.fresh_status(other).await?.role != "leader" {
            self.servers.cut_off(None);
            let watched = self.watch(server, |_| self.servers.status(other).role != "leader").await;
            let role = self.servers.status(other).role;
            watched.context(format!("with {} only, a {role}", address(other)))?;
            self.tally.lock().count("without a vote, watched with one other server", 1);
        }
        self.servers.start(leader, false).await
    }

    /// Checks that all servers run, and that the writer goes on.
    async fn all_run(&self) -> Result<()> {
        for server in 0..SERVERS {
            self.servers.check_runs(server).await?;
        }
        ensure!(self.load.counts().sessions <= SESSIONS, "the writer has lost {SESSIONS} sessions");
        self.load.progress(1).await
    }
}

/// Whether a message about corruption names a file.
fn names(words: &str, file: &str) -> bool {
    let number = segment_number(file);
    words.contains(file) || number.is_some_and(|number| words.contains(&format!("segment {number} ")))
}

/// Flips a bit of a file in a directory.
pub(super) fn turn(directory: &Path, Flip { part, at, bit }: &Flip) -> std::io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(directory.join(&part.file))?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, *at as u64)?;
    file.write_all_at(&[byte[0] ^ 1 << bit], *at as u64)
}
