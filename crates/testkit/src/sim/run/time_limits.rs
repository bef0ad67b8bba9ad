//! The time limits for the liveness checks, which depend on the run's settings.
//!
//! The limits are mostly slack, so they detect a cluster that is stuck rather than one that is slow.

use atomix_raft::Raft;
use atomix_storage_file::Disk;

use crate::sim::faults::Class;
use crate::sim::faults::restarts::SNAPSHOT_AGAIN;
use crate::sim::nodes::server::Server;
use crate::sim::run::profile::Profile;
use crate::sim::run::settings::{MILLISECOND, SECOND, Settings, Time};
use crate::sim::run::world::World;

impl World {
    /// Time for handshakes, connections and snapshots, in addition to elections.
    pub(crate) fn slack(&self) -> Time {
        let handshake = self.settings.handshake_timeout.as_micros() as Time;
        let steps = 200 * (self.settings.latency.1 + self.settings.disk_latency.1);
        10 * SECOND + 3 * handshake + steps + self.longest_transfer()
    }

    /// Time for the transfer of the largest snapshot. A majority may need the snapshot to commit an entry.
    fn longest_transfer(&self) -> Time {
        let Settings { latency, disk_latency, padding, snapshot_chunk_bytes, .. } = &self.settings;
        let files = self.servers.iter().filter_map(|server| server.disk.clone().list().ok()).flatten();
        let snapshots = files.filter(|(name, _)| name.ends_with(".snap")).map(|(_, length)| length);
        let largest = snapshots.max().unwrap_or(0).max(*padding as u64);
        let chunks = largest / *snapshot_chunk_bytes as u64 + 1;
        2 * chunks * (latency.0 + latency.1 + disk_latency.0 + disk_latency.1)
    }

    /// Time to send a leader's uncommitted entries one by one. Only then can it commit an entry of its own.
    fn longest_backlog(&self) -> Time {
        let committed = self.history.ledger.last();
        let last = self.servers.iter().filter_map(Server::raft).map(|raft| raft.last().index).max();
        let entries = last.map_or(0, |last| last.0.saturating_sub(committed.0));
        2 * entries * (self.settings.latency.1 + self.settings.disk_latency.1)
    }

    /// Time limit for an election.
    pub(crate) fn leader_deadline(&self) -> Time {
        // A follower with a full disk pauses before it takes another snapshot.
        let put_off = if self.faults.has(Class::FullDisk) { SNAPSHOT_AGAIN } else { 0 };
        // Servers notice broken connections late. Without whole servers, there are none.
        let slack = match self.profile {
            Profile::Full => self.slack(),
            Profile::Core => SECOND + self.longest_transfer() + put_off,
        };
        self.now + 10 * self.settings.longest_election() + slack + self.longest_backlog() + self.patience()
    }

    /// Time for which a server may still wait for an election, because its last write was slow.
    fn patience(&self) -> Time {
        let slowest = self.servers.iter().filter_map(Server::raft).map(Raft::last_write_time).max();
        (4 * slowest.unwrap_or_default().as_micros() as Time).min(20 * self.settings.longest_election())
    }

    /// Time limit for a new command.
    pub(crate) fn progress_deadline(&self) -> Time {
        self.now + 20 * self.settings.longest_election() + self.slack()
    }

    /// Time after which the session of a stopped client has expired.
    pub(crate) fn session_end(&self) -> Time {
        self.settings.session_timeout.1.max(200 * MILLISECOND) * 11 / 10
            + 2 * self.settings.longest_election()
    }
}
