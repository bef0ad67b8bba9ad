//! The quotas of the state: which commands a leader refuses, or lets wait, because of them (D10, M16).

use std::collections::VecDeque;

use atomix_protocol::access::{Denial, Limit};
use atomix_protocol::client::NotLogged;
use atomix_protocol::envelope::Envelope;
use atomix_protocol::feature::Feature;
use atomix_protocol::{Index, LinkId, SessionId};
use atomix_session::Growth;
use bytes::Bytes;

use crate::admission::{access, sizes};
use crate::legacy;
use crate::node::Node;

/// Maximum memory that a byte of a command becomes. A task of a batch has a few bytes, and takes hundreds.
const MEMORY_PER_BYTE: u64 = 128;
/// Maximum memory of the items of one batch, transaction or layout of shards, whose number is limited.
const MEMORY_PER_COMMAND: u64 = 2 << 20;
/// Maximum memory that a byte becomes beside that, as in a short header of a task.
const MEMORY_PER_FURTHER_BYTE: u64 = 32;
/// Memory that a byte of a command counts, until its resource is measured.
const MEMORY_PER_UNMEASURED_BYTE: u64 = 8;

/// A bound of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quota {
    /// Of its bytes in a snapshot.
    Bytes,
    /// Of its estimated memory.
    Memory,
}

impl Quota {
    const ALL: [Quota; 2] = [Quota::Bytes, Quota::Memory];

    fn limit(self) -> Limit {
        match self {
            Quota::Bytes => Limit::StateBytes,
            Quota::Memory => Limit::StateMemory,
        }
    }

    /// Returns the setting, if there is one.
    pub(crate) fn maximum(self, node: &Node) -> Option<u64> {
        node.options.limits.get(&self.limit()).copied().filter(|max| *max != u64::MAX)
    }

    /// Returns what the applied state has.
    fn used(self, node: &Node) -> u64 {
        match self {
            Quota::Bytes => sizes::state_bytes(node),
            Quota::Memory => node.state_memory().unwrap_or(0),
        }
    }

    /// Returns what the state may have after the commands that it does not show yet.
    fn projected(self, node: &Node) -> u64 {
        match self {
            Quota::Bytes => sizes::projected_bytes(node),
            Quota::Memory => {
                let unmeasured = sizes::unmeasured_bytes(node) * MEMORY_PER_UNMEASURED_BYTE;
                self.used(node) + unmeasured + node.accounts.pending_memory.sum
            }
        }
    }

    fn may_be_reached(self, node: &Node) -> bool {
        self.maximum(node).is_some_and(|max| self.projected(node) >= max)
    }

    /// Returns what a command can do to the amount that this quota counts.
    pub(crate) fn growth(self, node: &Node, session: SessionId, command: &Bytes) -> Growth {
        // An instance has the index of its opening. The state can't tell what a later one will be.
        let (applied, _) = node.table.applied();
        let is_ahead = matches!(Envelope::decode(command), Ok(Envelope::Operation(operation, _)) if operation.instance.0 > applied.0);
        match (node.machine.sizes().filter(|_| !is_ahead), self) {
            (Some(sizes), Quota::Bytes) => sizes.growth(session, command),
            (Some(sizes), Quota::Memory) => sizes.memory_growth(session, command),
            (None, _) => Growth::Stores,
        }
    }

    /// Returns why a command that may add data does not pass, while this quota may be reached. If only earlier
    /// commands may reach it, the client sends this one again.
    fn refusal(self, node: &mut Node, id: LinkId) -> NotLogged {
        let is_reached = self.maximum(node).is_some_and(|max| self.used(node) >= max);
        if node.accounts.check(self.limit(), is_reached).is_ok() {
            return NotLogged::Busy;
        }
        access::report_denial(node, id, Denial::Limit(self.limit()));
        legacy::reached_quota(node, id)
    }
}

/// The maximum memory that the commands add which this leader has logged, and not applied yet.
#[derive(Debug, Default)]
pub(crate) struct PendingMemory {
    /// The index of each command, ascending, with its memory.
    commands: VecDeque<(Index, u64)>,
    /// Invariant: the sum of that memory.
    sum: u64,
}

impl PendingMemory {
    /// Forgets the applied commands. Also forgets those behind the log, which a later check has refused, or
    /// another leader has removed.
    fn retain_between(&mut self, applied: Index, last: Index) {
        while let Some((_, memory)) = self.commands.pop_front_if(|(index, _)| *index <= applied) {
            self.sum -= memory;
        }
        while let Some((_, memory)) = self.commands.pop_back_if(|(index, _)| *index > last) {
            self.sum -= memory;
        }
    }

    fn add(&mut self, index: Index, memory: u64) {
        self.commands.push_back((index, memory));
        self.sum += memory;
    }
}

/// Returns the maximum memory that a command adds.
fn max_memory(command: &Bytes) -> u64 {
    let bytes = command.len() as u64;
    // A short configuration can ask for many shards. Transactions and keyed writes only look like openings.
    let is_configured = matches!(
        Envelope::decode(command),
        Ok(Envelope::Open(open)) if open.configuration.len() > 1 && Feature::named(&open.kind).is_none()
    );
    if is_configured {
        MEMORY_PER_COMMAND
    } else {
        (bytes * MEMORY_PER_BYTE).min(bytes * MEMORY_PER_FURTHER_BYTE + MEMORY_PER_COMMAND)
    }
}

/// Returns whether the state has reached a quota, or may do so by the commands that it does not show yet.
pub(crate) fn may_be_reached(node: &Node) -> bool {
    Quota::ALL.iter().any(|quota| quota.may_be_reached(node))
}

/// Refuses a command that may add data at a quota, and lets it wait while earlier ones may reach a quota. So the
/// state exceeds a quota by one command at most.
pub(crate) fn check(
    node: &mut Node,
    id: LinkId,
    session: SessionId,
    command: &Bytes,
) -> Result<(), NotLogged> {
    if node.options.limits.is_empty() {
        return Ok(());
    }
    let Some(last) = node.raft.as_ref().map(|raft| raft.last().index) else { return Ok(()) };
    let (applied, _) = node.table.applied();
    node.accounts.pending_memory.retain_between(applied, last);
    let mut exchanges = false;
    let mut replaces = false;
    for quota in Quota::ALL {
        if !quota.may_be_reached(node) {
            continue;
        }
        match quota.growth(node, session, command) {
            Growth::Stores => return Err(quota.refusal(node, id)),
            Growth::Exchanges => exchanges = true,
            Growth::Replaces => replaces = true,
            _ => {}
        }
    }
    // An exchange may remove the data that this command counts on. The entry of the last one may never have been
    // logged, or a later leader may have removed it.
    if (exchanges || replaces) && applied < node.accounts.last_exchange.min(last) {
        return Err(NotLogged::Busy);
    }
    if exchanges {
        node.accounts.last_exchange = last.next();
    }
    reserve_memory(node, last.next(), session, command);
    Ok(())
}

/// Counts the memory that the command at an index may add.
fn reserve_memory(node: &mut Node, index: Index, session: SessionId, command: &Bytes) {
    let Some(max) = Quota::Memory.maximum(node) else { return };
    let memory = max_memory(command);
    let room = max.saturating_sub(Quota::Memory.used(node));
    // With much room, the command is not worth decoding. With less, overwrites must not keep new data waiting.
    let is_far_below_quota = node.accounts.pending_memory.sum + memory < room / 2;
    if is_far_below_quota || Quota::Memory.growth(node, session, command) == Growth::Stores {
        node.accounts.pending_memory.add(index, memory);
    }
}
