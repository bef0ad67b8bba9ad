//! JSON types that the HTTP API and the command line share.
//!
//! Where their released field names differ, each of them adds those fields itself.
//!
//! Every number that Atomix generates must either fit in [`MAX_EXACT`] or be a [`TaskNumber`]. Entry numbers
//! fit. Task IDs and tokens are multiples of entry numbers, and can be too large after a restore. So can
//! the positions in a journal, which are always strings.

mod clients;
mod data;
pub(crate) mod edits;
pub mod journals;
pub(crate) mod reads;
mod shards;
mod spelling;
mod style;
pub mod tags;
mod task_status;
mod tasks;

use std::time::Duration;

use atomix::doctor::Finding;
use serde::Serialize;
use utoipa::ToSchema;

pub use self::clients::{ClusterClient, ClusterParticipant, SessionFacts};
pub use self::data::{Data, twin_in};
pub use self::shards::{ShardStatus, shard_json};
pub use self::spelling::Lookalike;
pub(crate) use self::style::Style;
pub(crate) use self::task_status::Stage;
pub use self::task_status::{HistoryFacts, StatusFacts};
pub use self::tasks::{TaskFacts, TaskNumber, reason};

/// The largest integer that is safe in a JSON parser that reads numbers as floats, such as JavaScript's.
pub const MAX_EXACT: u64 = (1 << f64::MANTISSA_DIGITS) - 1;

/// Converts a duration to whole milliseconds, capped at [`MAX_EXACT`] (about 285,000 years).
#[must_use]
pub fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).min(MAX_EXACT)
}

/// A problem that the doctor found, and how to fix it.
#[derive(Debug, Serialize, ToSchema)]
pub struct DoctorFinding {
    /// `critical`, `warning` or `advice`.
    severity: String,
    /// An identifier for use in scripts, such as `slow-disk`.
    subject: String,
    problem: String,
    remedy: String,
}

impl From<&Finding> for DoctorFinding {
    fn from(Finding { severity, subject, problem, remedy, .. }: &Finding) -> Self {
        DoctorFinding {
            severity: severity.to_string(),
            subject: subject.to_string(),
            problem: problem.clone(),
            remedy: remedy.clone(),
        }
    }
}
