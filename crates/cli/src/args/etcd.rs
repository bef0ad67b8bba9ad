//! `atomix etcd`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Cluster;
use super::values::size;

/// Commands for the key space of etcd's clients.
#[derive(Debug, Subcommand)]
pub(crate) enum Etcd {
    /// Copies a running etcd into the empty key space, with revisions and leases
    #[command(after_help = "\
Example:
  atomix etcd import 127.0.0.1:2379 --cluster 127.0.0.1:8701

Stop the clients of etcd first. The cluster refuses etcd's clients until the copy is complete. After a failure, run the command again.
Each lease gets its whole time again. The history is not copied, so watchers read all keys again.")]
    Import(EtcdImport),
}

/// The source of an import.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "etcd"), allow(dead_code, reason = "this build only refuses the command"))]
pub(crate) struct EtcdImport {
    /// Address or URL of one etcd server
    pub(crate) source: String,
    /// Use TLS for the source, and trust the CA certificates in this file
    #[arg(long, value_name = "FILE", help_heading = "Source")]
    pub(crate) source_ca: Option<PathBuf>,
    /// Certificate to show to the source
    #[arg(long, value_name = "FILE", help_heading = "Source", requires_all = ["source_key", "source_ca"])]
    pub(crate) source_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "Source", requires = "source_cert")]
    pub(crate) source_key: Option<PathBuf>,
    /// User of the source who may read all keys
    #[arg(long, value_name = "NAME", help_heading = "Source", requires = "source_password_file")]
    pub(crate) source_user: Option<String>,
    /// File with the password of that user
    #[arg(long, value_name = "FILE", help_heading = "Source", requires = "source_user")]
    pub(crate) source_password_file: Option<PathBuf>,
    /// Complete the copy also if clients write to the source meanwhile. The copy lacks their writes
    #[arg(long)]
    pub(crate) despite_changes: bool,
    /// Copy an etcd with users also into a cluster without rules, where any caller can use the keys
    #[arg(long)]
    pub(crate) despite_open_cluster: bool,
    /// The --etcd-quota of the servers [default: 2GiB]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub(crate) quota: Option<u64>,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}
