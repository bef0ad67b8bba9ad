//! [`Invariant::LeaseSafety`]: a leader doesn't use its lease to serve a read once another leader may have
//! been elected.

use atomix_protocol::LocalTime;
use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::nodes::server::{Server, id_of};
use crate::sim::run::settings::Time;

/// No server is elected while an earlier leader may still answer by its lease.
pub(crate) fn check_elected(servers: &[Server], elected: Node, now: Time) -> Check {
    let Some(term) = servers[elected].raft().map(Raft::term) else { return Ok(()) };
    for other in servers {
        let id = id_of(other.number);
        let local = other.clock.read(now);
        let until = other.raft().filter(|raft| raft.term() < term).and_then(Raft::lease_until);
        check!(
            Invariant::LeaseSafety,
            until < Some(local),
            "is elected while server {id}, whose clock shows {local:?}, has a lease until {until:?}"
        )?;
    }
    Ok(())
}

/// An answer leaves before the end of the lease that confirms it.
pub(crate) fn check_answer(local: LocalTime, end: LocalTime) -> Check {
    check!(Invariant::LeaseSafety, local <= end, "answers at {local:?} by a lease that ended at {end:?}")
}
