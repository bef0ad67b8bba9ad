//! Restores all servers from a backup at the end of some runs. The checkers return to the same state.

use crate::sim::checks::Check;
use crate::sim::checks::checkers::Checker;
use crate::sim::devices::disk::SimDisk;
use crate::sim::devices::power_loss::Loss;
use crate::sim::faults::server_state::DiskDamage;
use crate::sim::history::session_model::Model;
use crate::sim::nodes::client::Client;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::world::World;
use crate::sim::workload::guarded_file::Guarded;

/// Share of runs with a restore.
const SHARE: f64 = 0.4;

/// Copy of all disks, with the state of the checkers at that time.
pub(crate) struct Copy {
    disks: Vec<(SimDisk, DiskDamage)>,
    checker: Checker,
    model: Model,
    guarded: Guarded,
}

impl World {
    /// Copies the disks of the stopped servers, if this run has a restore.
    pub(crate) fn copy_disks(&self) -> Option<Copy> {
        let mut random = Random::stream(self.seed, Component::End, 1);
        (self.profile == Profile::Full && random.chance(SHARE)).then(|| Copy {
            disks: self.servers.iter().map(|server| (server.disk.copy(), server.damage.clone())).collect(),
            checker: self.checker.clone(),
            model: self.model.clone(),
            guarded: self.guarded.copy(self.seed),
        })
    }

    /// Restores all disks and restarts the servers. A session that has seen a later state ends before it gets
    /// an answer.
    pub(crate) fn put_back(&mut self, copy: Copy) -> Check {
        let mut random = Random::stream(self.seed, Component::End, 2);
        self.stop_everywhere(Loss::Process, &mut random)?;
        let applied = copy.model.applied;
        self.trace.change(self.now, || format!("all disks return to where {applied} was applied"));
        for (server, (disk, damage)) in self.servers.iter_mut().zip(copy.disks) {
            (server.disk, server.damage, server.restored) = (disk, damage, true);
        }
        self.checker = Checker { situations: std::mem::take(&mut self.checker.situations), ..copy.checker };
        self.guarded = copy.guarded;
        self.model.return_to(copy.model);
        self.completed = self.completed.min(applied);
        self.meetings.lock().restored();
        self.clients.iter_mut().for_each(|client| client.outlive(applied));
        let ahead = self.clients.iter().filter(|client| client.is_ahead()).count();
        self.coverage.count(Situation::ClientOutlivedRestore, ahead as u64);
        self.start_everywhere(&mut random);
        let ahead = |world: &World| world.clients.iter().position(Client::is_ahead);
        self.expect_none("S12", self.progress_deadline(), "a client goes on that has seen more", ahead)
    }
}
