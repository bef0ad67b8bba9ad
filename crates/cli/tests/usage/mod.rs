//! What all commands share: help, arguments and output.

mod arguments;
mod escaping;
mod habits;
mod modules;
mod numbers;
mod options;
mod server_lists;
mod stderr;
