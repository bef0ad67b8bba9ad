//! The store's commands and queries, and their responses. These types are serialized, so their format must
//! not change.

use serde::{Deserialize, Serialize};

use super::keys::Position;
use super::txn::{Entry, Page, Read, Txn};

atomix::resource::operations! {
    /// The operations of the store.
    pub(crate) struct StoreOperations;
    commands {
        /// Executes a transaction. It is rejected if it would run a put while the store is larger than
        /// `quota` bytes.
        1: Write(txn: Txn, quota: u64) -> Result<Done, Refusal>,
        /// Executes a transaction that has no puts. The cluster accepts this command even when it is full.
        2: Remove(txn: Txn) -> Result<Done, Refusal> [frees],
        /// Discards the history before `revision`, and returns the current revision. If the store is larger
        /// than `quota` bytes, it starts freeing the memory immediately.
        3: Compact(revision: i64, quota: u64) -> Result<i64, Refusal> [frees],
        /// Creates a lease with a TTL of `seconds`. If `id` is zero, the store generates an ID.
        4: Grant(id: i64, seconds: i64, quota: u64) -> Result<LeaseReport, Refusal>,
        /// Revokes a lease and deletes its keys. Returns the current revision.
        5: Revoke(id: i64) -> Result<i64, Refusal> [frees],
        /// Resets a lease to its full TTL. The cluster accepts this command even when it is full, because all
        /// leases would otherwise expire.
        6: KeepAlive(id: i64) -> Result<LeaseReport, Refusal> [frees],
        /// Returns a lease's TTL and remaining time. This is a command rather than a query because cluster
        /// time advances only with new log entries.
        7: Inspect(id: i64) -> Result<LeaseReport, Refusal> [for_readers],
        /// Records the URL of a server's gateway, and removes the URLs of servers that aren't in `members`.
        8: Announce(server: u64, url: String, members: Vec<u64>) -> (),
        /// Starts an import and returns its ID. The store must be empty or hold an unfinished import, which
        /// is discarded.
        9: BeginImport() -> Result<u64, Refusal>,
        /// Adds a batch of leases, given as `(ID, TTL in seconds)`, and then a batch of entries.
        10: Import(import: u64, leases: Vec<(i64, i64)>, entries: Vec<Entry>, quota: u64) -> Result<(), Refusal>,
        /// Finishes an import and opens the store to clients. Returns the store's new revision, which is
        /// higher than `revision`.
        11: FinishImport(import: u64, revision: i64) -> Result<i64, Refusal>,
        /// Like `Write`, but can touch up to `MANY_KEYS` keys.
        14: WriteMany(txn: Txn, quota: u64) -> Result<Done, Refusal>,
        /// Like `Remove`, but can touch up to `MANY_KEYS` keys.
        15: RemoveMany(txn: Txn) -> Result<Done, Refusal> [frees],
        /// Like `Import`, but allows up to `MANY_KEYS` keys per lease.
        16: ImportMany(import: u64, leases: Vec<(i64, i64)>, entries: Vec<Entry>, quota: u64) -> Result<(), Refusal>,
        /// Discards the changes of the compacted revision itself, which `Compact` keeps for watches that start
        /// there. Does nothing unless `revision` is that revision.
        17: Reclaim(revision: i64) -> () [frees],
    }
    queries {
        /// An empty query that is sent only to learn an entry number. Once a local copy has reached the index
        /// in the response, it can serve a linearizable read.
        12: Barrier() -> (),
    }
}

/// The reason why the store rejected an operation. A rejected operation changes nothing, except that an
/// import batch may be partly added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The command is structurally invalid. A gateway never sends such a command.
    Malformed,
    NoKey,
    KeyNotFound,
    TooManySteps,
    DuplicateKey,
    TooManyKeys,
    Compacted,
    FutureRevision,
    NoSpace,
    LeaseNotFound,
    LeaseExists,
    LeaseTooLong,
    LeaseFull,
    Importing,
    NotEmpty,
    /// A newer import replaced the one that this command belongs to.
    ImportReplaced,
}

/// The response to a transaction command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Done {
    pub(crate) revision: i64,
    /// Whether the conditions held, for each block that ran, in execution order.
    pub(crate) decisions: Vec<bool>,
    /// The store's revision after each read, put and deletion that ran, along with that step's result.
    pub(crate) outputs: Vec<(i64, Output)>,
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Output {
    Ready(Page),
    /// The read would take too long or return too much data for a command. The gateway must perform it at
    /// this position in its own copy of the history.
    Deferred(Read, Position),
}

/// The response to a command that grants, renews or inspects a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseReport {
    /// The current revision of the store.
    pub(crate) revision: i64,
    pub(crate) id: i64,
    /// The granted TTL and the remaining time, both in whole seconds, or `None` if the lease doesn't exist.
    pub(crate) seconds: Option<(i64, i64)>,
}
