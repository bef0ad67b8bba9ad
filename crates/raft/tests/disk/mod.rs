//! Consensus with damaged, full and failed disks.

mod damaged;
mod failed;
mod full;
mod repairing;
