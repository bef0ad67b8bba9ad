//! Tests the commands that operators use to administer a cluster.

mod audit;
mod backup;
mod busy;
mod cluster;
mod doctor;
mod log;
mod mapped_port;
mod member_names;
mod member_safeguards;
mod members;
mod memory;
mod permit;
mod seeds;
mod sizes;
mod tls;
mod upgrade;
