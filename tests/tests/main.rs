//! Atomix end to end, over its public API. One executable: each more would be linked anew.

mod client;
mod cluster;
mod doctor;
mod extensions;
mod resources;
mod security;
mod transactions;
