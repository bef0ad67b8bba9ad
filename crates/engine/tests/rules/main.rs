//! The rules of docs/internals/protocol.md, tested with one server, with a few servers, and with clients.
//! Tests are named by rule.

mod access;
mod bootstrap;
mod certificates;
mod chaos;
mod clients;
mod damaged_log;
mod events;
mod expiry;
mod failed_disk;
mod failover;
mod full_disk;
mod handshake;
mod history;
mod hostile_frames;
mod identity;
mod joining;
mod leadership;
mod leases;
mod levels;
mod limits;
mod members;
mod missing_rights;
mod moved_members;
mod reader_openings;
mod readers;
mod readiness;
mod reads;
mod restored_cluster;
mod retired_certificates;
mod revocation;
mod sessions;
mod snapshots;
mod support;
mod transfer;
mod wrong_cluster;
