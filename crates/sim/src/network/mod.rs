//! The simulated network between the machines.
//!
//! As with TCP, a connection neither loses nor reorders bytes unless it breaks, and a partition only delays
//! them. A paused process's kernel still accepts connections and data. Addresses have the form
//! `machine:port`.
//!
//! A pair of machines `(from, to)` stands for one direction between them, which the code calls a *way*. A
//! partition *cuts* some of these directions, which holds back their packets.

mod socket;
mod stream;
mod transport;

use std::collections::BTreeMap;
use std::mem;

use rand::RngExt;

use self::socket::{Backlog, Segment, Socket};
pub use self::stream::{Listener, Stream};
pub(crate) use self::transport::{Frames, SEEDS};
use crate::shared::{Event, MILLISECOND, State, Time};

/// A wildcard for either side of a `(from, to)` direction. It matches every other machine, including machines
/// that are added later.
pub(crate) const ALL: usize = usize::MAX;

#[derive(Default)]
pub(crate) struct Network {
    /// All sockets, stored in pairs so that the peer of socket `n` is `n ^ 1`. The even-numbered socket is
    /// the one that initiated the connection.
    sockets: Vec<Socket>,
    /// The listeners, by machine and port.
    listeners: BTreeMap<(usize, u16), Backlog>,
    /// The `(from, to)` directions that are currently cut. A direction appears once for each fault that cuts
    /// it.
    cuts: Vec<(usize, usize)>,
    /// Packets that a fault is holding back. Each is stored with the sequence number that it originally had
    /// in the event queue.
    held: Vec<(u64, Packet)>,
}

pub(crate) struct Packet {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) body: Body,
}

pub(crate) enum Body {
    /// A segment, along with the index of the socket that receives it.
    Segment(usize, Segment),
    /// A request to a `Service`, or its response.
    ServiceMessage(Box<dyn FnOnce() + Send>),
}

/// Returns `true` if `ways` includes the direction from `from` to `to`, either explicitly or through `ALL`.
fn contains(ways: &[(usize, usize)], from: usize, to: usize) -> bool {
    ways.iter().any(|way| *way == (from, to) || from != to && [(from, ALL), (ALL, to)].contains(way))
}

impl State {
    /// Returns a random latency for the next packet that the machine `from` sends.
    pub(crate) fn latency(&mut self, from: usize) -> Time {
        let random = &mut self.machines[from].devices;
        let longest = if random.random_ratio(1, 50) { 30 * MILLISECOND } else { MILLISECOND };
        random.random_range(50..longest)
    }

    /// Returns the packet if it can be delivered now. If its direction is cut or the receiver has no power,
    /// holds the packet back and returns `None`.
    pub(crate) fn pass(&mut self, order: u64, packet: Packet) -> Option<Packet> {
        if self.machines[packet.to].has_power && !contains(&self.network.cuts, packet.from, packet.to) {
            return Some(packet);
        }
        self.network.held.push((order, packet));
        None
    }

    /// Puts all held packets back in the event queue, so that their delivery is attempted again.
    pub(crate) fn release(&mut self) {
        for (order, packet) in mem::take(&mut self.network.held) {
            self.events.insert((self.now, order), Event::Packet(packet));
        }
    }

    /// Blocks packets in each of the given `(from, to)` directions.
    pub(crate) fn cut(&mut self, ways: &[(usize, usize)]) {
        self.network.cuts.extend(ways);
    }

    /// Undoes [`State::cut`]. A direction remains blocked if another fault also cut it.
    pub(crate) fn heal(&mut self, ways: &[(usize, usize)]) {
        for way in ways {
            let cuts = &mut self.network.cuts;
            cuts.iter().position(|other| other == way).map(|at| cuts.swap_remove(at));
        }
        self.release();
    }
}
