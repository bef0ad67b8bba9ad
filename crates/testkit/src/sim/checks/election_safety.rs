//! [`Invariant::ElectionSafety`]: a term has at most one leader.

use std::collections::BTreeMap;

use atomix_protocol::Term;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::nodes::server::id_of;

/// The leader of each term.
#[derive(Clone, Debug, Default)]
pub(crate) struct ElectionSafety {
    leaders: BTreeMap<Term, Node>,
}

impl ElectionSafety {
    /// A server was elected. No other server has led in this term.
    pub(crate) fn check_elected(&mut self, server: Node, term: Term) -> Check {
        let first = *self.leaders.entry(term).or_insert(server);
        check!(
            Invariant::ElectionSafety,
            first == server,
            "leads in term {term}, and so did server {}",
            id_of(first)
        )
    }

    /// Whether a server has led in a term after this one.
    pub(crate) fn has_led_after(&self, server: Node, term: Term) -> bool {
        self.leaders.range(term.next()..).any(|(_, leader)| *leader == server)
    }
}
