//! Arguments of `atomix list`.

use clap::{Args, ValueEnum};

use super::ClusterQuery;

/// Selects which resources to list and how to show them.
#[derive(Debug, Args)]
pub(crate) struct ListResources {
    /// List only the resources at or below this path
    #[arg(default_value = "/")]
    pub(crate) under: String,
    /// Print a table that includes each resource's number of entries and size
    #[arg(long, short)]
    pub(crate) long: bool,
    /// How to sort the resources. Implies --long
    #[arg(long, value_name = "ORDER")]
    pub(crate) sort: Option<ResourceOrder>,
    /// Print at most this many resources
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) look: ClusterQuery,
}

/// The sort order for `atomix list`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ResourceOrder {
    /// By path, which is the default
    Path,
    /// Largest first
    #[value(alias = "size")]
    Bytes,
    /// Most entries first
    Entries,
}
