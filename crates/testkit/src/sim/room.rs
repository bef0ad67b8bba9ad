//! Full disks: as in a real server, the storage threads return or delay a task, and try it again later.

use atomix_engine::Input;

use super::check::Check;
use super::coverage::Situation;
use super::faults::Class;
use super::network::Node;
use super::server::Input as ServerInput;
use super::settings::{SECOND, Time};
use super::storage::{LOG, SNAPSHOTS};
use super::world::World;

/// Pause between two attempts, and between two looks at the free room.
const AGAIN: Time = SECOND;
/// Pause between two attempts to write a snapshot.
pub(super) const SNAPSHOT_AGAIN: Time = 5 * SECOND;

impl World {
    /// Tries delayed tasks again.
    pub(super) fn on_room(&mut self, server: Node, lane: usize) -> Check {
        let hung = self.servers[server].hung > 0;
        if lane == LOG || hung {
            self.server_after(AGAIN, server, move |world| world.on_room(server, lane));
        }
        let Some(process) = self.servers[server].process.as_mut().filter(|_| !hung) else { return Ok(()) };
        let told = process.threads.try_again(lane);
        self.start_lane(server, lane)?;
        told.into_iter().try_for_each(|input| self.give(server, ServerInput::Common(input)))
    }

    /// A thread has begun a task. Counts the fault if the disk was full.
    pub(super) fn look_for_room(&mut self, server: Node) {
        let at = &mut self.servers[server];
        if at.disk.lock().take_refused() && std::mem::take(&mut at.damage.filled) {
            self.coverage.fault(Class::D12);
        }
        if at.process.as_mut().is_some_and(|process| std::mem::take(&mut process.threads.shortage.holds)) {
            self.server_after(SNAPSHOT_AGAIN, server, move |world| world.on_room(server, SNAPSHOTS));
        }
    }

    /// Counts situations of full disks.
    pub(super) fn count_room(&mut self, server: Node, input: &Input) {
        self.coverage.count(Situation::WriteRefused, u64::from(matches!(input, Input::NotWritten(..))));
        if let Input::Room(room) = input {
            self.trace.change(self.now, || format!("server {}: room: {room}", server + 1));
            self.coverage.count(if *room { Situation::RoomAgain } else { Situation::DiskFull }, 1);
        }
    }
}
