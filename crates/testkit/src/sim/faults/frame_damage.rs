//! Corrupts, truncates or concatenates frames. The receiver must reject such a frame and close the
//! connection.
//!
//! Two related cases aren't simulated here. If the transport's checksum detects the corruption, the result is
//! a broken connection, which is a separate fault. If the corruption produces another valid frame, only that
//! checksum could detect it.

use atomix_protocol::codec::Frame;
use bytes::{BufMut, Bytes, BytesMut};

use crate::sim::checks::{Check, Invariant, Subject};
use crate::sim::devices::network::{Delivery, Node, RaftMessage};
use crate::sim::faults::Class;
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::Random;
use crate::sim::run::scheduler::Event;
use crate::sim::run::settings::MILLISECOND;
use crate::sim::run::world::World;
use crate::sim::trace::wording;

/// Probability that a frame is corrupt.
const PROBABILITY: f64 = 0.001;

impl World {
    /// Whether the message arrives corrupt. Then the message and its connection are lost.
    pub(crate) fn is_damaged(&mut self, parcel: &RaftMessage) -> bool {
        if self.may_damage(&parcel.bytes).is_none() {
            return false;
        }
        self.coverage.fault(Class::DamagedFrame);
        self.coverage.count(Situation::DamageRefused, 1);
        let RaftMessage { from, to, .. } = *parcel;
        self.after(0, Event::Link { at: to, other: from, up: false });
        for (at, other) in [(from, to), (to, from)] {
            let wait = self.randoms.frames.range(1, 50) * MILLISECOND;
            self.after(wait, Event::Link { at, other, up: true });
        }
        true
    }

    /// Now and then, returns a corrupt copy of the frame.
    fn may_damage(&mut self, frame: &Bytes) -> Option<Bytes> {
        let strikes = self.faults.allows(Class::DamagedFrame) && self.randoms.frames.chance(PROBABILITY);
        if strikes { damaged(&mut self.randoms.frames, frame) } else { None }
    }

    /// Delivers a frame to a server or a client, perhaps corrupt. The receiver must then close the
    /// connection.
    pub(crate) fn deliver(&mut self, node: Node, mut delivery: Delivery) -> Check {
        // This comes first, because corruption can turn any frame into one of consensus.
        if let Delivery::Frame(_, frame) = &delivery
            && node < self.servers.len()
        {
            self.check_told_foreign(node, frame)?;
        }
        let mut broken = None;
        if let Delivery::Frame(link, frame) = &mut delivery
            && let Some(damaged) = self.may_damage(frame)
        {
            self.trace_change(self.actor(node), |_| format!("gets a corrupt frame on link {link}"));
            broken = Some(*link);
            *frame = damaged;
        }
        self.trace_detail(self.actor(node), |world| wording::delivery(world, node, &delivery));
        let is_handled = match node.checked_sub(self.servers.len()) {
            _ if node == self.console_node() => return self.tell_console(delivery),
            _ if node == self.impostor_node() => return self.tell_impostor(delivery),
            Some(client) => self.tell_client(client, delivery).map(|()| self.clients[client].paused == 0)?,
            None => self.tell_server(node, delivery).map(|()| self.servers[node].inbox.is_empty())?,
        };
        let Some(link) = broken.filter(|_| is_handled) else { return Ok(()) };
        self.coverage.fault(Class::DamagedFrame);
        self.coverage.count(Situation::DamageRefused, 1);
        // A relay passes frames on unread.
        let closed = self.network.other_end(node, link).is_none()
            || self.servers.get(node).is_some_and(|at| at.relays_on(link));
        check!(Invariant::FrameIntegrity, closed, "got a corrupt frame on link {link}, and goes on with it")
            .at(self.actor(node))
    }
}

/// Corrupts a frame. Returns `None` if the result is valid.
fn damaged(random: &mut Random, bytes: &Bytes) -> Option<Bytes> {
    let mut damaged = BytesMut::from(&bytes[..]);
    match random.below(4) {
        // Truncated.
        0 => damaged.truncate(random.below(bytes.len() as u64) as usize),
        // Joined with a copy.
        1 => damaged.put_slice(bytes),
        // With an additional byte.
        2 => damaged.put_u8(random.next() as u8),
        _ => {
            // With a wrong bit in the header.
            let at = random.below((bytes.len() as u64).min(24)) as usize;
            damaged[at] ^= 1 << random.below(8);
        }
    }
    let damaged = damaged.freeze();
    Frame::decode(&damaged).is_err().then_some(damaged)
}

#[cfg(test)]
mod tests {
    use atomix_protocol::GroupId;

    use super::*;
    use crate::sim::run::random::Component;

    #[test]
    fn a_damaged_frame_never_decodes() {
        let mut random = Random::stream(1, Component::Frames, 0);
        let frame = Frame::Ping(77).encode(GroupId::DEFAULT);
        let all: Vec<Bytes> = (0..200).filter_map(|_| damaged(&mut random, &frame)).collect();
        assert!(all.len() > 100 && all.iter().all(|bytes| Frame::decode(bytes).is_err()));
        assert!(all.iter().any(|bytes| bytes.len() < frame.len()));
        assert!(all.iter().any(|bytes| bytes.len() == 2 * frame.len()));
        assert!(all.iter().any(|bytes| bytes.len() == frame.len()));
    }
}
