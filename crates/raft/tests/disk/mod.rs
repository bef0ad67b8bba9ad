//! Consensus with damaged, full and failed disks.

mod abstaining;
mod failed;
mod full;
mod repairing;
