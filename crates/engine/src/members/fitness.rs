//! Rejects servers whose binary is too old to read the cluster's state (M2).
//!
//! If such a server were allowed to join, it would stop while still a learner, and would then block every
//! future upgrade.

use std::collections::BTreeMap;

use atomix_protocol::LinkId;
use atomix_protocol::feature::{Feature, needed_release};
use atomix_protocol::handshake::RefusalReason;
use atomix_protocol::stop::revision_of;

use crate::node::Node;
use crate::node::lending::HasState;
use crate::node::levels::{check_operation, check_revision};

/// Stores the feature versions that a server sends before its join request. Any process can send these, so
/// only the names that this binary also knows are kept.
pub(crate) fn on_kinds(node: &mut Node, id: LinkId, mut levels: Vec<(String, u16)>) {
    levels.retain(|(name, _)| node.levels.own.contains_key(name));
    if let Some(link) = node.links.link_mut(id) {
        link.joiner_levels = Some(levels.into_iter().collect());
    }
}

/// Returns whether a joining server supports everything that the cluster uses. If not, rejects its
/// connection.
pub(super) fn admits(node: &mut Node, state: HasState, id: LinkId) -> bool {
    let Some(link) = node.links.link(id) else { return false };
    // A server without any resource types doesn't report feature versions.
    let check_levels = || link.joiner_levels.iter().try_for_each(|known| check_kinds(node, state, known));
    let Err(reason) = check_version(node, link.feature_level).and_then(|()| check_levels()) else {
        return true;
    };
    node.refuse(id, RefusalReason::Version, &reason);
    false
}

fn check_version(node: &Node, handshake_level: u32) -> Result<(), String> {
    match needed_release(|feature| node.levels.agreed(feature) > 0) {
        Some(needed) if handshake_level < needed.handshake_level => Err(format!(
            "the cluster uses features of Atomix {}; start this server with that version or a later one",
            needed.version
        )),
        _ => Ok(()),
    }
}

fn check_kinds(node: &Node, state: HasState, known: &BTreeMap<String, u16>) -> Result<(), String> {
    let is_kind = |name: &&String| Feature::named(name).is_none() && !node.levels.is_revision(name);
    node.levels.own.keys().filter(is_kind).try_for_each(|kind| {
        let revision = revision_of(kind);
        match known.get(&revision) {
            Some(known) => check_revision(kind, node.levels.agreed(&revision), *known),
            None if !known.contains_key(kind) && node.machine.get(state).uses(kind) => {
                check_operation(kind, 1, 0)
            }
            None => Ok(()),
        }
    })
}
