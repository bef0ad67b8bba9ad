//! Finds members in a crash loop. Such a member is never silent for long, yet the cluster can't rely on its vote.
//!
//! Each server counts, so that a new leader need not begin again.

use atomix_protocol::autopilot::Intent;
use atomix_protocol::{BootNonce, LocalTime, ServerId};

use crate::node::Node;

/// Number of crashes in a series that make a loop.
const CRASH_LOOP_THRESHOLD: u32 = 3;
/// Time without a restart that ends a series: a multiple of `replace_after`.
const CRASH_RESET_FACTOR: u32 = 2;

/// The latest process of a member.
#[derive(Debug)]
pub(crate) struct Process {
    boot_nonce: BootNonce,
    since: LocalTime,
    /// Length of the series of crashes before this process.
    crashes: u32,
}

/// Notes the process of a member. The member's previous profile must still be in place, because it tells a
/// graceful stop from a crash.
pub(super) fn note_process(node: &mut Node, server: ServerId, boot_nonce: BootNonce) {
    if node.record(server).is_none() {
        return;
    }
    let crashes = match node.roster.processes.get(&server) {
        Some(known) if known.boot_nonce == boot_nonce => return,
        Some(_) if node.intent_of(server) == Intent::Stay => recent(node, server).saturating_add(1),
        _ => 0,
    };
    node.roster.processes.insert(server, Process { boot_nonce, since: node.now, crashes });
}

pub(super) fn is_looping(node: &Node, server: ServerId) -> bool {
    recent(node, server) >= CRASH_LOOP_THRESHOLD
}

/// Returns the length of a member's series of crashes, or zero if the series has ended.
fn recent(node: &Node, server: ServerId) -> u32 {
    let (Some(settings), Some(process)) = (&node.options.autopilot, node.roster.processes.get(&server))
    else {
        return 0;
    };
    let is_calm = node.now.since(process.since) >= settings.replace_after.saturating_mul(CRASH_RESET_FACTOR);
    if is_calm { 0 } else { process.crashes }
}
