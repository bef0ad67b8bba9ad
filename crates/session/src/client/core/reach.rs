//! Tracks which servers the client can reach directly, in order to decide when it needs a relay (S17).
//!
//! The *gateway* is the most recent address at which a server offered to act as a relay. It is unrelated to
//! the HTTP and etcd gateways. A client is *outside* if it expects to need a relay, for example because it
//! can only reach the cluster through a mapped port.

use std::collections::BTreeMap;

use atomix_protocol::{Address, limits};

/// The maximum number of addresses for which the most recent attempt is remembered.
const MAX_ADDRESSES: usize = 4 * limits::MEMBERS;

/// The result of the most recent attempt to connect to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Answered,
    /// The attempt failed, but the address is worth trying again. Typically, it failed quickly or was only
    /// tried by a side connection.
    Failed,
    /// An attempt on the main connection timed out, or failed even though a server had named this address as
    /// the leader's.
    Unreachable,
}

/// What the client learned from its connection attempts. In all methods, `reported` is the list of member
/// addresses that the cluster reported.
#[derive(Debug, Default)]
pub(super) struct Reach {
    attempts: BTreeMap<Address, Attempt>,
    /// The most recent address at which a server offered to act as a relay.
    gateway: Option<Address>,
    /// The address that a server most recently named as the leader's.
    leader: Option<Address>,
    /// Whether the next attempt should return to the gateway.
    returns: bool,
    /// Whether the most recent connection on which a leader confirmed a keep-alive was relayed.
    was_relayed: bool,
}

impl Reach {
    /// Records that a server of the cluster responded at this address. `relays` says whether it offered to
    /// act as a relay.
    pub(super) fn answered(&mut self, server: &Address, relays: bool) {
        self.note(server, Attempt::Answered);
        if relays {
            self.gateway = Some(server.clone());
        }
    }

    /// Records that the main connection got no response from the cluster at this address. If the address was
    /// the leader's, the client returns to the gateway to ask for a relay.
    pub(super) fn unanswered(&mut self, server: &Address, timed_out: bool) {
        let leads = self.leader.as_ref() == Some(server);
        self.note(server, if timed_out || leads { Attempt::Unreachable } else { Attempt::Failed });
        self.returns |= leads && self.gateway.as_ref() != Some(server);
    }

    /// Records the result of an attempt on a side connection. A failure here never makes an address
    /// unreachable.
    pub(super) fn probed(&mut self, server: &Address, has_answered: bool) {
        if has_answered {
            self.note(server, Attempt::Answered);
        } else if self.attempts.get(server) != Some(&Attempt::Unreachable) {
            self.note(server, Attempt::Failed);
        }
    }

    fn note(&mut self, server: &Address, attempt: Attempt) {
        if self.attempts.len() >= MAX_ADDRESSES && !self.attempts.contains_key(server) {
            self.attempts.pop_first();
        }
        self.attempts.insert(server.clone(), attempt);
    }

    /// Records that this address leads to a different cluster, so it can no longer serve as the gateway.
    pub(super) fn met_foreign(&mut self, server: &Address) {
        if self.gateway.take_if(|gateway| gateway == server).is_some() {
            self.was_relayed = false;
        }
    }

    /// Records the address that a server named as the leader's.
    pub(super) fn heard_of(&mut self, leader: Option<&Address>) {
        self.leader = leader.cloned();
    }

    /// Allows another direct attempt at the leader's address, for example after a relay failed to reach a
    /// leader.
    pub(super) fn retry_leader(&mut self) {
        if let Some(attempt @ Attempt::Unreachable) =
            self.leader.as_ref().and_then(|at| self.attempts.get_mut(at))
        {
            *attempt = Attempt::Failed;
        }
    }

    /// Records that a leader confirmed a keep-alive on a connection to `server`.
    pub(super) fn found(&mut self, server: &Address, is_relayed: bool, reported: &[Address]) {
        self.was_relayed = is_relayed;
        self.returns = is_relayed;
        self.leader = None;
        if !is_relayed && reported.contains(server) {
            // A member's address is directly reachable, so the earlier failures were probably caused by the
            // servers rather than by the network. Forget them, because those servers may be back by the next
            // search.
            self.attempts.retain(|_, attempt| *attempt == Attempt::Answered);
        }
    }

    /// Returns the gateway if the next attempt should go there, and clears that request.
    pub(super) fn take_gateway_retry(&mut self) -> Option<Address> {
        if std::mem::take(&mut self.returns) { self.gateway.clone() } else { None }
    }

    pub(super) fn gateway(&self) -> Option<&Address> {
        self.gateway.as_ref()
    }

    /// Returns whether the client has only reached the cluster through an address that isn't a member's own,
    /// such as a mapped port.
    pub(super) fn knows_only_alias(&self, reported: &[Address]) -> bool {
        self.gateway.as_ref().is_some_and(|gateway| !reported.contains(gateway))
            && !reported.iter().any(|server| self.has_answered(server))
    }

    /// Returns whether the client expects to need a relay. If so, the main connection's rotation skips the
    /// reported addresses that haven't responded.
    pub(super) fn is_outside(&self, reported: &[Address]) -> bool {
        self.was_relayed || (self.knows_only_alias(reported) && reported.iter().any(|at| self.was_tried(at)))
    }

    /// Returns whether the client should ask for a relay instead of dialing the leader that a server named.
    pub(super) fn needs_relay(&self, leader: Option<&Address>, reported: &[Address]) -> bool {
        match leader.and_then(|leader| self.attempts.get(leader)) {
            Some(Attempt::Answered) => false,
            Some(Attempt::Unreachable) => true,
            Some(Attempt::Failed) | None => self.is_outside(reported),
        }
    }

    /// Returns whether a client that expects to need a relay should dial this address for its main
    /// connection.
    pub(super) fn is_entry_point(&self, server: &Address, reported: &[Address]) -> bool {
        !reported.contains(server) || self.has_answered(server) || self.gateway.as_ref() == Some(server)
    }

    pub(super) fn has_answered(&self, server: &Address) -> bool {
        self.attempts.get(server) == Some(&Attempt::Answered)
    }

    pub(super) fn was_tried(&self, server: &Address) -> bool {
        self.attempts.contains_key(server)
    }
}
