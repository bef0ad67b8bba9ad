//! [`Invariant::SelfRepair`] for running servers: a server detects the corruption in files that it needs and
//! replaces those files, but never reports corruption that didn't happen.
//!
//! Once the scrub completes a pass over all files, the simulator considers the data directory intact again.
//! If the scrub or the repair missed something, the next restart loses data for no known reason, which
//! violates [`Invariant::DiskRecovery`].

use atomix_engine::{Input, Reading};

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::disk::Image;
use crate::sim::devices::network::Node;
use crate::sim::nodes::server::{Server, id_of};
use crate::sim::run::coverage::Situation;
use crate::sim::run::world::World;

/// What the scrub of the running process has seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScrubRecord {
    /// Whether the disk was corrupted after the start of the last complete pass.
    is_owed: bool,
    /// `None` between two passes.
    pass: Option<Pass>,
}

#[derive(Clone, Copy, Debug)]
struct Pass {
    /// Whether it began after the last corruption.
    is_after_damage: bool,
    /// Whether it reads all files that a start may need. It leaves out an unpublished snapshot, and a
    /// manifest that is being changed.
    has_all_files: bool,
}

impl ScrubRecord {
    pub(crate) fn on_harm(&mut self) {
        self.is_owed = true;
        if let Some(pass) = &mut self.pass {
            pass.is_after_damage = false;
        }
    }

    /// A step of the scrub begins on this disk.
    pub(crate) fn on_step(&mut self, disk: &Image) {
        let has_all_files = || disk.has_whole_manifest() && !disk.names.contains_key("snapshot.tmp");
        self.pass.get_or_insert_with(|| Pass { is_after_damage: true, has_all_files: has_all_files() });
    }
}

impl World {
    /// Follows the reports of a storage thread about corruption.
    pub(crate) fn check_damage_report(&mut self, server: Node, report: &Input) -> Check {
        let is_foreign = self.is_foreign(server);
        let damage = &mut self.servers[server].damage;
        match report {
            Input::Scrubbed(0) => {
                if let Some(pass) = damage.scrub.pass.take().filter(|pass| pass.is_after_damage) {
                    damage.scrub.is_owed = false;
                    if pass.has_all_files && !is_foreign {
                        self.history.disk_mut(server).harmed = false;
                    }
                }
                Ok(())
            }
            Input::Corrupt(reading, what) => {
                damage.scrub.pass.take_if(|_| *reading == Reading::Scrub);
                let is_harmed = damage.ever;
                if let (Reading::Received(_), Some(raft)) = (reading, self.servers[server].raft()) {
                    // The server has not acknowledged that snapshot, and may replace it by an older one.
                    let in_use = self.history.ledger.id_at(raft.snapshot_index());
                    self.history.disk_mut(server).snapshot = in_use.unwrap_or_default();
                }
                let for_follower = matches!(reading, Reading::Entries { .. } | Reading::Chunk { .. });
                self.coverage.count(Situation::DamageReadForFollower, u64::from(for_follower));
                self.coverage.count(Situation::DamageScrubbed, u64::from(*reading == Reading::Scrub));
                check!(
                    Invariant::SelfRepair,
                    is_harmed,
                    "server {} finds corruption, and nothing was corrupted: {what}",
                    id_of(server)
                )
            }
            _ => Ok(()),
        }
    }

    /// A server gives up its disk only after a failed write or sync.
    pub(crate) fn check_failure_has_cause(&self, server: Node, why: &str) -> Check {
        let is_broken = self.servers[server].faults.broken;
        check!(Invariant::NoUnexpectedStop, is_broken, "gives up its disk, and no write has failed: {why}")
    }

    /// Returns what a running member has yet to do about corruption.
    pub(crate) fn unrepaired_damage(&self, server: &Server) -> Option<&'static str> {
        let engine =
            server.engine().filter(|engine| engine.raft().is_some() && self.belongs(server.number))?;
        if engine.status(server.clock.read(self.now)).has_damaged_files() {
            return Some("has not replaced its corrupt files");
        }
        server.damage.scrub.is_owed.then_some("has not scrubbed its files since their corruption")
    }
}
