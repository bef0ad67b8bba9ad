//! `cargo xtask etcd`: tests the etcd gateway on real servers.

mod clients;
mod compare;
mod faults;
mod limits;
mod requests;
mod servers;
mod sides;

use crate::server;
use crate::task::{End, Result};

#[derive(clap::Subcommand)]
pub(crate) enum Check {
    /// Run scripts of real etcd clients against three servers, and kill the leader halfway
    Clients(clients::Arguments),
    /// Send the same random requests to Atomix and to etcd, over gRPC and JSON (needs etcd 3.5 or later)
    Compare(compare::Arguments),
    /// Write, read, watch and compact while servers are killed and frozen, and check the history
    Faults(faults::Arguments),
    /// Send huge and malformed requests, and read no replies, under a cap on memory (needs prlimit)
    Limits(limits::Arguments),
}

pub(crate) fn run(check: &Check) -> Result<End> {
    match check {
        Check::Clients(arguments) => server::run(clients::run(arguments)),
        Check::Compare(arguments) => server::run(compare::run(arguments)),
        Check::Faults(arguments) => server::run(faults::run(arguments)),
        Check::Limits(arguments) => server::run(limits::run(arguments)),
    }
}
