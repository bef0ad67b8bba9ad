//! Decides what the files of a data directory mean after a crash or corruption. It only reads them.
//!
//! A batch is accepted as a whole or not at all. A batch without its trailer was never acknowledged, so none
//! of its entries is returned.
//!
//! A batch is written only after the sync of the previous one. So a crash can leave at most the last batch
//! incomplete. An invalid batch is **torn** if nothing shows that it was ever synced. It is **corrupt** if
//! something does: the mark, the manifest, or any record of a later batch.
//!
//! - A torn batch is removed.
//! - A corrupt batch stays on the disk, but its entries are not returned. The log continues in a new segment
//!   behind the last valid batch. The server does not vote until a leader has sent again all entries that may
//!   have been there.
//!
//! | module | question |
//! |---|---|
//! | `log_segments` | Which segments form the log, and in which order? |
//! | `scan` | How far do valid batches reach? |
//! | `ending` | What is behind them, and what is known to have been there? |
//! | `fit` | Do log and snapshots fit together? |
//! | `verdict` | What follows from these facts? The decision table. |
//! | `survey` | Collects all facts. |
//! | `finding` | What is wrong, in words? |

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
