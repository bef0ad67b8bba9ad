//! An external file that lock holders write to. It stores the highest fencing token that it has seen for each
//! lock, and rejects writes with a lower one.
//!
//! The tokens are saved with the same steps as in the real fence file, on a simulated disk that occasionally
//! loses power.

use std::collections::BTreeMap;
use std::io;

use atomix_coordination::fence_file::{self, FILE_BYTES, Step};
use atomix_protocol::{Index, ResourceId};
use atomix_resource::fencing::FencingToken;
use atomix_storage_file::Disk;

use crate::sim::checks::{Check, Failure, Invariant};
use crate::sim::devices::disk::SimDisk;
use crate::sim::devices::power_loss::{CrashKind, PowerLossModel};
use crate::sim::history::session_model::Model;
use crate::sim::run::coverage::{Coverage, Situation};
use crate::sim::run::random::{Component, Random};

/// Probability of a power cut during a write or right after it.
const POWER_CUT: f64 = 0.1;

/// The guarded file.
#[derive(Debug)]
pub(crate) struct GuardedFile {
    /// The highest accepted token of each lock.
    accepted: BTreeMap<ResourceId, Index>,
    /// The highest stored token of each lock.
    remembered: BTreeMap<ResourceId, Index>,
    disk: SimDisk,
    random: Random,
}

impl GuardedFile {
    pub(crate) fn new(seed: u64) -> Self {
        let random = Random::stream(seed, Component::Fence, 0);
        GuardedFile {
            accepted: BTreeMap::new(),
            remembered: BTreeMap::new(),
            disk: SimDisk::default(),
            random,
        }
    }

    /// Copies the file and its disk.
    pub(crate) fn copy(&self, seed: u64) -> Self {
        let disk = self.disk.copy();
        let random = Random::stream(seed, Component::Fence, 1);
        GuardedFile { accepted: self.accepted.clone(), remembered: self.remembered.clone(), disk, random }
    }

    /// A write arrives. Accepted tokens ascend, and each was really granted.
    pub(crate) fn write(&mut self, guard: FencingToken, model: &Model, coverage: &mut Coverage) -> Check {
        let FencingToken { lock, token } = guard;
        let remembered = self.remembered.get(&lock).copied().unwrap_or_default();
        if token < remembered {
            coverage.count(Situation::StaleWriteRefused, 1);
            return Ok(());
        }
        if token > remembered && !self.remember(lock, token)? {
            return Ok(());
        }
        let last = self.accepted.insert(lock, token).unwrap_or_default();
        check!(
            Invariant::ResourceGuarantees,
            token >= last,
            "a write with {guard:?} is accepted after {last}"
        )?;
        check!(
            Invariant::ResourceGuarantees,
            model.grants.contains_key(&(lock, token)),
            "{guard:?} was never granted"
        )?;
        if self.random.chance(POWER_CUT) { self.lose_power() } else { Ok(()) }
    }

    /// Stores a token. Returns `false` if the power failed before the token was durable.
    fn remember(&mut self, lock: ResourceId, token: Index) -> Result<bool, Failure> {
        let steps = fence_file::replace(token.0);
        let cut = self.random.chance(POWER_CUT).then(|| self.random.below(steps.len() as u64) as usize);
        for (at, step) in steps.into_iter().enumerate() {
            if cut == Some(at) {
                self.lose_power()?;
                return Ok(false);
            }
            let done = carry_out(&mut self.disk, &name_of(lock), step);
            check!(Invariant::ResourceGuarantees, done.is_ok(), "a fence can't be written: {done:?}")?;
        }
        self.remembered.insert(lock, token);
        Ok(true)
    }

    /// Restarts the machine with the content of its disk.
    fn lose_power(&mut self) -> Check {
        let wear = PowerLossModel { tearing: true, recycling: false };
        self.disk.lock().crash(CrashKind::Power, wear, &mut self.random);
        let locks: Vec<ResourceId> = self.accepted.keys().chain(self.remembered.keys()).copied().collect();
        self.remembered.clear();
        for lock in locks {
            let mut bytes = [0; FILE_BYTES + 1];
            let Ok(length) = self.disk.read_at(&name_of(lock), 0, &mut bytes) else { continue };
            let token = fence_file::decode(&bytes[..length]);
            check!(
                Invariant::ResourceGuarantees,
                token.is_some(),
                "a power cut corrupted the fence of lock {}",
                lock.0
            )?;
            self.remembered.extend(token.map(|token| (lock, Index(token))));
        }
        Ok(())
    }
}

fn name_of(lock: ResourceId) -> String {
    format!("fence-{}", lock.0)
}

fn carry_out(disk: &mut SimDisk, name: &str, step: Step) -> io::Result<()> {
    let successor = format!("{name}.new");
    match step {
        Step::Clear => match disk.remove(&successor) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        },
        Step::Create(content) => {
            disk.allocate(&successor, 0)?;
            disk.write_at(&successor, 0, &[content.as_bytes()])
        }
        Step::Sync => disk.sync(&successor),
        Step::Rename => disk.rename(&successor, name),
        Step::SyncFolder => disk.sync_dir(),
    }
}
