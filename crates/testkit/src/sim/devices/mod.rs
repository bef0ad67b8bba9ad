//! The simulated hardware: clocks, the network and disks.
//!
//! The devices don't depend on the `World`, or on the servers and clients that use them.

pub(crate) mod clock;
pub(crate) mod corruption;
pub(crate) mod disk;
pub(crate) mod file;
pub(crate) mod network;
pub(crate) mod power_loss;
