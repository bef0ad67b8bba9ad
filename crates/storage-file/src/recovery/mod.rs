//! Determines the state of a data directory at startup, including after a crash or corruption. This module
//! only reads files.
//!
//! A batch is accepted either completely or not at all. A batch that was interrupted before its trailer was
//! never acknowledged, so none of its entries is recovered.
//!
//! Each batch is written only after the previous one was synced, so a crash can leave only the last batch
//! incomplete. An invalid batch is **corrupt** if the sync mark, the manifest or a record from a later batch
//! shows that it was synced. Without such evidence, it is **torn**.
//!
//! - A torn batch is erased.
//! - A corrupt batch remains on disk, but its entries aren't recovered. The log continues from the last valid
//!   batch in a new segment. The server doesn't vote until a leader has resent all of the entries that may
//!   have been lost.
//!
//! | Module | Purpose |
//! |---|---|
//! | `log_segments` | Finds the segments that form the log |
//! | `scan` | Reads batches until it reaches an invalid one |
//! | `ending` | Examines what follows the last valid batch |
//! | `fit` | Checks whether the log is consistent with the snapshots |
//! | `verdict` | Applies the decision table to these facts |
//! | `survey` | Runs all of these steps and collects their results |
//! | `finding` | Describes problems for operators |

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod ending;
mod finding;
mod fit;
mod log_segments;
mod scan;
mod survey;
mod verdict;

pub use finding::Finding;
pub(crate) use finding::{FOREIGN, up_to};
pub(crate) use log_segments::Segment;
pub(crate) use scan::Tail;
pub(crate) use survey::Survey;
pub(crate) use verdict::Fit;
pub use verdict::Verdict;
