//! Servers that sometimes apply a command wrongly, so that their copy of a resource differs from the others.

use std::cell::Cell;
use std::collections::BTreeMap;

use atomix_engine::Engine;
use atomix_resource::prelude::*;
use atomix_resource::{Apply, Handle, NoEvent, Resource, ResourceHandle, operations};
use serde::{Deserialize, Serialize};

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::history::reference_copy::digest;
use crate::sim::nodes::server::Server;
use crate::sim::run::random::mix;
use crate::sim::run::settings::{SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::workload::application::seed_of;

/// One of this number of steps goes wrong.
const ERROR_ODDS: u64 = 100;

/// Time in which a leader collects the hashes of all voters.
const DIGEST_TIMEOUT: Time = 10 * SECOND;

/// Comparisons within which all wrong copies are replaced. The pause doubles if a repaired server errs again.
const PASSES: u64 = 100;

/// Time for which a client uses the resource after the faults.
const USE: Time = 3 * SECOND;

thread_local! {
    /// The error of the server that steps now. Zero if it works correctly.
    static ERROR: Cell<u64> = const { Cell::new(0) };
}

/// A counter with an additional field that is wrong after errors. Replies do not contain that field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DivergentCounter {
    calls: u64,
    errors: u64,
}

#[resource(kind = "sim/slippery", handle = pub(crate) DistributedDivergentCounter)]
impl DivergentCounter {
    /// Increments the counter.
    #[command(1)]
    fn call(&mut self) -> u64 {
        self.calls += 1;
        self.errors += ERROR.get();
        self.calls
    }
}

/// The same counter as one of Atomix's own kinds. Only the comparison of all resources finds its wrong copies.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BuiltInCounter(DivergentCounter);

operations! {
    pub(crate) struct CounterOperations;
    commands { 1: Increment() -> u64 }
    queries {}
}

impl Resource for BuiltInCounter {
    const KIND: &'static str = "std/slippery";
    type Operations = CounterOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Self::default())
    }
}

impl Apply<Increment> for BuiltInCounter {
    fn apply(&mut self, _: &mut CommandContext<'_>, _: Increment) -> u64 {
        self.0.call()
    }
}

pub(crate) struct BuiltInHandle(pub(crate) Handle<BuiltInCounter>);

impl ResourceHandle for BuiltInHandle {
    type State = BuiltInCounter;

    fn from_handle(handle: Handle<BuiltInCounter>) -> Self {
        BuiltInHandle(handle)
    }
}

/// Which servers apply commands wrongly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Divergence {
    /// All servers, in a program's own resource. Without a majority of equal copies, the resource stops.
    Own,
    /// Each third server, in a built-in resource. Without such a majority, the copies stay as they are.
    BuiltIn,
}

/// Runs a step of a server, which adds `error` at each command. Other servers and the reference copy are not
/// affected.
pub(crate) fn with_error<T>(error: u64, step: impl FnOnce() -> T) -> T {
    ERROR.set(error);
    let result = step();
    ERROR.set(0);
    result
}

impl World {
    /// Whether servers make errors in this run.
    pub(crate) fn has_divergence(&self) -> bool {
        self.divergence().is_some()
    }

    fn divergence(&self) -> Option<Divergence> {
        self.settings.program.as_ref()?.divergence
    }

    /// Draws the error of a server's next step. Zero if it works correctly.
    pub(crate) fn draw_error(&self, server: Node) -> u64 {
        let is_drawn = mix(self.seed ^ self.scheduler.events, server as u64).is_multiple_of(ERROR_ODDS);
        let is_faulty = self.divergence().is_some_and(|divergence| {
            divergence == Divergence::Own || mix(self.seed, 0) % 3 == server as u64 % 3
        });
        if is_faulty && self.faults.enabled && is_drawn { server as u64 + 1 } else { 0 }
    }

    /// The next use of the resource reveals wrong copies, and the servers replace them.
    pub(crate) fn expect_agreement(&mut self) -> Check {
        if !self.has_divergence() {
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
        let is_built_in = self.divergence() == Some(Divergence::BuiltIn);
        let comparisons = if is_built_in { PASSES * self.settings.additions.compare_interval } else { 0 };
        let deadline = self.progress_deadline() + DIGEST_TIMEOUT + comparisons;
        self.expect_none(Invariant::DivergenceRepair, deadline, "servers keep different copies", |world| {
            let state = |at: &Engine| (at.table().applied().0, digest(at.table(), at.machine()));
            let engines = || world.replicas().filter_map(Server::engine);
            let states =
                BTreeMap::from_iter(engines().filter_map(|at| Some((at.raft()?.server(), state(at)))));
            let first = states.values().next()?;
            let other = states.values().find(|state| *state != first)?;
            let raft = engines().next()?.raft()?;
            let has_majority =
                states.values().any(|state| raft.is_majority(|voter| states.get(&voter) == Some(state)));
            let is_one_index = states.values().all(|(index, _)| *index == first.0);
            (!is_built_in || has_majority || !is_one_index).then_some((*first, *other))
        })
    }
}
