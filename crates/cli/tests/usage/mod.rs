//! Tests the behavior that all commands share: help, argument parsing and output.

mod arguments;
mod escaping;
mod habits;
mod modules;
mod numbers;
mod options;
mod server_lists;
mod stderr;
