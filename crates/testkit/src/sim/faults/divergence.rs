//! Makes some servers apply a command incorrectly, so that their copies of a resource diverge from the
//! others.
//!
//! A member becomes a *suspect* when it makes such an error, or when it is missing entries and catches up
//! from a suspect's snapshot. Every other member must keep its correct copy, even if the incorrect copies are
//! in the majority.

use std::cell::Cell;
use std::collections::BTreeSet;

use atomix_engine::Engine;
use atomix_protocol::{Index, ServerId};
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

/// One of this number of steps goes wrong.
const ERROR_ODDS: u64 = 100;

/// Comparisons within which a leader reports different copies.
const PASSES: u64 = 100;

/// Time for which a comparison may wait for a member that has failed.
const REPORT_TIMEOUT: Time = 30 * SECOND;

thread_local! {
    /// The error of the server that steps now. Zero if it works correctly, or has made the error.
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
        self.errors |= ERROR.take();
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

/// Which resource some servers apply wrongly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Divergence {
    /// A program's own. It stops if many copies differ.
    Own,
    /// A built-in one.
    BuiltIn,
}

/// Runs a step of a server, whose first increment makes the `error`. Other servers and the reference copy are not
/// affected. Also returns whether the server has made the error.
pub(crate) fn with_error<T>(error: u64, step: impl FnOnce() -> T) -> (T, bool) {
    ERROR.set(error);
    let result = step();
    (result, ERROR.take() != error)
}

impl World {
    /// Whether servers make errors in this run.
    pub(crate) fn has_divergence(&self) -> bool {
        self.settings.program.as_ref().is_some_and(|program| program.divergence.is_some())
    }

    /// Draws the error of a server's next step. Zero if it works correctly.
    pub(crate) fn draw_error(&self, server: Node) -> u64 {
        if !self.has_divergence() || !self.faults.enabled {
            return 0;
        }
        let is_drawn = mix(self.seed ^ self.scheduler.events, server as u64).is_multiple_of(ERROR_ODDS);
        let is_third = mix(self.seed, 0) % 3 == server as u64 % 3;
        let own_error = 1 << (server % 64);
        match self.seed % 3 {
            // Most servers share one wrong copy, and outvote the right one.
            0 if !is_third => 1,
            // Few servers err, but their snapshots may spread that.
            1 if is_third && is_drawn => own_error,
            // Each server errs in its own way: now and then, or always, as with code that is not deterministic.
            2 if is_drawn || self.seed.is_multiple_of(2) => own_error,
            _ => 0,
        }
    }

    fn member_id_at(&self, server: Node) -> Option<ServerId> {
        let at = &self.servers[server];
        at.raft().map(|raft| raft.server()).or(at.id)
    }

    /// Whether a server may have a wrong copy without a fault of the product.
    pub(crate) fn is_suspect(&self, server: Node) -> bool {
        self.member_id_at(server).is_some_and(|id| self.checkers.suspects.contains(&id))
    }

    /// A server has applied a command wrongly.
    pub(crate) fn on_wrong_command(&mut self, server: Node) {
        let id = self.member_id_at(server);
        self.checkers.suspects.extend(id);
    }

    /// A leader reads its snapshot through `last` for a follower.
    pub(crate) fn on_snapshot_for(&mut self, leader: Node, follower: ServerId, last: Index) {
        let has_entries = self.servers[leader]
            .raft()
            .is_some_and(|raft| raft.matches().any(|(id, matched)| id == follower && matched >= last));
        if self.is_suspect(leader) && !has_entries {
            self.checkers.suspects.insert(follower);
        }
    }

    /// The copies are equal, or the leader reports that they differ.
    pub(crate) fn expect_differences_reported(&mut self) -> Check {
        if !self.has_divergence() {
            return Ok(());
        }
        let deadline =
            self.progress_deadline() + REPORT_TIMEOUT + PASSES * self.settings.additions.compare_interval;
        self.expect_none(Invariant::DivergenceSafety, deadline, "copies differ without a report", |world| {
            let engines = || world.replicas().filter_map(Server::engine_with_state);
            let mut counters = engines().flat_map(Engine::named_counters);
            if counters.any(|(name, value)| name == "differing_copies" && value > 0) {
                return None;
            }
            let state = |at: &Engine| (at.table().applied().0, digest(at.table(), at.machine()));
            let states = BTreeSet::from_iter(engines().map(state));
            (states.len() > 1).then_some(states)
        })
    }
}
