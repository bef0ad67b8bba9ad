//! Floods the leader with writes while it is sending a snapshot, so that its log grows during the transfer
//! and is compacted right afterward.

use atomix_protocol::Index;
use atomix_raft::Role;

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::faults::Class;
use crate::sim::run::profile::Profile;
use crate::sim::run::settings::{MILLISECOND, Time};
use crate::sim::run::world::World;

/// Number of commands at once, number of repetitions, and the pause between them.
const AT_ONCE: u64 = 6;
const TIMES: u32 = 100;
const BETWEEN: Time = MILLISECOND;
/// Number of checks whether the log was compacted after the transfer.
const LOOKS: u32 = 40;

/// A transfer whose snapshot is to be outgrown.
#[derive(Clone, Copy, Debug)]
struct Flood {
    sender: Node,
    receiver: Node,
    /// Last index of the sender's log at the beginning, and index up to which it could be compacted.
    last: Index,
    compactable: Index,
    /// Whether the log has grown during the transfer.
    grew: bool,
    times: u32,
    looks: u32,
}

impl World {
    /// A server receives a snapshot from the leader. All clients write now.
    pub(crate) fn begin_flood(&mut self, receiver: Node) {
        let Some(sender) = self.leader().filter(|leader| *leader != receiver) else { return };
        let Some((last, compactable)) = self.log_of(sender) else { return };
        let flood = Flood { sender, receiver, last, compactable, grew: false, times: TIMES, looks: LOOKS };
        self.operate_after(0, move |world| world.flood(flood));
    }

    /// Continues the flood during the transfer. The fault counts if the log grew and was compacted
    /// afterwards.
    fn flood(&mut self, mut flood: Flood) -> Check {
        let receives = self.is_installing(flood.receiver) && flood.times > 0;
        if flood.grew || receives {
            self.write_much(flood.sender)?;
        }
        let Some((last, compactable)) = self.log_of(flood.sender) else { return Ok(()) };
        flood.grew |= self.is_installing(flood.receiver) && last > flood.last;
        if flood.grew && compactable > flood.compactable {
            self.coverage.fault(Class::LogOutgrowsSnapshot);
        } else if receives {
            flood.times -= 1;
            self.operate_after(BETWEEN, move |world| world.flood(flood));
        } else if flood.grew && flood.looks > 0 {
            flood.looks -= 1;
            self.operate_after(self.settings.longest_election() / 4, move |world| world.flood(flood));
        }
        Ok(())
    }

    /// Last index of a leader's log, and index up to which it can be compacted.
    fn log_of(&self, server: Node) -> Option<(Index, Index)> {
        let raft = self.servers[server].raft().filter(|raft| raft.role() == Role::Leader)?;
        Some((raft.last().index, raft.compactable_index()))
    }

    fn write_much(&mut self, leader: Node) -> Check {
        if self.profile == Profile::Core {
            return self.propose(leader, AT_ONCE);
        }
        for number in 0..self.settings.clients {
            if self.clients[number].paused == 0 {
                self.with_client(number, |client, context| client.flood(AT_ONCE, context))?;
            }
        }
        Ok(())
    }
}
