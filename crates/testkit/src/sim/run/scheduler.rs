//! The queue of upcoming events, ordered by simulated time.

use std::collections::BTreeMap;

use crate::sim::checks::Check;
use crate::sim::devices::network::{ConnectionId, Node, Signal};
use crate::sim::faults::PlannedFault;
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;

/// A scheduled event.
pub(crate) enum Event {
    /// An event of a connection.
    Network(ConnectionId, Signal),
    /// A link opens or closes, without whole servers.
    Link { at: Node, other: Node, up: bool },
    /// A server starts.
    Boot(Node),
    /// The next fault of a source.
    Fault(usize, PlannedFault),
    /// Any other work, such as a timer, a message, a completed disk task, the end of a fault, or a step of a
    /// user or the operator.
    Call(Box<dyn Later>),
}

/// Work that is scheduled for later.
pub(crate) trait Later: FnOnce(&mut World) -> Check + 'static {}

impl<F: FnOnce(&mut World) -> Check + 'static> Later for F {}

/// The queue of events.
#[derive(Default)]
pub(crate) struct Scheduler {
    /// Events by time, and in the order in which they were scheduled.
    queue: BTreeMap<(Time, u64), Event>,
    scheduled: u64,
    /// Number of events that were taken, without the faults.
    pub(crate) events: u64,
}

impl Scheduler {
    pub(crate) fn push(&mut self, time: Time, event: Event) {
        self.scheduled += 1;
        self.queue.insert((time, self.scheduled), event);
    }

    /// Takes the next event, unless it comes after the deadline.
    pub(crate) fn pop(&mut self, deadline: Time) -> Option<(Time, Event)> {
        let next = self.queue.first_entry().filter(|next| next.key().0 <= deadline)?;
        let ((time, _), event) = next.remove_entry();
        // Faults don't count, so that a plan without one of them has the same length.
        self.events += u64::from(!matches!(event, Event::Fault(..)));
        Some((time, event))
    }
}
