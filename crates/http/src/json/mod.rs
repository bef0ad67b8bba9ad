//! The JSON that the HTTP API and the command line share. Where their released names differ, each adds its own.
//!
//! A number of Atomix's own stays within [`MAX_EXACT`], or has its digits in a second field `…_text`. Log indexes
//! stay within it. Ids and tokens of tasks are multiples of indexes, and exceed it after a restore.

mod clients;
mod data;
mod shards;
mod spelling;
mod tasks;

use std::time::Duration;

use atomix::doctor::Finding;
use serde::Serialize;
use utoipa::ToSchema;

pub use self::clients::{ClusterClient, ClusterParticipant, SessionFacts};
pub use self::data::{Data, twin_in};
pub use self::shards::{ShardStatus, shard_json};
pub use self::spelling::Lookalike;
pub use self::tasks::{TaskFacts, reason};

/// Greatest integer that stays distinct in a parser that reads numbers as floats, such as JavaScript's.
pub const MAX_EXACT: u64 = (1 << f64::MANTISSA_DIGITS) - 1;

/// Returns the whole milliseconds of a duration, up to [`MAX_EXACT`], which is 285,000 years.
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
