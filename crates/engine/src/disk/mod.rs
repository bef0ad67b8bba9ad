//! This server's disk: what it means if the disk is corrupt, full or has failed. The modules watch, scrub and
//! repair the disk.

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

/// Maximum number of descriptions of corruption in one notice. The status has them all.
const MAX_NAMED: usize = 3;

/// Maximum bytes of a full disk's reserve for new sessions and their first commands. Other commands get half as
/// much again.
const FOR_NEWCOMERS: u64 = 4 << 20;
/// New sessions also get at most this share of the log size that makes a snapshot due.
const NEWCOMERS_SHARE: u64 = 16;
/// Bytes of the entries that begin and end a session.
const SESSION_BYTES: u64 = 256;
/// Bytes of an entry beside its command.
const ENTRY_BYTES: u64 = 80;
/// Number of commands for which a session counts as new.
const FIRST_COMMANDS: u64 = 16;

/// On a tight volume, commands of this share of the log size that makes a snapshot due may always be in
/// flight.
const IN_FLIGHT_SHARE: u64 = 32;

/// Reports corruption found at the start. If this server is the only voter, the lost entries are gone for good,
/// and it stops (D4).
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

/// Returns the first descriptions of corruption, in brackets.
fn describe_corruption(node: &Node) -> String {
    let damage = &node.disk.damage;
    if damage.is_empty() {
        return String::new();
    }
    let named = damage.iter().take(MAX_NAMED).map(String::as_str).collect::<Vec<_>>().join("; ");
    let more = damage.len().saturating_sub(MAX_NAMED);
    if more > 0 { format!(" ({named}; and {more} more)") } else { format!(" ({named})") }
}

/// Returns what a corrupt or full disk prevents, for an operator.
pub(crate) fn notice(node: &Node) -> Option<String> {
    let raft = node.raft.as_ref()?;
    if let Some(until) = raft.repair_until() {
        let through = raft.durable_index().min(until);
        let goal = match until {
            REACH_UNKNOWN => ", and the repair must reach the end of the leader's log".to_owned(),
            until => format!(" of {until}"),
        };
        // The status has the description of the corruption in a field of its own.
        return Some(format!("no vote: part of the log was corrupted; repaired through {through}{goal}"));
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

/// A write of consensus is durable. It may have completed the repair of a corrupt log.
pub(crate) fn on_log_written(node: &mut Node, token: u64) {
    let before = node.raft.as_ref().and_then(Raft::repair_until);
    node.consensus(atomix_raft::Input::Written { token });
    let Some(raft) = &node.raft else { return };
    if let (Some(until), None) = (before, raft.repair_until()) {
        node.notice(Notice::Repaired(raft.durable_index().min(until)));
    }
}

/// The disk has space again, or only its reserve is left.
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

/// A write found no space. Consensus repeats its own writes.
pub(crate) fn on_not_written(node: &mut Node, token: u64, batch: WriteBatch) {
    if node.raft.is_some() {
        node.disk.needs_snapshot = true;
        node.consensus(atomix_raft::Input::NotWritten { token });
    } else {
        node.disk.unwritten = Some(batch);
    }
}

/// Returns whether new commands are refused because this disk is full, or those of the followers that a
/// commit needs. While the leadership moves to a server with space, commands wait for that leader instead (D5).
pub(crate) fn refuses_for_full_disk(node: &Node) -> bool {
    let Some(raft) = &node.raft else { return node.disk.full };
    (node.disk.full || raft.lacks_room(node.now)) && !raft.is_handing_over()
}

/// Returns whether there is space for a new session. A full disk gives part of its reserve for that.
pub(crate) fn has_space_for_session(node: &mut Node) -> bool {
    !refuses_for_full_disk(node) || charge_newcomer(node, SESSION_BYTES)
}

/// Returns whether a full disk's reserve has space for a skip, or for a command that frees or reads. When
/// their budget is used up, only the first commands of later sessions pass. So clients that poll can't lock
/// an operator out.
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
    // A session's id is the index of its entry.
    let is_later = header.session.0 > taken.used_up_at.get_or_insert(last).0;
    is_later && header.sequence.0 <= FIRST_COMMANDS && charge_newcomer(node, bytes)
}

fn newcomers_budget(node: &Node) -> u64 {
    FOR_NEWCOMERS.min(node.options.snapshot_log_bytes / NEWCOMERS_SHARE)
}

fn charge_newcomer(node: &mut Node, bytes: u64) -> bool {
    let max = newcomers_budget(node);
    let taken = node.disk.taken.by_newcomers + bytes;
    // A snapshot gives the space of the earlier ones back.
    node.disk.needs_snapshot |= taken > max / 2;
    if taken <= max {
        node.disk.taken.by_newcomers = taken;
    }
    taken <= max
}

/// Returns whether a command of this length must wait for earlier ones. Entries that don't fit into the log
/// would keep a later deletion out of it.
pub(crate) fn has_too_much_in_flight(node: &Node, length: usize) -> bool {
    let Some(space) = node.disk.space.filter(|space| space.is_tight) else { return false };
    let in_flight = node.raft.as_ref().map_or(0, Raft::unapplied_bytes);
    let max = (space.headroom / 2).max(node.options.snapshot_log_bytes / IN_FLIGHT_SHARE);
    in_flight > 0 && in_flight + length as u64 > max
}

/// Ends consensus after a failure of the disk. `status` is the last one from before the failure (D5).
pub(crate) fn on_failed(node: &mut Node, mut status: Status, why: &str) {
    let configuration = node.configuration().cloned();
    // Clients must not be sent back to this server.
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
        "the disk failed: {why}; this server no longer takes part in the cluster: repair the disk, then start it again"
    );
    node.notice(Notice::Failed { why: why.into(), told: next.as_ref().map(|next| next.id) });
    let leader = next.map(|next| next.client_address).or(known);
    node.membership = Membership::Failed(DiskFailure { status: Box::new(status), configuration, leader });
    node.outputs.retain(|output| !output.is_for_disk());
}
