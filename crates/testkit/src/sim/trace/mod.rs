//! Produces the human-readable trace of a run, and describes the circumstances of a violation.
//!
//! Callers pass each line as a closure, so that nothing is formatted when tracing is disabled.

pub(crate) mod circumstances;
pub(crate) mod fault_wording;
pub(crate) mod wording;

use std::fmt;

use crate::sim::devices::network::Node;
use crate::sim::run::settings::{SECOND, Time};
use crate::sim::run::world::World;

/// How much detail a run's trace records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verbosity {
    /// Records nothing.
    #[default]
    Silent,
    /// Records role changes, faults and violations.
    Changes,
    /// Records every event.
    All,
}

/// The node that a line is about. It is displayed with a number from 1.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Actor {
    Server(usize),
    Client(usize),
    Console,
    Impostor,
    /// No single node.
    Cluster,
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Actor::Server(server) => write!(f, "server {}", server + 1),
            Actor::Client(client) => write!(f, "client {}", client + 1),
            Actor::Console => f.write_str("the operator"),
            Actor::Impostor => f.write_str("the impostor"),
            Actor::Cluster => f.write_str("the cluster"),
        }
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A line of the trace.
#[derive(Debug)]
struct Line {
    at: Time,
    actor: Actor,
    /// Whether only [`Verbosity::All`] shows the line.
    is_detail: bool,
    text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>4}.{:06}s {}", self.at / SECOND, self.at % SECOND, self.text)
    }
}

/// The lines so far, and the hash of the run.
#[derive(Debug)]
pub(crate) struct Trace {
    verbosity: Verbosity,
    /// Details before this time are left out.
    pub(crate) details_from: Time,
    lines: Vec<Line>,
    /// It does not depend on the lines.
    pub(crate) hash: u64,
}

impl Trace {
    pub(crate) fn new(verbosity: Verbosity, hash: u64) -> Self {
        Trace { verbosity, details_from: 0, lines: Vec::new(), hash }
    }

    /// Adds a line about a change of the cluster.
    pub(crate) fn change(&mut self, at: Time, text: impl FnOnce() -> String) {
        if self.verbosity >= Verbosity::Changes {
            self.lines.push(Line { at, actor: Actor::Cluster, is_detail: false, text: text() });
        }
    }

    /// All lines, with their times.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines.iter().map(Line::to_string).collect()
    }
}

impl World {
    /// Adds a line about a change. The line begins with the actor, if that is a single node.
    pub(crate) fn trace_change(&mut self, actor: Actor, text: impl FnOnce(&World) -> String) {
        if self.trace.verbosity >= Verbosity::Changes {
            self.add_line(actor, false, text(self));
        }
    }

    /// Adds a line about a single step, such as a message or a write.
    pub(crate) fn trace_detail(&mut self, actor: Actor, text: impl FnOnce(&World) -> String) {
        if self.trace.verbosity == Verbosity::All && self.now >= self.trace.details_from {
            self.add_line(actor, true, text(self));
        }
    }

    fn add_line(&mut self, actor: Actor, is_detail: bool, text: String) {
        let text = if actor == Actor::Cluster { text } else { format!("{actor} {text}") };
        self.trace.lines.push(Line { at: self.now, actor, is_detail, text });
    }

    /// Returns what a node of the network is.
    pub(crate) fn actor(&self, node: Node) -> Actor {
        if node < self.servers.len() {
            Actor::Server(node)
        } else if node < self.console_node() {
            Actor::Client(node - self.servers.len())
        } else if node == self.console_node() {
            Actor::Console
        } else {
            Actor::Impostor
        }
    }
}
