//! Tracks *retired* addresses, which belonged to former members (A6).
//!
//! A server whose certificate names a retired address must not be able to rejoin without authorization,
//! because it would regain all permissions.
//!
//! Each such address is stored as a pseudo resource type among the replicated feature versions (`levels`). An
//! odd level means that the address is retired, and an even one that it was admitted again. This encoding
//! works because all releases apply these entries in the same way and keep the levels in snapshots and
//! backups.
//!
//! The leader logs the level before the configuration, so no removal can be committed without it. If the
//! removal is lost, the level is harmless, because it affects only certificates that don't name a current
//! member.

use atomix_protocol::change::{Change, ChangeRefused};
use atomix_protocol::feature::Record;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{Address, EntryId, Member, ServerId};

use crate::node::Node;

fn kind_of(address: &str) -> String {
    Record::Retired.name(&address.to_ascii_lowercase())
}

/// Returns whether a name in a server's certificate is a retired address or the ID of a removed server.
pub(crate) fn is_retired(node: &Node, name: &str) -> bool {
    match (name.parse(), node.configuration()) {
        (Ok(id), Some(known)) => id < known.next_server_id && known.member(ServerId(id)).is_none(),
        _ => node.levels.agreed(&kind_of(name)) % 2 == 1,
    }
}

/// Starts a membership change. First logs the addresses of the removed members as retired, and those of the
/// added members as allowed again.
pub(super) fn change(node: &mut Node, change: &Change) -> Result<EntryId, ChangeRefused> {
    let not_leader = ChangeRefused::NotLeader { leader: None };
    if uses_certificates(node)
        && let Some(raft) = &node.raft
        && raft.plan(node.now, change).refused.is_none()
    {
        let address_of = |member: &Member| member.peer_address.clone();
        let (leaving, staying): (Vec<_>, Vec<_>) =
            raft.configuration().members.iter().partition(|member| change.remove.contains(&member.id));
        let added: Vec<Address> = change.add.iter().map(|new| new.peer_address.clone()).collect();
        let kept: Vec<Address> = staying.into_iter().map(address_of).chain(added.clone()).collect();
        let left: Vec<Address> =
            leaving.into_iter().map(address_of).filter(|address| !kept.contains(address)).collect();
        for address in &left {
            record(node, address, true)?;
        }
        for address in &added {
            record(node, address, false)?;
        }
    }
    node.raft.as_mut().ok_or(not_leader)?.change(node.now, change)
}

/// Before a member's address changes, retires the old address and allows the new one. This is needed because
/// the member's old certificate may name only the old address.
pub(super) fn before_move(node: &mut Node, server: ServerId, to: &Address) -> Result<(), ChangeRefused> {
    let Some(from) = node.record(server).map(|record| record.peer_address.clone()) else { return Ok(()) };
    if from == *to || !uses_certificates(node) {
        return Ok(());
    }
    record(node, &from, true)?;
    record(node, to, false)
}

/// Returns whether certificates tie servers to addresses. Without certificates, or with those that servers
/// issue themselves, a server can claim any address, so retiring one would protect nothing.
fn uses_certificates(node: &Node) -> bool {
    let mut origins = node.links.ids().into_iter().filter_map(|id| Some(&node.links.link(id)?.origin));
    if node.options.certificate.is_any_server() {
        return origins.any(|origin| origin.server_names().next().is_some() && !origin.is_any_server());
    }
    node.options.certificate.has_role() || origins.any(|origin| origin.has_role())
}

/// Logs that `address` is retired or is allowed again, unless the applied state already says so.
fn record(node: &mut Node, address: &Address, has_left: bool) -> Result<(), ChangeRefused> {
    let kind = kind_of(address.as_str());
    let level = node.levels.agreed(&kind);
    let is_retired = level % 2 == 1;
    if is_retired == has_left {
        return Ok(());
    }
    let Some(decided_in) = node.leads_in else { return Ok(()) };
    let entry = SessionEntry::RaiseLevel(RaiseLevel { kind, level: level.saturating_add(1), decided_in });
    node.propose(entry.encode(), Some(decided_in)).map(drop).map_err(|_| ChangeRefused::Busy)
}
