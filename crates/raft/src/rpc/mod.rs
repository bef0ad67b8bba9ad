//! The handlers for Raft's RPCs, with one file per RPC. The code that sends entries, snapshots and
//! `TimeoutNow` is in `leader`.

mod append_entries;
mod configure;
mod install_snapshot;
mod pre_vote;
mod request_vote;
mod timeout_now;
