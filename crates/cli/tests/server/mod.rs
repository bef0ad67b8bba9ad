//! Tests `atomix serve` and `atomix dev`.

mod admin;
mod config;
mod dev;
mod directory;
mod directory_errors;
mod full_disks;
mod hangup;
mod host_names;
mod http;
mod https;
mod large_values;
mod owners;
mod rollback;
mod routine_events;
mod secure_defaults;
mod setup_mistakes;
mod systemd;
