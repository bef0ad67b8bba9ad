//! The lines of the contract. Each is one test, which runs all rows of all tables.

mod burst;
mod cancelled;
mod largest_input;
mod longest_duration;
mod lost_session;
mod panic;
mod second_handle;
mod small_wait;
