//! Flips bits in files that a running server is using, and in both copies of the manifest at the same time.

use std::path::Path;
use std::time::Duration;

use atomix_server::ServerError;
use atomix_storage::StorageError;
use atomix_storage_file::inspect::Verdict;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::draw::{self, Flip};
use super::layout::{Class, Layout, Part, Side};
use super::reader::Reader;
use super::round::{Cluster, turn};
use super::servers::{SERVERS, address};
use super::verify;
use crate::copy::{self, Files};
use crate::task::{Context as _, Result};

/// After so many writes, a leader has an entry no longer in memory, but still in its log.
const FETCHED: u64 = 90;
/// Attempts to read a directory while the server writes to it.
const ATTEMPTS: usize = 50;
/// How long a server runs on with a corrupt file.
const PROOF_OF_PROGRESS: Duration = Duration::from_millis(150);
const POLL: Duration = Duration::from_millis(5);

impl Cluster {
    /// Flips a bit of a file in use. The server never serves the corruption, and never stops for it. It replaces
    /// the file if it reads it, and otherwise finds the corruption at its next start.
    pub(super) async fn flip_in_use(&mut self, number: usize) -> Result<()> {
        match number % 3 {
            0 => self.flip_and_go_on().await,
            1 => self.flip_what_a_follower_needs().await,
            _ => self.flip_the_snapshot_that_a_follower_needs().await,
        }
    }

    /// Flips any bit, and lets the server run on for a while.
    async fn flip_and_go_on(&mut self) -> Result<()> {
        let server = self.draw.random_range(0..SERVERS);
        let reader = Reader::begin(&self.load, server).await?;
        let flip = self.flip_live(server, |_| true).await?.ok_or("there is nothing to flip")?;
        tokio::time::sleep(PROOF_OF_PROGRESS).await;
        self.look_back(flip, reader, "in use, left in the files").await
    }

    /// Flips a bit of an entry that a follower misses, and that its leader must read from a file.
    async fn flip_what_a_follower_needs(&mut self) -> Result<()> {
        let (leader, follower) = self.leader_without_follower().await?;
        let reader = Reader::begin(&self.load, leader).await?;
        let last = self.servers.status(SERVERS - leader - follower).last_index.0;
        self.load.progress(FETCHED).await?;
        let missed = |part: &Part| part.index > Some(last) && part.side != Side::Last;
        let entry = |part: &Part| matches!(part.class, Class::Payload | Class::RecordHeader);
        let known = self.servers.status(leader).damage;
        let flip = self.flip_live(leader, |part| missed(part) && entry(part)).await?;
        self.catch_up(follower).await.context(format!("{flip:?} in use"))?;
        let Some(flip) = flip else { return self.end_reader(reader).await };
        let is_found = self.await_repair(leader, &known, &flip).await?;
        let how = if is_found { "in use, found by a read and replaced" } else { "in use, not read" };
        self.look_back(flip, reader, how).await
    }

    /// Flips a bit of a leader's newest snapshot before it is sent to a follower.
    async fn flip_the_snapshot_that_a_follower_needs(&mut self) -> Result<()> {
        let (leader, follower) = self.leader_without_follower().await?;
        let reader = Reader::begin(&self.load, leader).await?;
        let from = self.servers.status(leader).snapshot_index.0;
        let later = |status: &atomix::Status| status.snapshot_index.0 > from + 2 * FETCHED;
        self.servers.until(leader, "takes no snapshots", later).await?;
        let newest = [Class::SnapshotHeader, Class::SnapshotData, Class::SnapshotDescription];
        let known = self.servers.status(leader).damage;
        let flip = self.flip_live(leader, |part| newest.contains(&part.class)).await?;
        let flip = flip.ok_or("there is no snapshot to flip")?;
        self.catch_up(follower).await.context(format!("{flip} in use"))?;
        let is_found = self.await_repair(leader, &known, &flip).await?;
        let how = if is_found { "in use, in a snapshot to be sent, replaced" } else { "in use, not read" };
        self.look_back(flip, reader, how).await
    }

    /// If a server has found more corruption than the `known` one, waits until it has replaced the files, and
    /// checks that they are sound. Returns whether it has found any.
    async fn await_repair(&self, server: usize, known: &[String], flip: &Flip) -> Result<bool> {
        if self.servers.fresh_status(server).await?.damage == known {
            return Ok(false);
        }
        let is_repaired = |status: &atomix::Status| !status.has_damaged_files();
        let status = self.servers.until(server, "does not replace its corrupt files", is_repaired).await?;
        ensure!(status.votes, "{flip} in use has cost the vote: {}", status.notice);
        read_live(&self.servers.directory(server))
            .await
            .context(format!("{flip} in use, after its repair"))?;
        Ok(true)
    }

    /// Stops a follower. Returns the leader and that follower.
    async fn leader_without_follower(&mut self) -> Result<(usize, usize)> {
        let leader = self.servers.leader().await?;
        let follower = (leader + 1 + self.draw.random_range(0..SERVERS - 1)) % SERVERS;
        self.servers.stop(follower, true).await?;
        Ok((self.servers.leader().await?, follower))
    }

    /// Starts a server, and waits until it has applied what the others have committed by now.
    async fn catch_up(&mut self, server: usize) -> Result<()> {
        self.servers.start(server, false).await?;
        let others = (0..SERVERS).filter(|other| *other != server);
        let wanted = others.map(|other| self.servers.status(other).commit_index).max().unwrap_or_default();
        self.servers.until(server, "does not catch up", |own| own.applied_index >= wanted).await.map(drop)
    }

    /// Flips a bit of a file in use, within the parts that fit.
    async fn flip_live(&mut self, server: usize, fits: impl Fn(&Part) -> bool) -> Result<Option<Flip>> {
        let directory = self.servers.directory(server);
        let draw = &mut self.draw;
        let parts: Vec<Part> = read_live(&directory).await?.parts.into_iter().filter(fits).collect();
        let Some(any) = parts.choose(draw) else { return Ok(None) };
        let detected = draw.random_ratio(5, 6);
        let flip = draw::flip(draw, &parts, detected).unwrap_or_else(|| Flip::within(draw, any));
        // The server may have removed the file in the meantime. Then the flip has no effect.
        let _ = turn(&directory, &flip);
        Ok(Some(flip))
    }

    /// Stops the server, which must still run. Finds out what the flip has corrupted, and starts the server
    /// again.
    async fn look_back(&mut self, flip: Flip, reader: Reader, how: &'static str) -> Result<()> {
        let place = format!("{flip} in use of {}", address(reader.server));
        self.servers.stop(reader.server, true).await.context(&place)?;
        let (layout, hit) =
            undo(&flip, copy::read(&self.servers.directory(reader.server))?).context(&place)?;
        self.recover(reader, layout, hit.as_ref()).await.context(place)?;
        self.tally.lock().count(how, 1);
        Ok(())
    }

    /// Flips a bit of each manifest. Identity and vote are lost: the server must refuse to start, and leave
    /// the directory as it is. With an empty directory it joins again.
    pub(super) async fn flip_both_manifests(&mut self, number: usize) -> Result<()> {
        let server = number % SERVERS;
        let reader = Reader::begin(&self.load, server).await?;
        let layout = self.stop(server).await?;
        let directory = self.servers.directory(server);
        for part in layout.parts.iter().filter(|part| part.class == Class::ManifestPayload) {
            turn(&directory, &Flip::within(&mut self.draw, part))?;
        }
        let text = format!("both manifests of {}", address(server));
        let mut before = copy::read(&directory)?;
        let report = verify::inspect(directory.clone()).await.context(&text)?;
        ensure!(report.verdict == Verdict::Lost, "{text}: atomix log verify finds {:?}", report.findings);
        let started = self.servers.start(server, false).await;
        match started.as_ref().map_err(|error| error.downcast_ref::<ServerError>()) {
            Err(Some(ServerError::Storage(StorageError::Corrupt(words)))) if words.contains("manifest") => {}
            _ => bail!("{text}: the start should be refused: {started:?}"),
        }
        let mut after = copy::read(&directory)?;
        // The server writes the time of each start to the lock file.
        before.remove("lock");
        after.remove("lock");
        ensure!(before == after, "{text}: the directory was written to");
        std::fs::remove_dir_all(&directory)?;
        self.servers.start(server, true).await.context(text)?;
        self.servers.until(server, "does not get its vote again", |status| status.votes).await?;
        self.tally.lock().count("both manifests: refused, emptied and joined again", 1);
        self.end_reader(reader).await
    }
}

/// Returns the intact layout of what a server has left, and the part that was hit if the flipped byte is
/// still there. A directory with the flip holds less or can't be read. So of the two directories that differ
/// in this bit, the better one is the intact one.
fn undo(flip: &Flip, mut image: Files) -> Result<(Layout, Option<Part>)> {
    let found = Layout::of(&image);
    if let Some(byte) = image.get_mut(&flip.part.file).and_then(|bytes| bytes.get_mut(flip.at)) {
        *byte ^= 1 << flip.bit;
    }
    match (found, Layout::of(&image)) {
        (Err(found), Err(turned)) => bail!("after the stop: {found}; with the bit turned back: {turned}"),
        (Ok(found), Ok(turned)) if turned.held() <= found.held() => Ok((found, None)),
        // The byte is overwritten or gone.
        (Ok(found), Err(_)) => Ok((found, None)),
        (_, Ok(turned)) => {
            let mut parts = turned.parts.iter().filter(|part| part.file == flip.part.file);
            let hit = parts.find(|part| part.bytes.contains(&flip.at)).cloned();
            Ok((turned, hit))
        }
    }
}

/// Reads the directory of a running server. Retries while the files do not fit together.
async fn read_live(directory: &Path) -> Result<Layout> {
    let mut last = String::new();
    for _ in 0..ATTEMPTS {
        match copy::read(directory).map_err(|error| error.to_string()).and_then(|image| Layout::of(&image)) {
            Ok(layout) => return Ok(layout),
            Err(problem) => last = problem,
        }
        tokio::time::sleep(POLL).await;
    }
    bail!("{}, in use, can't be read: {last}", directory.display())
}
