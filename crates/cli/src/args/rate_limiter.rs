//! Arguments of `atomix rate-limiter`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::values::duration;
use super::{At, ResourceQuery, StatusQuery, per_period};

/// Arguments that select a bucket.
#[derive(Debug, Args)]
pub(crate) struct RatedKey {
    /// What is limited, such as a user or a host. Each key has its own permits
    pub(crate) key: String,
    /// How fast the permits refill, such as 10/s or 100/5m. A key has separate permits for each period
    #[arg(long, value_name = "NUMBER/PERIOD", value_parser = rate)]
    pub(crate) rate: (u64, Duration),
    /// How many permits a key can save up [default: the number in --rate]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) burst: Option<u64>,
}

/// Arguments that describe a call for permits.
#[derive(Debug, Args)]
pub(crate) struct LimitedCall {
    #[command(flatten)]
    pub(crate) look: ResourceQuery,
    #[command(flatten)]
    pub(crate) bucket: RatedKey,
    /// How many permits the call needs
    #[arg(long, value_name = "NUMBER", default_value = "1")]
    pub(crate) cost: u64,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix rate-limiter acquire /partners acme --rate 10/s --burst 1 --cluster 127.0.0.1:8701 && ./call.sh
  atomix rate-limiter reset /logins ada --cluster 127.0.0.1:8701")]
pub(crate) enum RateLimiter {
    /// Waits for permits and takes them, and prints how many are left
    Acquire {
        #[command(flatten)]
        call: LimitedCall,
        /// Exit with 1 if the permits won't be free within this time [default: wait indefinitely]
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        wait: Option<Duration>,
        /// Exit with 1 if the permits aren't free now
        #[arg(long, conflicts_with = "wait")]
        no_wait: bool,
    },
    /// Prints how many permits are left without taking any, and exits with 1 if they aren't enough
    Peek(LimitedCall),
    /// Returns the permits that a call didn't use, or charges its overrun, which later calls wait out
    Settle {
        #[command(flatten)]
        at: At,
        #[command(flatten)]
        bucket: RatedKey,
        /// How many permits the call took
        #[arg(long, value_name = "NUMBER")]
        estimated: u64,
        /// How many permits the call should have taken
        #[arg(long, value_name = "NUMBER")]
        actual: u64,
    },
    /// Refills the permits of a key
    Reset {
        #[command(flatten)]
        at: At,
        /// Key whose permits to refill
        key: String,
    },
    /// Shows how many keys are active and how many calls are waiting
    Status(StatusQuery),
}

fn rate(text: &str) -> Result<(u64, Duration), &'static str> {
    per_period(text).ok_or("expected a positive number and a time period, such as 10/s or 100/5m")
}
