//! `atomix list`.

use clap::{Args, ValueEnum};

use super::ClusterQuery;

/// Settings of `atomix list`.
#[derive(Debug, Args)]
pub(crate) struct ListResources {
    /// Only the resources at this path and below it
    #[arg(default_value = "/")]
    pub(crate) under: String,
    /// Also print the entries and bytes of each resource
    #[arg(long, short)]
    pub(crate) long: bool,
    /// Order of the resources; implies --long
    #[arg(long, value_name = "ORDER")]
    pub(crate) sort: Option<ResourceOrder>,
    /// Print at most this many resources
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) look: ClusterQuery,
}

/// Order of a list of resources.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ResourceOrder {
    /// By path, as without this option
    Path,
    /// The largest first
    #[value(alias = "size")]
    Bytes,
    /// The one with the most entries first
    Entries,
}
