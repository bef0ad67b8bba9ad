//! The Raft consensus algorithm, implemented as a state machine that performs no I/O.
//!
//! The caller passes in the current time, incoming messages and completed disk writes, and then carries out
//! the outputs that it gets back. The crate doesn't use sockets, files, threads, clocks or an async runtime,
//! and it knows nothing about client sessions. It only outputs a message once the state that the message
//! depends on is durable.
//!
//! Section numbers (§) and figure numbers in this crate refer to Diego Ongaro's dissertation, "Consensus:
//! Bridging Theory and Practice".
//!
//! To read the source, start with [`Raft::step`] and [`Raft::drain`] in the `raft` module, and continue with
//! `state`, `server` and `leader`.
//!
//! | Module | Contents |
//! |---|---|
//! | `raft` | The state machine, which dispatches each input according to the server's role |
//! | `requests`, `view` | The requests that a caller can make to a leader, and the state that it can read |
//! | `input`, `output`, `config`, `stats` | The other public types |
//! | `role`, `state` | The four roles, the state of each, and the transitions between them |
//! | `server` | The state that a server keeps in every role |
//! | `leader` | The leader's work: replication, reads, snapshots, membership changes and leadership transfer |
//! | `rpc` | How a server handles and responds to each RPC, with one file per RPC |
//! | `commit`, `snapshot` | Committed entries, and the snapshots that replace them |
//! | `log`, `durability` | The in-memory log, and how much of it is on disk |
//! | `repair` | Repair of a corrupt log, during which the server doesn't vote |
//! | `contradiction` | Detection of leaders that are missing committed entries |
//! | `membership`, `quorum` | Applying a membership change to a configuration, and counting quorums |
//! | `progress`, `pipeline`, `chunks` | What a leader knows about each follower, and the data in flight to it |
//! | `ack_timer`, `election_delay` | Measuring how fast followers write, and delaying elections for slow disks |
//! | `lease` | Followers' promises not to vote, and the leader lease that is based on them |
//! | `timer`, `clock` | Timeouts and cluster time |
//! | `invariant` | Checks that run after every step |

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
pub use stats::Stats;
