//! What clients do.
//!
//! In profile `full`, simulated users send raw operations to a map and to locks, and [`programs`] use the
//! real handles of all resources. In profile `core`, [`proposals`] go straight to Raft.

pub(crate) mod application;
pub(crate) mod contender;
pub(crate) mod guarded_file;
pub(crate) mod kinds;
pub(crate) mod operation;
pub(crate) mod programs;
pub(crate) mod proposals;
pub(crate) mod raw_bytes;
pub(crate) mod requests;
pub(crate) mod watcher;

use std::sync::Arc;

use atomix_protocol::Index;
use parking_lot::Mutex;

use crate::sim::workload::guarded_file::GuardedFile;
use crate::sim::workload::programs::SharedResults;
use crate::sim::workload::proposals::Proposals;

/// State of the workload that belongs to no single client.
pub(crate) struct Workload {
    pub(crate) proposals: Proposals,
    /// Whether there are no new proposals.
    pub(crate) quiet: bool,
    pub(crate) guarded_file: GuardedFile,
    pub(crate) results: Arc<Mutex<SharedResults>>,
    /// The highest index that any client has learned.
    pub(crate) completed: Index,
}

impl Workload {
    pub(crate) fn new(seed: u64) -> Self {
        Workload {
            proposals: Proposals::new(seed),
            quiet: false,
            guarded_file: GuardedFile::new(seed),
            results: Arc::default(),
            completed: Index::ZERO,
        }
    }
}
