//! End-to-end tests of Atomix's public API. They all share one executable, because each additional one would
//! have to be linked separately.

mod client;
mod cluster;
mod doctor;
mod extensions;
mod resources;
mod security;
mod transactions;
