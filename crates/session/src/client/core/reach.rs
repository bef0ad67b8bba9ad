//! Which servers this client reaches by itself, and so when it needs a relay (S17).

use std::collections::BTreeMap;

use atomix_protocol::{Address, limits};

/// Maximum number of addresses whose last attempt is remembered.
const MAX_ADDRESSES: usize = 4 * limits::MEMBERS;

/// Result of the last attempt at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Answered,
    /// It failed at once, so another one costs little.
    Failed,
    /// It ran out of time, or failed although a server had named the address as the leader's.
    Unreachable,
}

/// What the client has learned from its attempts. `reported` is always the list of addresses that the cluster
/// has reported.
#[derive(Debug, Default)]
pub(super) struct Reach {
    attempts: BTreeMap<Address, Attempt>,
    /// The last address at which a server has offered to relay.
    gateway: Option<Address>,
    /// The address that a server has last named as the leader's.
    leader: Option<Address>,
    /// Whether the next attempt goes to the gateway.
    returns: bool,
    /// Whether the last link on which a leader confirmed a keep-alive was relayed.
    was_relayed: bool,
}

impl Reach {
    /// Notes that a server of the cluster has answered at an address.
    pub(super) fn answered(&mut self, server: &Address, relays: bool) {
        self.note(server, Attempt::Answered);
        if relays {
            self.gateway = Some(server.clone());
        }
    }

    /// Notes that no server of the cluster has answered at an address.
    pub(super) fn unanswered(&mut self, server: &Address, timed_out: bool) {
        let leads = self.leader.as_ref() == Some(server);
        self.note(server, if timed_out || leads { Attempt::Unreachable } else { Attempt::Failed });
        self.returns |= leads && self.gateway.as_ref() != Some(server);
    }

    /// Notes the result of an attempt beside the main link.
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

    /// Notes that another cluster answers at an address.
    pub(super) fn met_foreign(&mut self, server: &Address) {
        if self.gateway.take_if(|gateway| gateway == server).is_some() {
            self.was_relayed = false;
        }
    }

    /// Notes the address that a server has named as the leader's.
    pub(super) fn heard_of(&mut self, leader: Option<&Address>) {
        self.leader = leader.cloned();
    }

    /// Gives the leader's address another attempt of its own, for example after a relay has led to no leader.
    pub(super) fn retry_leader(&mut self) {
        if let Some(attempt @ Attempt::Unreachable) =
            self.leader.as_ref().and_then(|at| self.attempts.get_mut(at))
        {
            *attempt = Attempt::Failed;
        }
    }

    /// Notes that a leader has confirmed a keep-alive on a link to `server`.
    pub(super) fn found(&mut self, server: &Address, is_relayed: bool, reported: &[Address]) {
        self.was_relayed = is_relayed;
        self.returns = is_relayed;
        self.leader = None;
        if !is_relayed && reported.contains(server) {
            // The network works, so the failures were those of servers. These may be back for the next
            // search.
            self.attempts.retain(|_, attempt| *attempt == Attempt::Answered);
        }
    }

    /// Returns the gateway, if the next attempt goes there.
    pub(super) fn take_gateway_retry(&mut self) -> Option<Address> {
        if std::mem::take(&mut self.returns) { self.gateway.clone() } else { None }
    }

    pub(super) fn gateway(&self) -> Option<&Address> {
        self.gateway.as_ref()
    }

    /// Returns whether the client knows the cluster only at an address that is no member's own, such as a
    /// mapped port.
    pub(super) fn knows_only_alias(&self, reported: &[Address]) -> bool {
        self.gateway.as_ref().is_some_and(|gateway| !reported.contains(gateway))
            && !reported.iter().any(|server| self.has_answered(server))
    }

    /// Returns whether the client expects to need a relay. It then waits for no address that has not
    /// answered.
    pub(super) fn is_outside(&self, reported: &[Address]) -> bool {
        self.was_relayed || (self.knows_only_alias(reported) && reported.iter().any(|at| self.was_tried(at)))
    }

    /// Returns whether the client asks for a relay, instead of dialling the leader that a server has named.
    pub(super) fn needs_relay(&self, leader: Option<&Address>, reported: &[Address]) -> bool {
        match leader.and_then(|leader| self.attempts.get(leader)) {
            Some(Attempt::Answered) => false,
            Some(Attempt::Unreachable) => true,
            Some(Attempt::Failed) | None => self.is_outside(reported),
        }
    }

    /// Returns whether a client that is outside dials this address for its main link.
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
