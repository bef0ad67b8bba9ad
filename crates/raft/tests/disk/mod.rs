//! Tests consensus with corrupt, full, failed and slow disks.

mod damaged;
mod failed;
mod full;
mod repairing;
mod slow;
