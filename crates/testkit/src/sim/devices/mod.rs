//! Simulated hardware: clocks, the network and disks. A device knows neither the world nor the nodes.

pub(crate) mod clock;
pub(crate) mod corruption;
pub(crate) mod disk;
pub(crate) mod file;
pub(crate) mod network;
pub(crate) mod power_loss;
