//! One whole server without its environment: consensus, sessions, reads, and membership as one state machine.
//!
//! Sockets, files, threads and clocks are outside. The resources are outside too: a boxed
//! [`StateMachine`](atomix_session::StateMachine) is passed in. Two drivers feed inputs and carry out outputs: the one in
//! `atomix-server`, and the simulator in `atomix-testkit`. All decisions about Raft and sessions are in here.
//!
//! `engine` holds the parts, and passes each input to the module that handles it. The parts own their state, and know nothing of
//! the engine:
//!
//! | part | state |
//! |---|---|
//! | `leader` | what a leader keeps for one term: attached sessions, their liveness, events and held replies |
//! | `links`, `peers` | connections, and the addresses of the other servers |
//! | `origin`, `accounts` | the certificate or token of each connection, and what each client uses |
//! | `membership` | what this server is in its cluster, and what it knows of the members |
//! | `waiting_reads` | reads that wait for a confirmation or for an entry |
//! | `agreement` | hashes that show whether servers have equal copies of a program's own resources |
//! | `storage` | what was found on the disk, and whether it has room |
//!
//! These modules handle inputs:
//!
//! | module | job |
//! |---|---|
//! | `connections`, `handshake` | dialling, received frames, and which processes may connect |
//! | `access`, `limits` | what a client may do, and how much |
//! | `bootstrap`, `joining`, `place` | forming a cluster, joining one, and checking that a directory belongs to it |
//! | `members`, `moved` | changes of the configuration, of the leader, and of members' addresses |
//! | `attaching`, `clients`, `events` | sessions, commands and events, as a leader serves them |
//! | `reads`, `history` | queries, and clients that have seen more than a restored cluster |
//! | `apply` | applying committed entries, and telling clients the results |
//! | `leading`, `levels`, `agreeing` | entries that a leader logs by itself |
//! | `snapshots`, `restore`, `backups` | own and received snapshots, and backups for clients |
//! | `disk`, `status` | damaged, full and failed disks, and the status for operators |
//! | `turn` | one turn of the loop: when the clock is read |
//!
//! `levels` and `snapshots` also keep the state for their job. The rules behind the decisions are in docs/protocol.md.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod access;
mod accounts;
mod agreeing;
mod agreement;
mod apply;
mod attaching;
mod backups;
mod bootstrap;
mod clients;
mod connections;
mod disk;
mod engine;
mod events;
mod handshake;
mod history;
mod input;
mod joining;
mod leader;
mod leading;
mod levels;
mod limits;
mod links;
mod members;
mod membership;
mod moved;
mod options;
mod origin;
mod output;
mod peers;
mod place;
mod reads;
mod restore;
mod snapshots;
mod stats;
mod status;
mod storage;
mod turn;
mod waiting_reads;

pub use atomix_raft::{ChunkOutcome, Role};
pub use engine::Engine;
pub use input::Input;
pub use options::Options;
pub use origin::Origin;
pub use output::{Notice, Output, StopReason};
pub use restore::{Restored, Restoring, Retired};
pub use stats::Stats;
pub use storage::Recovered;
pub use waiting_reads::LateRead;
