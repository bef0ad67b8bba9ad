//! Keeping connections: opening links, their handshakes, and closing those that are dead or no longer
//! allowed.

pub(crate) mod address_checks;
pub(crate) mod former_address;
pub(crate) mod handshake;
pub(crate) mod identity;
pub(crate) mod naming;
pub(crate) mod probing;
pub(crate) mod refusal_texts;
pub(crate) mod relay;
mod relayed;
pub(crate) mod spares;
pub(crate) mod survey;
mod token_check;

use std::collections::BTreeMap;

use atomix_protocol::{Index, LinkId};
use atomix_session::Action;

use self::relay::Relays;
use crate::admission::access;
use crate::node::Node;
use crate::node::links::LinkStage;

/// What is undecided about the links.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    /// Links whose handshake waits for the answer to a probe, by the number of the probe.
    contests: BTreeMap<u64, LinkId>,
    /// Version of the rules with which this server has compared its links.
    compared: Index,
    /// End of the log when the rules changed. Entries up to it were allowed by the earlier rules, and may
    /// still open resources.
    again_at: Option<Index>,
    pub(crate) relays: Relays,
}

impl Connections {
    /// Forgets a closed link. Processes that waited for the end of a member's link are accepted.
    pub(crate) fn forget(&mut self, node: &mut Node, id: LinkId, stage: &LinkStage) {
        match stage {
            LinkStage::Peer(peer) => self.settle_contests(node, peer.server),
            LinkStage::Contested(_) => self.contests.retain(|_, contested| *contested != id),
            LinkStage::Relay(stage) => self.relays.forget(node, id, *stage),
            _ => {}
        }
    }

    /// Returns whether the links must be compared with the rules, and notes that they are.
    pub(crate) fn take_new_rules(&mut self, node: &Node) -> bool {
        let Some(rules) = node.machine.access() else { return false };
        let version = rules.version();
        let (applied, _) = node.table.applied();
        if version == self.compared {
            return self.again_at.take_if(|at| *at <= applied).is_some();
        }
        let last = node.raft.as_ref().map(|raft| raft.last().index);
        self.compared = version;
        self.again_at = last.filter(|last| *last > applied);
        true
    }
}

/// Closes the links of clients that have lost their token, the membership of their server, or the right to
/// read what their session has open (A2).
///
/// Such a session gets no more events, can't attach again, and expires. An earlier end would free its locks
/// while its client may still rely on them.
pub(crate) fn check_clients(node: &mut Node, awaits_change: impl Fn(LinkId) -> bool) {
    let rules = node.machine.access();
    let mut clients = Vec::new();
    for (id, link) in node.links.iter_mut() {
        // A token that was revoked loses its name.
        if let Some((token, name)) = &mut link.origin.token {
            name.take_if(|name| rules.and_then(|rules| rules.client_of(token)) != Some(name));
        }
        // A change of members that has begun goes on, so its operator must not get a denial instead of the
        // outcome.
        if let LinkStage::Client(client) = &link.stage
            && (client.session.is_some() || !awaits_change(id))
        {
            clients.push((id, client.session.map_or(Action::Connect, Action::Events)));
        }
    }
    for (id, action) in clients {
        if let Err(denial) = access::authorize(node, id, action) {
            access::deny(node, id, denial);
        }
    }
}
