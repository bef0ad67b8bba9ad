//! The faults that the simulator injects.
//!
//! `class` lists the classes of faults, `swarm` chooses the classes for a seed, and `draw` generates the
//! individual faults. `injection` starts and ends them, and the remaining modules implement their effects.
//!
//! Some classes can strike at any moment with a certain probability, such as message loss. The others consist
//! of individual faults, which make up a run's plan. Each of those is generated in full before it happens,
//! except that a fault aimed at the leader finds its victim when it starts.
//!
//! Each class generates its individual faults from a separate random stream, and each fault has its own seed.
//! Removing a fault or adding a class therefore doesn't change the rest of the plan, which `shrink` relies
//! on.
//!
//! To add a fault, add its class to `class`, define it in `fault`, generate it in `draw`, and describe it in
//! `trace/fault_wording.rs`. Implement it in `injection`, using only the fault's own random generator. Count
//! it as having occurred only if it had an effect, because a batch relies on that count to notice faults that
//! it never tested.
//!
//! Some losses are never simulated, because no server could detect them. Examples are the loss of the `mark`
//! file after a full disk kept a server from recording corruption, and the corruption of both copies of the
//! manifest with no restart in between. A starting server also never encounters an unreadable sector, because
//! the simulator replaces such sectors with random bytes first.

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
