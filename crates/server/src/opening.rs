//! Recovers the stored state on the storage thread.
//!
//! The snapshot is decoded as it is read, and only the newest log entries are kept in memory. Starting a
//! server therefore needs little more memory than the state itself.
//!
//! The exception is a log in which a leader once overwrote entries. A truncation record comes after the
//! entries that it removes, so the storage keeps all entries above the lowest truncation in memory until it
//! has read the whole log.

use std::panic::{AssertUnwindSafe, catch_unwind};

use atomix_engine::{LoadedState, Recovered, RecoveredLog, StateLoader, StopReason};
use atomix_session::StateMachine;
use atomix_storage::{SEAL, SnapshotWriter, Storage, StorageError, StorageReader, stream};
use tokio::sync::oneshot;

use crate::ServerError;
use crate::worker::panic_message;

/// The recovered state, and the storage handles for the snapshot thread and the read thread.
pub(crate) struct OpenStorage {
    pub(crate) recovered: Recovered,
    pub(crate) state: LoadedState,
    pub(crate) writer: Box<dyn SnapshotWriter>,
    pub(crate) reader: Box<dyn StorageReader>,
}

/// A request for the storage thread to open the storage and recover its state.
pub(crate) struct Opening {
    machine: Box<dyn StateMachine>,
    log_memory_bytes: u64,
    result: oneshot::Sender<Result<OpenStorage, ServerError>>,
}

impl Opening {
    /// Creates a request to recover into `machine`, which must be empty. The returned receiver gets the
    /// result, or is closed without one if the storage panics.
    pub(crate) fn new(
        machine: Box<dyn StateMachine>,
        log_memory_bytes: u64,
    ) -> (Self, oneshot::Receiver<Result<OpenStorage, ServerError>>) {
        let (result, opened) = oneshot::channel();
        (Opening { machine, log_memory_bytes, result }, opened)
    }

    /// Opens the storage and sends the result. Returns `true` if that succeeded and the receiver still
    /// exists.
    pub(crate) fn run(self, storage: &mut dyn Storage) -> bool {
        let opened = open(storage, self.machine, RecoveredLog::new(self.log_memory_bytes));
        let is_open = opened.is_ok();
        self.result.send(opened).is_ok() && is_open
    }

    pub(crate) fn fail(self, error: StorageError) {
        _ = self.result.send(Err(ServerError::Storage(error)));
    }
}

fn open(
    storage: &mut dyn Storage,
    machine: Box<dyn StateMachine>,
    mut log: RecoveredLog,
) -> Result<OpenStorage, ServerError> {
    // The storage streams a snapshot before verifying it, and may then fall back to an older snapshot. Decode
    // each snapshot into a fresh state machine, so that corrupt data can't end up in `machine`.
    let mut early = None;
    let found = storage.recover_streaming(
        &mut |meta, bytes| {
            early = None;
            let read = || machine.fresh().map(|fresh| StateLoader::new(fresh).read(bytes, meta.size));
            early = catch_unwind(AssertUnwindSafe(read)).ok().flatten().map(|state| (meta.clone(), state));
        },
        &mut |entry| log.push(entry),
    );
    let found = found.map_err(ServerError::Storage)?;
    if found.hard_state == SEAL {
        let finding = "before restarting, this server found that a leader was missing entries that this \
             server had committed";
        return Err(ServerError::MustStop(StopReason::Contradicted(finding.into())));
    }
    let writer = storage.snapshot_writer().map_err(ServerError::Storage)?;
    let mut reader = storage.reader().map_err(ServerError::Storage)?;
    // Use the streamed state only if it came from the snapshot that recovery finally chose.
    let early = early.filter(|(meta, _)| Some(meta) == found.snapshot.as_ref());
    let state = match (early, &found.snapshot) {
        (Some((_, state)), _) => state,
        (None, None) => StateLoader::new(machine).empty(),
        (None, Some(meta)) => {
            let read =
                || stream(&mut *reader, meta, |bytes| StateLoader::new(machine).read(bytes, meta.size));
            let read = catch_unwind(AssertUnwindSafe(read));
            read.map_err(|panic| ServerError::Panicked(panic_message(&*panic)))?
                .map_err(ServerError::Storage)?
        }
    };
    let (older, entries) = log.finish();
    let may_be_a_copy = storage.may_be_a_copy();
    // A copy without data has lost nothing, so it must not cause a waiting period after the next restart.
    if may_be_a_copy && found.snapshot.is_none() && entries.is_empty() {
        storage.acknowledge_copy();
    }
    let recovered = Recovered {
        identity: found.identity,
        hard_state: found.hard_state,
        configuration: found.configuration,
        repair_until: found.abstention,
        damage: found.damage,
        may_be_a_copy,
        snapshot: found.snapshot,
        older,
        entries,
    };
    Ok(OpenStorage { recovered, state, writer, reader })
}
