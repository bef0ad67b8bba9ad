//! Enforces the quotas on the size of the state (D10, M16).
//!
//! The leader checks each command before logging it. A command that may add data is rejected if the state has
//! reached a quota. If only the commands in flight could reach it, the client is told to retry.
//!
//! `Growth` says which commands are still accepted. A few of them add data that counts toward the quota,
//! because rejecting it would halt work: a task's last error messages, shard members in their grace period, a
//! value's TTL, and the idempotency records of deletions. An operator may therefore have to delete more than
//! expected before writes resume.
//!
//! Rate limiters may use a small *reserve* above the quota, because the workers that would free space often
//! have to pass a limiter first.

use std::collections::VecDeque;

use atomix_protocol::access::{Denial, Limit};
use atomix_protocol::client::NotLogged;
use atomix_protocol::envelope::Envelope;
use atomix_protocol::feature::Feature;
use atomix_protocol::{Index, LinkId, SessionId};
use atomix_session::{Growth, Sizes};
use bytes::Bytes;

use crate::admission::{access, default_quota, sizes};
use crate::node::Node;
use crate::node::lending::HasState;

/// An upper bound on the memory that a command can add per byte of its size. For example, a task in a batch
/// can be a few bytes long but take hundreds of bytes in memory.
const MEMORY_PER_BYTE: u64 = 128;
/// The maximum memory for the items of one batch, transaction or shard layout. This is bounded because the
/// number of items is limited.
const MEMORY_PER_COMMAND: u64 = 2 << 20;
/// A tighter upper bound on the memory per byte of a large command, which applies on top of
/// `MEMORY_PER_COMMAND`. It covers data such as short task headers.
const MEMORY_PER_FURTHER_BYTE: u64 = 32;
/// The memory that an applied command is assumed to use per byte of its size, until its resource is measured.
const MEMORY_PER_UNMEASURED_BYTE: u64 = 8;
/// The reserve is the quota divided by this number, but within [`RESERVE_BYTES`].
const RESERVE_SHARE: u64 = 16;
const RESERVE_BYTES: (u64, u64) = (64 << 10, 16 << 20);

/// A limit on the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quota {
    /// Limits the size of the state as encoded in a snapshot.
    Bytes,
    /// Limits the estimated memory usage of the state.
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

    /// Returns the quota that is in effect, or `None` if it is unlimited.
    pub(crate) fn maximum(self, node: &Node) -> Option<u64> {
        match node.options.limits.get(&self.limit()) {
            Some(max) => Some(*max).filter(|max| *max != u64::MAX),
            None if self == Quota::Memory && node.levels.has_default_quota => {
                default_quota::of(&node.options)
            }
            None => None,
        }
    }

    /// Returns how much of this quota the applied state uses.
    fn used(self, node: &Node) -> u64 {
        match self {
            Quota::Bytes => sizes::state_bytes(node),
            Quota::Memory => node.state_memory().unwrap_or(0),
        }
    }

    /// Returns the projected usage, which includes the commands that aren't applied or measured yet.
    pub(super) fn projected(self, node: &Node, state: HasState) -> u64 {
        match self {
            Quota::Bytes => sizes::projected_bytes(node, state),
            Quota::Memory => {
                let unmeasured = sizes::unmeasured_bytes(node, state) * MEMORY_PER_UNMEASURED_BYTE;
                self.used(node) + unmeasured + node.accounts.pending_memory.sum
            }
        }
    }

    fn may_be_reached(self, node: &Node, state: HasState) -> bool {
        self.maximum(node).is_some_and(|max| self.projected(node, state) >= max)
    }

    /// Returns how a command may affect the usage of this quota.
    pub(crate) fn growth(self, node: &Node, state: HasState, session: SessionId, command: &Bytes) -> Growth {
        // An operation refers to its resource by an instance ID, which is the number of the entry that opened
        // the resource. If that entry isn't applied yet, the resource is unknown, so assume that the command
        // stores data.
        let applied = node.table.get(state).applied_number();
        let is_ahead = matches!(Envelope::decode(command), Ok(Envelope::Operation(operation, _)) if operation.instance.0 > applied.0);
        match (node.machine.get(state).sizes().filter(|_| !is_ahead), self) {
            (Some(sizes), Quota::Bytes) => sizes.growth(session, command),
            (Some(sizes), Quota::Memory) => sizes.memory_growth(session, command),
            (None, _) => Growth::Stores,
        }
    }

    /// Checks that the reserve has space for a command that adds expiring data.
    fn check_reserve(self, node: &mut Node, state: HasState, id: LinkId) -> Result<(), NotLogged> {
        let (max, used) = (self.maximum(node).unwrap_or(u64::MAX), self.used(node));
        let reserve = (max / RESERVE_SHARE).clamp(RESERVE_BYTES.0, RESERVE_BYTES.1);
        let (bytes, memory) = node.machine.get(state).sizes().map_or((0, 0), Sizes::expiring);
        // Other data can exceed the quota too, for example after it was lowered, but doesn't use the reserve.
        let spent = used.saturating_sub(max).min(if self == Quota::Bytes { bytes } else { memory });
        if spent >= reserve {
            Err(self.refusal(node, id))
        } else if spent + (self.projected(node, state) - used) >= reserve {
            Err(NotLogged::Busy)
        } else {
            Ok(())
        }
    }

    /// Returns the reason for rejecting a command that may add data, once the projected usage has reached
    /// this quota. If the applied state is still below the quota, the reason is `Busy`, which makes the
    /// client retry.
    fn refusal(self, node: &mut Node, id: LinkId) -> NotLogged {
        let is_reached = self.maximum(node).is_some_and(|max| self.used(node) >= max);
        if node.accounts.check(self.limit(), is_reached).is_ok() {
            return NotLogged::Busy;
        }
        access::report_denial(node, id, Denial::Limit(self.limit()));
        // Both quotas are reported as `StateBytes`, because clients don't need to tell them apart.
        NotLogged::Limit(Limit::StateBytes)
    }
}

/// An upper bound on the memory that this leader's logged but unapplied commands will add.
#[derive(Debug, Default)]
pub(crate) struct PendingMemory {
    /// The log index and the memory bound of each command, in log order.
    commands: VecDeque<(Index, u64)>,
    /// Invariant: the sum of the memory bounds in `commands`.
    sum: u64,
}

impl PendingMemory {
    /// Removes the commands that were applied. Also removes those beyond the end of the log, which were
    /// either rejected by a later check or truncated by another leader.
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

/// Returns an upper bound on the memory that a command can add.
fn max_memory(command: &Bytes) -> u64 {
    let bytes = command.len() as u64;
    // A small `Open` command can use a lot of memory, because its configuration can request many shards.
    // Transactions and keyed writes are also encoded as `Open`, with a feature name in place of the resource
    // type, but their size bounds their memory as it does for other commands.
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

/// Returns whether the state has reached a quota, or may reach one through commands that aren't applied or
/// measured yet.
pub(crate) fn may_be_reached(node: &Node, state: HasState) -> bool {
    Quota::ALL.iter().any(|quota| quota.may_be_reached(node, state))
}

/// Checks a command against the quotas before it is logged.
///
/// A command that may add data is rejected at a quota, and gets `Busy` while earlier commands could reach
/// one. This keeps the state from exceeding a quota by more than one command and the reserve.
pub(crate) fn check(
    node: &mut Node,
    state: HasState,
    id: LinkId,
    session: SessionId,
    command: &Bytes,
) -> Result<(), NotLogged> {
    if node.options.limits.is_empty() && !node.levels.has_default_quota {
        return Ok(());
    }
    let Some(last) = node.raft.as_ref().map(|raft| raft.last().index) else { return Ok(()) };
    let (applied, _) = node.table.get(state).applied();
    node.accounts.pending_memory.retain_between(applied, last);
    let mut exchanges = false;
    let mut replaces = false;
    for quota in Quota::ALL {
        if !quota.may_be_reached(node, state) {
            continue;
        }
        match quota.growth(node, state, session, command) {
            Growth::Stores => return Err(quota.refusal(node, id)),
            Growth::Expiring => quota.check_reserve(node, state, id)?,
            Growth::Exchanges => exchanges = true,
            Growth::Replaces => replaces = true,
            _ => {}
        }
    }
    // An *exchange* is a command that is allowed even when the quota is reached, because it removes as much
    // data as it stores. Wait until the previous exchange is applied, because it may remove the same data
    // that this command would remove or overwrite. Don't wait for an index beyond the end of the log, because
    // that exchange may never have been logged, or a later leader may have truncated it.
    if (exchanges || replaces) && applied < node.accounts.last_exchange.min(last) {
        return Err(NotLogged::Busy);
    }
    if exchanges {
        node.accounts.last_exchange = last.next();
    }
    reserve_memory(node, state, last.next(), session, command);
    Ok(())
}

/// Reserves the memory that the command at `index` may add when it is applied.
fn reserve_memory(node: &mut Node, state: HasState, index: Index, session: SessionId, command: &Bytes) {
    let Some(max) = Quota::Memory.maximum(node) else { return };
    let memory = max_memory(command);
    let room = max.saturating_sub(Quota::Memory.used(node));
    // Far below the quota, it isn't worth decoding the command to see whether it adds data. Closer to the
    // quota, reserving memory for overwrites would needlessly delay the commands that do add data.
    let is_far_below_quota = node.accounts.pending_memory.sum + memory < room / 2;
    let adds_data =
        || matches!(Quota::Memory.growth(node, state, session, command), Growth::Stores | Growth::Expiring);
    if is_far_below_quota || adds_data() {
        node.accounts.pending_memory.add(index, memory);
    }
}
