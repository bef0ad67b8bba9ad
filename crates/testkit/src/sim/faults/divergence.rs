//! Servers that sometimes apply a command wrongly, so that their copy of a resource differs from the others.

use std::cell::Cell;

use atomix_engine::Engine;
use atomix_resource::prelude::*;
use serde::{Deserialize, Serialize};

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::history::reference_copy::digest;
use crate::sim::nodes::server::Server;
use crate::sim::run::random::mix;
use crate::sim::run::settings::{SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::workload::application::seed_of;

/// One of this number of steps goes wrong.
const SLIPS: u64 = 100;

/// Time in which a leader collects the hashes of all voters.
const PATIENCE: Time = 10 * SECOND;

/// Time for which a client uses the resource after the faults.
const USE: Time = 3 * SECOND;

thread_local! {
    /// The error of the server that steps now. Zero if it works correctly.
    static SLIP: Cell<u64> = const { Cell::new(0) };
}

/// A counter with an additional field that is wrong after errors. Replies do not contain that field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Slippery {
    calls: u64,
    slips: u64,
}

#[resource(kind = "sim/slippery", handle = pub(crate) DistributedSlippery)]
impl Slippery {
    /// Increments the counter.
    #[command(1)]
    fn call(&mut self) -> u64 {
        self.calls += 1;
        self.slips += SLIP.get();
        self.calls
    }
}

/// Runs a step of a server, which adds `slip` at each command. Other servers and the reference copy are not
/// affected.
pub(crate) fn with_slip<T>(slip: u64, step: impl FnOnce() -> T) -> T {
    SLIP.set(slip);
    let result = step();
    SLIP.set(0);
    result
}

impl World {
    /// Whether servers make errors in this run.
    pub(crate) fn slips(&self) -> bool {
        self.settings.program.as_ref().is_some_and(|program| program.slips)
    }

    /// Draws the error of a server's next step. Zero if it works correctly.
    pub(crate) fn draw_slip(&self, server: Node) -> u64 {
        let is_drawn = mix(self.seed ^ self.events, server as u64).is_multiple_of(SLIPS);
        if self.slips() && self.faults_on && is_drawn { server as u64 + 1 } else { 0 }
    }

    /// The next use of the resource reveals wrong copies, and the servers replace them.
    pub(crate) fn expect_agreement(&mut self) -> Check {
        if !self.slips() {
            return Ok(());
        }
        let user = (0..self.settings.clients).find(|client| seed_of(self.seed, *client, 0).is_some());
        if let Some(user) = user {
            self.clients[user].retired = false;
            self.expect_progress(user)?;
            self.clients[user].active = true;
            self.run(self.now + USE, |_| false)?;
            self.expect_quiet()?;
            // The server limit of sessions may have been reached.
            self.expect_progress(self.settings.clients)?;
        }
        let deadline = self.progress_deadline() + PATIENCE;
        self.expect_none("M6", deadline, "servers keep different copies", |world| {
            let state = |at: &Engine| (at.table().applied().0, digest(at.table(), at.machine()));
            let mut states = world.replicas().filter_map(Server::engine).map(state);
            let first = states.next()?;
            Some((first, states.find(|state| *state != first)?))
        })
    }
}
