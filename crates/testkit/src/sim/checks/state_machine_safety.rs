//! Compares the states and sessions of servers.

use std::collections::BTreeSet;

use atomix_protocol::Index;

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::history::reference_copy::digest;
use crate::sim::nodes::server::Machine;
use crate::sim::run::profile::Profile;
use crate::sim::run::world::World;

/// States are compared at multiples of this index, and where the state of another server is known.
const SAMPLE: u64 = 8;

impl World {
    /// Compares the state of a server if that is cheap.
    pub(crate) fn compare_state(&mut self, server: Node, applied: Index) -> Check {
        let sampled = applied.0.is_multiple_of(SAMPLE) || self.checker.digests.contains_key(&applied);
        if sampled || self.profile == Profile::Core { self.force_compare(server, applied) } else { Ok(()) }
    }

    /// The state of a server is equal to that of the reference copy and of the other servers. The server has
    /// exactly the open sessions and the levels of the committed log.
    pub(crate) fn force_compare(&mut self, server: Node, applied: Index) -> Check {
        let Some(process) = &self.servers[server].process else { return Ok(()) };
        let table = self.compare_table(&process.machine, applied);
        // With slips, the servers must find wrong copies themselves.
        if !self.slips() {
            // The reference copy is hashed only for the first server.
            let known = self.checker.digests.get(&applied).map(|(digest, _)| *digest);
            let reference = || known.or_else(|| self.model.reference.digest_at(applied));
            let (own, expected) = match &process.machine {
                Machine::Core(bare) => (bare.state, self.checker.ledger.chain_at(applied)),
                Machine::Full(engine) => (digest(engine.table(), engine.machine()), reference()),
            };
            let cause = table.as_ref().err().map(|broken| format!("; {}", broken.detail)).unwrap_or_default();
            let is_equal = Some(own) == expected;
            check!("I5", is_equal, "the state at {applied} is not that of the committed log{cause}")?;
            let (_, first) = self.checker.digests.entry(applied).or_insert((own, server));
            self.coverage.digests += u64::from(*first != server);
        }
        table
    }

    fn compare_table(&self, machine: &Machine, applied: Index) -> Check {
        let Machine::Full(engine) = machine else { return Ok(()) };
        let found: BTreeSet<_> = engine.table().sessions().map(|(session, _)| session).collect();
        let expected: BTreeSet<_> = self.model.open_at(applied).collect();
        let invariant = if found.is_superset(&expected) { "I7" } else { "I21" };
        check!(invariant, found == expected, "sessions at {applied} are {found:?}, must be {expected:?}")?;
        let levels = engine.table().levels();
        let expected = self.model.reference.levels_at(applied);
        check!("M3", *levels == expected, "the levels at {applied} are {levels:?}, must be {expected:?}")
    }
}
