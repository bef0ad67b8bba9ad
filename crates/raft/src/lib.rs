//! Raft as a pure step machine.
//!
//! The caller passes in time, messages and finished disk writes, and carries out the outputs. This crate has
//! no sockets, files, threads, clocks or async runtime, and knows no client sessions. It holds a message back
//! until the state that the message depends on is durable.
//!
//! Section numbers (§) and figures are those of Ongaro's dissertation "Consensus: Bridging Theory and
//! Practice".
//!
//! Start with [`Raft::step`] and [`Raft::drain`] in `raft`, then read `state`, `server` and `leader`.
//!
//! | module | content |
//! |---|---|
//! | `raft` | the step machine: dispatches inputs by role |
//! | `requests`, `view` | what a caller can request of a leader, and what it can read |
//! | `input`, `output`, `config`, `stats` | the other public types |
//! | `role`, `state` | the four roles, the state of each, and the transitions between them |
//! | `server` | what a server keeps in every role |
//! | `leader` | what only a leader has and does: replication, reads, snapshots, members, transfer of leadership |
//! | `rpc` | one file per RPC: how a server receives it and replies |
//! | `commit`, `snapshot` | committed entries, and snapshots that replace them |
//! | `log`, `durability` | the log in memory, and what the disk holds of it |
//! | `repair` | repair of a corrupt log, during which the server does not vote |
//! | `contradiction` | leaders that lack committed entries |
//! | `membership`, `quorum` | what a change makes of a configuration, and majorities of its voters |
//! | `progress`, `pipeline`, `chunks` | what a leader knows of one follower, and what is in flight to it |
//! | `ack_timer`, `election_delay` | slow disks: the speed of followers, and how elections wait for them |
//! | `lease` | promises of followers, and the leader's lease that follows from them |
//! | `timer`, `clock` | timeouts, and cluster time |
//! | `invariant` | checks after every step |

#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

extern crate alloc;

mod ack_timer;
mod chunks;
mod clock;
mod commit;
mod config;
mod contradiction;
mod durability;
mod election_delay;
mod input;
mod invariant;
mod leader;
mod lease;
mod log;
mod membership;
mod output;
mod pipeline;
mod progress;
mod quorum;
mod raft;
mod repair;
mod replay;
mod requests;
mod role;
mod rpc;
mod server;
mod snapshot;
mod state;
mod stats;
mod timer;
mod view;

pub use config::{Config, ConfigError};
pub use input::{ChunkOutcome, Input};
#[doc(hidden)]
pub use log::OlderEntries;
pub use output::{Output, Refused};
pub use raft::Raft;
pub use role::Role;
pub use server::Recovered;
#[expect(deprecated, reason = "released name")]
pub use stats::Marks;
pub use stats::Stats;
