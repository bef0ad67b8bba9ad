//! Arguments of `atomix etcd`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Cluster;
use super::values::size;

/// Subcommands of `atomix etcd`.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum Etcd {
    /// Copies the keys of a running etcd cluster, with their revisions and leases, into Atomix
    #[command(after_help = "\
Example:
  atomix etcd import 127.0.0.1:2379 --cluster 127.0.0.1:8701

Stop etcd's clients before you import. The Atomix cluster must not have any etcd keys yet, and it
rejects etcd clients until the import is complete. If the import fails, run the command again.

Each lease restarts with its full TTL. The history of the keys isn't copied, so watchers have to
read all keys again.")]
    Import(EtcdImport),
}

/// Arguments of `atomix etcd import`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "etcd"), allow(dead_code, reason = "this build only refuses the command"))]
pub(crate) struct EtcdImport {
    /// Address or URL of one etcd server
    pub(crate) source: String,
    /// Connect to etcd with TLS, and trust the CA certificates in this file
    #[arg(long, value_name = "FILE", help_heading = "Source")]
    pub(crate) source_ca: Option<PathBuf>,
    /// Client certificate to present to etcd
    #[arg(long, value_name = "FILE", help_heading = "Source", requires_all = ["source_key", "source_ca"])]
    pub(crate) source_cert: Option<PathBuf>,
    /// Private key for --source-cert
    #[arg(long, value_name = "FILE", help_heading = "Source", requires = "source_cert")]
    pub(crate) source_key: Option<PathBuf>,
    /// User to log in to etcd as, who must be allowed to read all keys
    #[arg(long, value_name = "NAME", help_heading = "Source", requires = "source_password_file")]
    pub(crate) source_user: Option<String>,
    /// File that contains the password for --source-user
    #[arg(long, value_name = "FILE", help_heading = "Source", requires = "source_user")]
    pub(crate) source_password_file: Option<PathBuf>,
    /// Finish the import even if clients write to etcd while it runs. Their writes aren't copied
    #[arg(long)]
    pub(crate) despite_changes: bool,
    /// Import even if etcd requires a login and this cluster has no ACL rules, which lets any client access
    /// the keys
    #[arg(long)]
    pub(crate) despite_open_cluster: bool,
    /// Size limit for the imported data. Set it to the servers' --etcd-quota [default: 2GiB]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub(crate) quota: Option<u64>,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}
