//! [`Invariant::StateMachineSafety`]: servers that applied the log up to the same index have the same state.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::Index;

use crate::sim::checks::{Check, Failure, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::history::History;
use crate::sim::history::reference_copy::digest;
use crate::sim::history::session_model::Model;
use crate::sim::nodes::server::Machine;

/// States are compared at multiples of this index, and where the state of another server is known.
const SAMPLE: u64 = 8;

/// The states that were compared so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct StateMachineSafety {
    /// Hash of the state at an index, and the first server that had it.
    digests: BTreeMap<Index, (u64, Node)>,
}

impl StateMachineSafety {
    /// Whether a whole server's state is compared at this index. A hash at each index would be too slow.
    pub(crate) fn is_sampled(&self, applied: Index) -> bool {
        applied.0.is_multiple_of(SAMPLE) || self.digests.contains_key(&applied)
    }

    /// The state of a server is that of the committed log. Returns whether another server had it before.
    pub(crate) fn check(
        &mut self,
        history: &History,
        model: &Model,
        server: Node,
        machine: &Machine,
        applied: Index,
    ) -> Result<bool, Failure> {
        // The reference copy is hashed only for the first server.
        let known = self.digests.get(&applied).map(|(digest, _)| *digest);
        let reference = || known.or_else(|| model.reference.digest_at(model.number_of(applied)));
        let (own, expected) = match machine {
            Machine::Core(host) => (host.state, history.ledger.chain_at(applied)),
            Machine::Full(engine) => (digest(engine.table(), engine.machine()), reference()),
        };
        let table = check_table(model, machine, applied);
        if Some(own) != expected {
            let cause = match table {
                Err(failure) => failure.detail,
                Ok(()) => "it may have differed since an earlier index".into(),
            };
            return fail!(
                Invariant::StateMachineSafety,
                "its state at index {applied} is not that of the committed log; {cause}"
            );
        }
        table?;
        let (_, first) = self.digests.entry(applied).or_insert((own, server));
        Ok(*first != server)
    }
}

/// A whole server has exactly the open sessions and the levels of the committed log.
pub(crate) fn check_table(model: &Model, machine: &Machine, applied: Index) -> Check {
    let Machine::Full(engine) = machine else { return Ok(()) };
    let applied = model.number_of(applied);
    let found: BTreeSet<_> = engine.table().sessions().map(|(session, _)| session).collect();
    let expected: BTreeSet<_> = model.open_at(applied).collect();
    let invariant =
        if found.is_superset(&expected) { Invariant::AtMostOnce } else { Invariant::SessionLifecycle };
    check!(invariant, found == expected, "sessions at {applied} are {found:?}, must be {expected:?}")?;
    for session in found {
        let Some(info) = engine.table().session(session) else { continue };
        let label = engine.table().client(session).and_then(|client| client.reported).map(|it| it.label);
        let is_own = label.as_ref().is_none_or(|label| *label == info.client.0.to_string());
        check!(
            Invariant::SessionLifecycle,
            is_own,
            "session {session} has the label {label:?} of another client"
        )?;
    }
    let levels = engine.table().levels();
    let expected = model.reference.levels_at(applied);
    check!(
        Invariant::VersionSafety,
        *levels == expected,
        "the levels at {applied} are {levels:?}, must be {expected:?}"
    )
}
