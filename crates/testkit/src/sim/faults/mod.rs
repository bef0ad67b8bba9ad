//! Fault classes, their selection by a seed, and the single faults.
//!
//! A fault is drawn completely before it occurs. Only the current leader is determined later. Each class has
//! random streams of its own, and each fault has a seed of its own. So the removal of a fault or a new class
//! does not change any other fault. `shrink` relies on that.

mod class;
mod draw;
mod fault;
mod swarm;

pub use class::Class;
pub(in crate::sim) use fault::{ClientFault, Damage, DiskFault, Fault, Planned, Restart, Shape, Target};
pub(in crate::sim) use swarm::{Source, Swarm};
