//! The work that clients perform during a run.
//!
//! In the `full` profile, simulated *users* send encoded operations to a shared map and shared locks without
//! using handles. In addition, the [`programs`] use the real handles of every resource type. The `core`
//! profile has no clients, so it submits [`proposals`] directly to Raft.

pub(crate) mod application;
pub(crate) mod contender;
pub(crate) mod crowd;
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
