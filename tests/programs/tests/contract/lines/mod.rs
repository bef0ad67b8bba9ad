//! The *lines* of the contract. Each module checks one guarantee by running the rows that it applies to.

mod burst;
mod cancelled;
mod largest_input;
mod longest_duration;
mod lost_session;
mod panic;
mod second_handle;
mod small_wait;
