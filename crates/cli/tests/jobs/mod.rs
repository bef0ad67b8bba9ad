//! The processes of a command that runs under a lock or another grant.

mod endings;
mod process_states;
mod session_limit;
mod terminal;
