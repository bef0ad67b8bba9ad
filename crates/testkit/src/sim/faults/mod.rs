//! What goes wrong. `class` lists the classes, `swarm` selects those of a seed, and `draw` draws the single
//! faults. `injection` begins and ends them. The other modules have the effects, by subject.
//!
//! A fault is drawn completely before it occurs. Only the current leader is determined later. Each class has
//! random streams of its own, and each fault has a seed of its own. So the removal of a fault or a new class
//! does not change any other fault. `shrink` relies on that.

mod class;
mod draw;
mod fault;
mod swarm;

pub(crate) mod client_faults;
pub(crate) mod crashes;
pub(crate) mod damage_limit;
pub(crate) mod disk_damage;
pub(crate) mod divergence;
pub(crate) mod fault_state;
pub(crate) mod flood;
pub(crate) mod foreign_directory;
pub(crate) mod frame_damage;
pub(crate) mod impostor;
pub(crate) mod impostor_state;
pub(crate) mod injection;
pub(crate) mod invalid_messages;
pub(crate) mod leader_loss;
pub(crate) mod outsiders;
pub(crate) mod partitions;
pub(crate) mod restarts;
pub(crate) mod server_state;
pub(crate) mod slow_calls;
pub(crate) mod stale_mark;
pub(crate) mod standstill;

pub use class::Class;
pub(crate) use fault::{ClientFault, Damage, DiskFault, Fault, PlannedFault, Restart, Shape, Target};
pub(crate) use swarm::{Source, Swarm};
