//! Detects members that are in a crash loop.
//!
//! Such a member is never unresponsive for long enough to be replaced, but the cluster can't rely on its
//! vote. Every server counts the crashes, so that a new leader doesn't have to start from zero.

use atomix_protocol::autopilot::Intent;
use atomix_protocol::{BootNonce, LocalTime, ServerId};

use crate::node::Node;

/// The number of consecutive crashes that count as a crash loop.
const CRASH_LOOP_THRESHOLD: u32 = 3;
/// How long a member must run without a restart to reset its crash count, as a multiple of `replace_after`.
const CRASH_RESET_FACTOR: u32 = 2;

/// The most recent process that was seen running as a member.
#[derive(Debug)]
pub(crate) struct Process {
    boot_nonce: BootNonce,
    since: LocalTime,
    /// The number of consecutive crashes before this process started.
    crashes: u32,
}

/// Records a member's current process, and counts a crash if the previous one didn't announce its stop.
///
/// Must be called before the member's profile is updated, because the previous profile holds that
/// announcement.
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

/// Returns a member's number of consecutive crashes, or zero if it has since run for long enough.
fn recent(node: &Node, server: ServerId) -> u32 {
    let (Some(settings), Some(process)) = (&node.options.autopilot, node.roster.processes.get(&server))
    else {
        return 0;
    };
    let is_calm = node.now.since(process.since) >= settings.replace_after.saturating_mul(CRASH_RESET_FACTOR);
    if is_calm { 0 } else { process.crashes }
}
