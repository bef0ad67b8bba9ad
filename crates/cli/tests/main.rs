//! Tests the `atomix` binary by running it and checking its output and exit codes.
//!
//! All tests share one executable, because each additional executable would have to be linked separately.

mod bad_input;
mod demo;
mod jobs;
mod operations;
mod resources;
mod server;
mod support;
mod transfer;
mod usage;
