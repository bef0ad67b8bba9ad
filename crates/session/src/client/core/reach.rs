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
    /// An attempt to open the main connection timed out. Any other failure of that attempt also counts if a
    /// server had reported this as the leader's address.
    Unreachable,
}

/// What the client learned from its connection attempts. In all methods, `reported` is the list of member
/// addresses that the cluster reported.
#[derive(Debug, Default)]
pub(super) struct Reach {
    attempts: BTreeMap<Address, Attempt>,
    /// The most recent address at which a server offered to act as a relay.
    gateway: Option<Address>,
    /// The leader's address, as most recently reported by a server.
    leader: Option<Address>,
    /// Whether the next connection attempt should go back to `gateway`, the server that offered a relay.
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

    /// Records that the main connection got no response from the cluster at this address. If this was the
    /// leader's address, the client then goes back to the server that offered a relay.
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

    /// Records that this address leads to a different cluster, so that the client stops using it as a relay.
    pub(super) fn met_foreign(&mut self, server: &Address) {
        if self.gateway.take_if(|gateway| gateway == server).is_some() {
            self.was_relayed = false;
        }
    }

    /// Records the leader's address, as reported by a server.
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
            // The client reached a member directly, so the earlier attempts probably failed because servers
            // were down, not because the network blocks them. Forget those failures, because the servers may
            // be back by the next search for the leader.
            self.attempts.retain(|_, attempt| *attempt == Attempt::Answered);
        }
    }

    /// Returns the address that last offered a relay if the next attempt should go there, and resets
    /// `returns`.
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

    /// Returns whether the client expects to need a relay. If so, the main connection skips the member
    /// addresses that haven't responded.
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
