//! Restores every server's disk from a backup at the end of some runs. The history and the checkers are
//! rolled back to the same point.

use crate::sim::checks::checkers::Checkers;
use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::disk::SimDisk;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::server_state::DiskDamage;
use crate::sim::history::History;
use crate::sim::history::session_model::Model;
use crate::sim::nodes::client::Client;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::world::World;
use crate::sim::trace::Actor;
use crate::sim::workload::guarded_file::GuardedFile;

/// Share of runs with a restore.
const SHARE: f64 = 0.4;

/// Copy of all disks, with the state of the checkers at that time.
pub(crate) struct Backup {
    disks: Vec<(SimDisk, DiskDamage)>,
    history: History,
    checkers: Checkers,
    model: Model,
    guarded: GuardedFile,
}

impl World {
    /// Copies the disks of the stopped servers, if this run has a restore.
    pub(crate) fn copy_disks(&self) -> Option<Backup> {
        let mut random = Random::stream(self.seed, Component::End, 1);
        if self.profile == Profile::Core || !random.chance(SHARE) {
            return None;
        }
        Some(Backup {
            disks: self.servers.iter().map(|server| (server.disk.copy(), server.damage.clone())).collect(),
            history: self.history.clone(),
            checkers: self.checkers.clone(),
            model: self.model.clone(),
            guarded: self.workload.guarded_file.copy(self.seed),
        })
    }

    /// Restores all disks and restarts the servers. A session that has seen a later state ends before it gets
    /// an answer.
    pub(crate) fn put_back(&mut self, copy: Backup) -> Check {
        let mut random = Random::stream(self.seed, Component::End, 2);
        self.stop_everywhere(CrashKind::Process, &mut random)?;
        let applied = copy.model.applied;
        self.trace.change(self.now, || format!("all disks are restored from a backup at index {applied}"));
        for (server, (disk, damage)) in self.servers.iter_mut().zip(copy.disks) {
            server.disk = disk;
            server.damage = damage;
            server.restored = true;
        }
        // Situations that have occurred still count.
        let situations = std::mem::take(&mut self.history.situations);
        self.history = copy.history;
        self.history.situations = situations;
        self.checkers = copy.checkers;
        self.workload.guarded_file = copy.guarded;
        self.model.return_to(copy.model);
        self.workload.completed = self.workload.completed.min(applied);
        self.workload.results.lock().restored();
        self.clients.iter_mut().for_each(|client| client.outlive(applied));
        let ahead = self.clients.iter().filter(|client| client.is_ahead()).count();
        self.coverage.count(Situation::ClientOutlivedRestore, ahead as u64);
        self.start_everywhere(&mut random);
        // Nobody can tell a client that its session has ended until a leader has replayed the log.
        self.expect_leader("after the restore")?;
        let ahead = |world: &World| world.clients.iter().position(Client::is_ahead).map(Actor::Client);
        self.expect_none(
            Invariant::RestoreSafety,
            self.progress_deadline(),
            "a client goes on that has seen more",
            ahead,
        )
    }
}
