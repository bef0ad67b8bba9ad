//! The binary, as its users meet it: processes, exit codes, messages. One executable: each more would be
//! linked anew.

mod bad_input;
mod demo;
mod jobs;
mod operations;
mod resources;
mod server;
mod support;
mod transfer;
mod usage;
