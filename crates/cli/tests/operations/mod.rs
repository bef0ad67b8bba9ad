//! Commands of operators.

mod backup;
mod cluster;
mod doctor;
mod log;
mod mapped_port;
mod member_names;
mod member_safeguards;
mod members;
mod permit;
mod seeds;
mod sizes;
mod tls;
mod upgrade;
