//! Tests whole clusters through leader failures, restarts, membership changes and upgrades.

mod foreign_guards;
mod leader_loss;
mod lease_reads;
mod map_migration;
mod member_reads;
mod members;
mod new_kinds;
mod older_data;
mod restart;
mod rollbacks;
mod seeds;
mod threads;
mod two_releases;
