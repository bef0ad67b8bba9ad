//! Manages this server's connections, which the code calls *links*.
//!
//! This module opens connections, performs their handshakes, relays clients, and closes connections that are
//! dead or no longer allowed. A connection is *dialed* if this server opened it, and *accepted* if the other
//! end did.

pub(crate) mod address_checks;
pub(crate) mod former_address;
pub(crate) mod handshake;
pub(crate) mod identity;
pub(crate) mod naming;
pub(crate) mod old_peers;
pub(crate) mod probing;
pub(crate) mod refusal_texts;
pub(crate) mod relay;
mod relayed;
pub(crate) mod spares;
pub(crate) mod survey;
pub(crate) mod voter_check;

use std::collections::BTreeMap;

use atomix_protocol::{EntryNumber, Index, LinkId};
use atomix_session::Action;

use self::relay::Relays;
use crate::admission::access;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::node::links::LinkStage;

/// The pending decisions about connections.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    /// The connections whose handshake is waiting for the response to a probe, keyed by the probe's number.
    contests: BTreeMap<u64, LinkId>,
    /// The version of the ACL rules that the connections were last checked against.
    compared: EntryNumber,
    /// The last log index at the time when the ACL rules changed. Entries up to this index were admitted
    /// under the old rules and may still open resources, so the connections are checked again once they are
    /// applied.
    again_at: Option<Index>,
    pub(crate) relays: Relays,
}

impl Connections {
    /// Forgets a closed connection. If it belonged to a member, accepts any process that was waiting to take
    /// over that member's server ID.
    pub(crate) fn forget(&mut self, node: &mut Node, id: LinkId, stage: &LinkStage) {
        match stage {
            LinkStage::Peer(peer) => self.settle_contests(node, peer.server),
            LinkStage::Contested(_) => self.contests.retain(|_, contested| *contested != id),
            LinkStage::Relay(stage) => self.relays.forget(node, id, *stage),
            _ => {}
        }
    }

    /// Returns `true` once each time the connections need to be checked against the ACL rules.
    pub(crate) fn take_new_rules(&mut self, node: &Node, state: HasState) -> bool {
        let Some(rules) = node.machine.get(state).access() else { return false };
        let version = rules.version();
        let (applied, _) = node.table.get(state).applied();
        if version == self.compared {
            return self.again_at.take_if(|at| *at <= applied).is_some();
        }
        let last = node.raft.as_ref().map(|raft| raft.last().index);
        self.compared = version;
        self.again_at = last.filter(|last| *last > applied);
        true
    }
}

/// Closes the connections of clients that are no longer authorized (A2).
///
/// That happens when a client's token is revoked, its server certificate no longer names a member, or it may
/// no longer read a resource that its session has open. The session receives no more events, can't attach
/// again, and eventually expires. Ending it sooner would release its locks while the client may still rely on
/// them.
pub(crate) fn check_clients(node: &mut Node, state: HasState, awaits_change: impl Fn(LinkId) -> bool) {
    let rules = node.machine.get(state).access();
    let mut clients = Vec::new();
    for (id, link) in node.links.iter_mut() {
        // Clear the client name that a token stood for if the token was revoked.
        if let Some((token, name)) = &mut link.origin.token {
            name.take_if(|name| rules.and_then(|rules| rules.client_of(token)) != Some(name));
        }
        // Skip an operator who is waiting for a membership change. The change continues once it has started,
        // so the operator must receive its outcome rather than a denial.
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
