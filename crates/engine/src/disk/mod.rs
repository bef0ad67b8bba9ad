//! Handles a corrupt, full or failed disk. The submodules monitor, scrub and repair the disk.
//!
//! When the disk is full, the leader still logs a limited amount into the reserved space, so that clients can
//! delete data (D9). There is one budget for *newcomers*, which are new sessions and their first commands,
//! and one for other commands.
//!
//! The budgets are renewed with each snapshot. If other files leave no space for one, clients that keep
//! retrying use up the second budget, and their commands then time out. An operator can still list and delete
//! resources, because each `atomix` command opens a new session.

pub(crate) mod repair;
pub(crate) mod scrub;
pub(crate) mod storage;
pub(crate) mod watch;

use atomix_protocol::durable::REACH_UNKNOWN;
use atomix_protocol::session::CommandHeader;
use atomix_protocol::status::Status;
use atomix_protocol::{Index, WriteBatch};
use atomix_raft::Raft;

use crate::disk::storage::Taken;
use crate::node::Node;
use crate::node::membership::{DiskFailure, Membership};
use crate::output::{Notice, StopReason};

/// The maximum number of corruption descriptions in one message. The status lists all of them.
const MAX_NAMED: usize = 3;

/// The most that new sessions and their first commands (*newcomers*) may write to a full disk's reserved
/// space, in bytes. All other commands share a separate budget that is half the size.
const FOR_NEWCOMERS: u64 = 4 << 20;
/// The budget for new sessions is also capped at `snapshot_log_bytes` divided by this number.
const NEWCOMERS_SHARE: u64 = 16;
/// The estimated size of the entries that open and close one session.
const SESSION_BYTES: u64 = 256;
/// The estimated size of a log entry, excluding its command.
const ENTRY_BYTES: u64 = 80;
/// The number of commands that a new session may charge to the budget for new sessions.
const FIRST_COMMANDS: u64 = 16;

/// Sets a floor for the bytes that may be in flight on a nearly full volume. The floor is
/// `snapshot_log_bytes` divided by this number.
const IN_FLIGHT_SHARE: u64 = 32;

/// Reports any corruption that was found at startup (D4). If the cluster's only voter lost entries, no leader
/// can repair its log, so it stops.
pub(crate) fn report_corruption(node: &mut Node) {
    let Some(raft) = &node.raft else { return };
    let own = raft.server();
    let until = raft.repair_until();
    let last = raft.last().index;
    let configuration = raft.configuration();
    let sole = configuration.outgoing_voters.is_none() && configuration.voters().eq([own]);
    if until.is_some() || !node.disk.damage.is_empty() {
        node.notice(Notice::Corrupt { damage: node.disk.damage.clone(), repair_until: until });
    }
    if sole && let Some(until) = until {
        let reach = match until {
            REACH_UNKNOWN => "the number of entries is unknown".to_owned(),
            until => format!("up to entry {until}"),
        };
        node.stop(StopReason::Damaged(format!(
            "the log is corrupt{}: the entries after entry {last} may be lost ({reach}), and no other \
                 server has them",
            describe_corruption(node),
        )));
    }
}

/// Returns the first few corruption descriptions in parentheses, or an empty string if there are none.
fn describe_corruption(node: &Node) -> String {
    let damage = &node.disk.damage;
    if damage.is_empty() {
        return String::new();
    }
    let named = damage.iter().take(MAX_NAMED).map(String::as_str).collect::<Vec<_>>().join("; ");
    let more = damage.len().saturating_sub(MAX_NAMED);
    if more > 0 { format!(" ({named}; and {more} more)") } else { format!(" ({named})") }
}

/// Returns a status notice that explains the consequences of a corrupt log or a full disk, if there is one.
pub(crate) fn notice(node: &Node) -> Option<String> {
    let raft = node.raft.as_ref()?;
    if let Some(until) = raft.repair_until() {
        let through = raft.durable_index().min(until);
        let goal = match until {
            REACH_UNKNOWN => ", and the rest of the leader's log still has to be copied".to_owned(),
            until => format!(" of {until}"),
        };
        // The status describes the corruption itself in a separate field.
        return Some(format!(
            "no vote: part of the log was corrupted and has been repaired through entry {through}{goal}"
        ));
    }
    if !node.disk.full && node.leads() && raft.lacks_room(node.now) {
        return Some(
            "too many members have full disks, so the cluster rejects writes until you free disk space"
                .into(),
        );
    }
    if !node.disk.full {
        return None;
    }
    let waits =
        if node.leads() { "the cluster rejects writes" } else { "this server avoids becoming the leader" };
    Some(format!("the disk is full except for its reserved space, so {waits} until you free disk space"))
}

/// Tells Raft that one of its writes is durable, and reports it if that completed a log repair.
pub(crate) fn on_log_written(node: &mut Node, token: u64) {
    let before = node.raft.as_ref().and_then(Raft::repair_until);
    node.consensus(atomix_raft::Input::Written { token });
    let Some(raft) = &node.raft else { return };
    if let (Some(until), None) = (before, raft.repair_until()) {
        node.notice(Notice::Repaired(raft.durable_index().min(until)));
    }
}

/// Handles a report of whether the disk has free space in addition to its reserved space.
pub(crate) fn on_disk_space(node: &mut Node, room: bool) {
    let is_full = !room;
    if node.disk.full != is_full {
        node.notice(Notice::Full(is_full));
        node.disk.needs_snapshot = is_full;
    }
    node.disk.full = is_full;
    if room {
        node.disk.taken = Taken::default();
    }
    node.consensus(atomix_raft::Input::Room(room));
    if let Some(batch) = node.disk.unwritten.take() {
        node.write_own(batch);
    }
}

/// Handles a write that didn't fit on the disk. Raft retries its own writes, and a write from before Raft
/// started is kept here for a retry.
pub(crate) fn on_not_written(node: &mut Node, token: u64, batch: WriteBatch) {
    if node.raft.is_some() {
        node.disk.needs_snapshot = true;
        node.consensus(atomix_raft::Input::NotWritten { token });
    } else {
        node.disk.unwritten = Some(batch);
    }
}

/// Returns whether new commands must be rejected because this server's disk is full, or because too few
/// voters have space for a commit (D5).
///
/// Returns `false` during a leadership transfer, so that commands wait for the next leader instead.
pub(crate) fn refuses_for_full_disk(node: &Node) -> bool {
    let Some(raft) = &node.raft else { return node.disk.full };
    (node.disk.full || raft.lacks_room(node.now)) && !raft.is_handing_over()
}

/// Returns whether there is space to log a new session. If the disk is full, charges the session to the part
/// of the reserved space that is set aside for new sessions.
pub(crate) fn has_space_for_session(node: &mut Node) -> bool {
    !refuses_for_full_disk(node) || charge_newcomer(node, SESSION_BYTES)
}

/// Charges a command to a full disk's reserved space, and returns `false` if the budgets don't cover it. The
/// command must be a skip, or must only free or read data.
///
/// Once the budget for commands is used up, only the first commands of sessions that were opened after that
/// point are allowed. This keeps clients that poll from locking out an operator.
pub(crate) fn has_space_for_command(node: &mut Node, header: CommandHeader, length: usize) -> bool {
    let bytes = length as u64 + ENTRY_BYTES;
    let max = newcomers_budget(node) / 2;
    let taken = &mut node.disk.taken;
    if taken.by_commands + bytes <= max {
        taken.by_commands += bytes;
        node.disk.needs_snapshot |= taken.by_commands > max / 2;
        return true;
    }
    node.disk.needs_snapshot = true;
    let last = node.raft.as_ref().map_or(Index::ZERO, |raft| raft.last().index);
    // A session's ID is the index of the entry that opened it.
    let is_later = header.session.0 > taken.used_up_at.get_or_insert(last).0;
    is_later && header.sequence.0 <= FIRST_COMMANDS && charge_newcomer(node, bytes)
}

fn newcomers_budget(node: &Node) -> u64 {
    FOR_NEWCOMERS.min(node.options.snapshot_log_bytes / NEWCOMERS_SHARE)
}

fn charge_newcomer(node: &mut Node, bytes: u64) -> bool {
    let max = newcomers_budget(node);
    let taken = node.disk.taken.by_newcomers + bytes;
    // Request a snapshot once half of the budget is used, because that frees the log's space and renews the
    // budget.
    node.disk.needs_snapshot |= taken > max / 2;
    if taken <= max {
        node.disk.taken.by_newcomers = taken;
    }
    taken <= max
}

/// Returns whether a command of `length` bytes must wait for earlier commands because the disk is nearly
/// full. If the leader accepted more entries than fit, they would block a later command that deletes data.
pub(crate) fn has_too_much_in_flight(node: &Node, length: usize) -> bool {
    let Some(space) = node.disk.space.filter(|space| space.is_tight) else { return false };
    let in_flight = node.raft.as_ref().map_or(0, Raft::unapplied_bytes);
    let max = (space.headroom / 2).max(node.options.snapshot_log_bytes / IN_FLIGHT_SHARE);
    in_flight > 0 && in_flight + length as u64 > max
}

/// Stops taking part in consensus because the disk failed (D5). `status` is the last status from before the
/// failure.
pub(crate) fn on_failed(node: &mut Node, mut status: Status, why: &str) {
    let configuration = node.configuration().cloned();
    // If this server is the leader, it must not redirect clients back to itself.
    let known = if node.leads() { None } else { node.leader_address() };
    let last_message = node.raft.take().and_then(|raft| raft.abdicate(node.now));
    let next = last_message.as_ref().and_then(|(to, _)| configuration.as_ref()?.member(*to)).cloned();
    if let Some((to, message)) = last_message {
        node.send_to(to, message);
    }
    status.role = "failed".into();
    status.votes = false;
    status.leader = None;
    status.notice = format!(
        "the disk failed: {why}. This server is no longer participating in the cluster, so repair the \
         disk and then restart the server"
    );
    node.notice(Notice::Failed { why: why.into(), told: next.as_ref().map(|next| next.id) });
    let leader = next.map(|next| next.client_address).or(known);
    node.membership = Membership::Failed(DiskFailure { status: Box::new(status), configuration, leader });
    node.outputs.retain(|output| !output.is_for_disk());
}
