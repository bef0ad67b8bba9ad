//! The operations of the store. They are a wire format.

use serde::{Deserialize, Serialize};

use super::keys::Position;
use super::txn::{Entry, Page, Read, Txn};

atomix::resource::operations! {
    /// The operations of the store.
    pub(crate) struct StoreOperations;
    commands {
        /// Runs a transaction. Its puts are refused while the store has more than `quota` bytes.
        1: Write(txn: Txn, quota: u64) -> Result<Done, Refusal>,
        /// Runs a transaction without puts. A full cluster still takes it.
        2: Remove(txn: Txn) -> Result<Done, Refusal> [frees],
        /// Gives up the history before a revision. Replies with the current revision.
        3: Compact(revision: i64, quota: u64) -> Result<i64, Refusal> [frees],
        /// Creates a lease. With the id zero, the store chooses one.
        4: Grant(id: i64, seconds: i64, quota: u64) -> Result<LeaseReport, Refusal>,
        /// Ends a lease, and deletes its keys. Replies with the current revision.
        5: Revoke(id: i64) -> Result<i64, Refusal> [frees],
        /// Gives a lease its whole time again. It passes in a full cluster too, or all leases would end.
        6: KeepAlive(id: i64) -> Result<LeaseReport, Refusal> [frees],
        /// Reports a lease. It is a command, because cluster time stands still between entries.
        7: Inspect(id: i64) -> Result<LeaseReport, Refusal> [for_readers],
        /// Records the URL of a server's gateway. Forgets the URLs of servers that are not in `members`.
        8: Announce(server: u64, url: String, members: Vec<u64>) -> (),
        /// Begins an import into an empty store, or in the place of an unfinished one. Replies with its
        /// number.
        9: BeginImport() -> Result<u64, Refusal>,
        /// Adds leases, as ids with seconds, and then entries.
        10: Import(import: u64, leases: Vec<(i64, i64)>, entries: Vec<Entry>, quota: u64) -> Result<(), Refusal>,
        /// Opens the store to clients, at a revision above `revision`. Replies with that one.
        11: FinishImport(import: u64, revision: i64) -> Result<i64, Refusal>,
        /// As `Write`, with the limit `MANY_KEYS`.
        14: WriteMany(txn: Txn, quota: u64) -> Result<Done, Refusal>,
        /// As `Remove`, with that limit.
        15: RemoveMany(txn: Txn) -> Result<Done, Refusal> [frees],
        /// As `Import`, with that limit for the keys of a lease.
        16: ImportMany(import: u64, leases: Vec<(i64, i64)>, entries: Vec<Entry>, quota: u64) -> Result<(), Refusal>,
    }
    queries {
        /// Does nothing. A copy that has reached the index of the answer is fit for a linearizable read.
        12: Barrier() -> (),
    }
}

/// Why the store has refused a command. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// No gateway sends such a command.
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
    /// Another import has taken the place of this one.
    ImportReplaced,
}

/// The reply to a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Done {
    pub(crate) revision: i64,
    /// Whether the conditions held, for each block that ran.
    pub(crate) decisions: Vec<bool>,
    /// For each read, put and deletion that ran: the revision after it, and its result.
    pub(crate) outputs: Vec<(i64, Output)>,
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Output {
    Ready(Page),
    /// The result is too large for the thread of consensus. The gateway reads it from its copy of the
    /// history.
    Deferred(Read, Position),
}

/// The reply about a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseReport {
    /// The current revision of the store.
    pub(crate) revision: i64,
    pub(crate) id: i64,
    /// Seconds that were granted, and whole seconds that are left. `None` if there is no such lease.
    pub(crate) seconds: Option<(i64, i64)>,
}
