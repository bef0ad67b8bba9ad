//! Tests what a client reports, and how it recovers, when calls, networks or processes fail.

mod cancellation;
#[cfg(unix)]
mod cluster_name;
mod effects;
mod errors;
#[cfg(unix)]
mod extremes;
#[cfg(unix)]
mod freeze;
#[cfg(unix)]
mod outages;
mod outcomes;
mod recovery;
mod tunnel;
