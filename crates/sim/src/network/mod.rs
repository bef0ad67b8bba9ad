//! The network between the machines. As with TCP, a connection neither loses nor reorders bytes unless it
//! breaks. A partition delays them.
//!
//! An address is the name of a machine, a colon and a port. The kernel of a paused process still accepts
//! connections and bytes.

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

/// Stands for every other machine in a cut, also for one that is added later.
pub(crate) const ALL: usize = usize::MAX;

#[derive(Default)]
pub(crate) struct Network {
    /// The other end of socket `n` is `n ^ 1`. The even one has connected.
    sockets: Vec<Socket>,
    /// The listeners, by machine and port.
    listeners: BTreeMap<(usize, u16), Backlog>,
    /// One element for each fault that cuts the way from the first machine to the second.
    cuts: Vec<(usize, usize)>,
    /// Packets that wait for the end of a fault, with their place in the order of events.
    held: Vec<(u64, Packet)>,
}

pub(crate) struct Packet {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) body: Body,
}

pub(crate) enum Body {
    /// A segment for this socket.
    Segment(usize, Segment),
    /// A request to a service, or its answer.
    ServiceMessage(Box<dyn FnOnce() + Send>),
}

/// Whether the way from one machine to another is among these.
fn contains(ways: &[(usize, usize)], from: usize, to: usize) -> bool {
    ways.iter().any(|way| *way == (from, to) || from != to && [(from, ALL), (ALL, to)].contains(way))
}

impl State {
    /// Draws the time that the next packet of a machine needs.
    pub(crate) fn latency(&mut self, from: usize) -> Time {
        let random = &mut self.machines[from].devices;
        let longest = if random.random_ratio(1, 50) { 30 * MILLISECOND } else { MILLISECOND };
        random.random_range(50..longest)
    }

    /// Returns the packet if it can arrive now. Otherwise keeps it.
    pub(crate) fn pass(&mut self, order: u64, packet: Packet) -> Option<Packet> {
        if self.machines[packet.to].has_power && !contains(&self.network.cuts, packet.from, packet.to) {
            return Some(packet);
        }
        self.network.held.push((order, packet));
        None
    }

    /// Lets the held packets retry.
    pub(crate) fn release(&mut self) {
        for (order, packet) in mem::take(&mut self.network.held) {
            self.events.insert((self.now, order), Event::Packet(packet));
        }
    }

    /// Cuts each way from the first machine to the second.
    pub(crate) fn cut(&mut self, ways: &[(usize, usize)]) {
        self.network.cuts.extend(ways);
    }

    /// Undoes [`State::cut`]. A way stays cut while another fault cuts it.
    pub(crate) fn heal(&mut self, ways: &[(usize, usize)]) {
        for way in ways {
            let cuts = &mut self.network.cuts;
            cuts.iter().position(|other| other == way).map(|at| cuts.swap_remove(at));
        }
        self.release();
    }
}
