//! Tests the supervision of jobs. A job is a command that runs while `atomix` holds a lock, permit or similar
//! item, together with every process that the command starts.

mod endings;
mod process_states;
mod session_limit;
mod terminal;
