//! [`Invariant::TermStability`]: a server that receives no messages doesn't keep increasing its term, and
//! steps down if it is the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_protocol::Term;
use atomix_raft::Role;

use crate::sim::checks::{Check, Invariant, Subject};
use crate::sim::devices::network::{Network, Node};
use crate::sim::nodes::server::Server;
use crate::sim::run::settings::{MILLISECOND, Settings, Time};

/// The running servers that receive no messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct TermStability {
    isolated: BTreeMap<Node, Isolation>,
}

/// The beginning of a time without messages.
#[derive(Clone, Copy, Debug)]
struct Isolation {
    since: Time,
    term: Term,
    /// The process of the server.
    epoch: u32,
}

impl TermStability {
    /// Links were cut or restored. Records which running servers receive no messages from now on.
    pub(crate) fn watch(&mut self, servers: &[Server], network: &Network, now: Time) {
        for (node, server) in servers.iter().enumerate() {
            let hears = (0..servers.len()).any(|other| other != node && !network.is_blocked(other, node));
            let is_isolated = !hears && !server.decides_alone() && server.is_running();
            if is_isolated && let Some(raft) = server.raft() {
                self.isolated.entry(node).or_insert(Isolation {
                    since: now,
                    term: raft.term(),
                    epoch: server.epoch,
                });
            } else {
                self.forget(node);
            }
        }
    }

    /// A server has stepped. Right after the cut, it may still handle messages that raise its term.
    pub(crate) fn on_step(&mut self, server: Node, term: Term, now: Time, settings: &Settings) {
        let grace = 50 * MILLISECOND + settings.batch;
        if let Some(isolation) = self.isolated.get_mut(&server)
            && now - isolation.since < grace
        {
            isolation.term = term;
        }
    }

    /// Stops watching a server, which has crashed, resumed or received a late message.
    pub(crate) fn forget(&mut self, server: Node) {
        self.isolated.remove(&server);
    }

    /// Checks all watched servers, and stops watching them.
    pub(crate) fn check(&mut self, servers: &[Server], now: Time, settings: &Settings) -> Check {
        let step_down_limit = 3 * settings.longest_election();
        for (node, Isolation { since, term: first, epoch }) in std::mem::take(&mut self.isolated) {
            let server = &servers[node];
            let Some(raft) = server.raft().filter(|_| server.epoch == epoch && server.is_running()) else {
                continue;
            };
            let term = raft.term();
            let silence = Duration::from_micros(now - since);
            // Messages that arrived before the cut may still raise the term.
            let is_stable = term.0 <= first.0 + 2;
            check!(
                Invariant::TermStability,
                is_stable,
                "has received nothing for {silence:?}, and went from term {first} to {term}"
            )
            .at_server(node)?;
            let leads = raft.role() == Role::Leader && !server.decides_alone();
            let leads_too_long = leads && now - since >= step_down_limit;
            check!(
                Invariant::TermStability,
                !leads_too_long,
                "has received nothing for {silence:?}, and still leads term {term}"
            )
            .at_server(node)?;
        }
        Ok(())
    }
}
