//! `atomix session`, `atomix holders`, and the options by which other commands show clients.

use clap::{Args, Subcommand, ValueEnum};

use super::{ClusterQuery, EndSession, ResourceQuery};

/// Commands for the sessions of clients.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix session list --cluster 127.0.0.1:8701
  atomix session list --sort rate --limit 5 --cluster 127.0.0.1:8701
  atomix session show 26 --cluster 127.0.0.1:8701

With rules, only a client with the right `manage` at `/` sees all sessions. Another client sees those of its own name.")]
pub(crate) enum Session {
    /// Prints the open sessions, with their clients and their rates of requests
    #[command(after_help = "\
Examples:
  atomix session list --cluster 127.0.0.1:8701
  atomix session list --sort rate --limit 5 --cluster 127.0.0.1:8701

`client` is the name that a certificate or a token has proved, and `address` is what the servers saw. The last column is what the client reports
of itself: no server has verified it. `requests/s` counts the commands and queries of the last 5 to 10 seconds. `heard` is the time since the leader
last heard the client; `ending` marks a session that the cluster has given up. The session of this command is left out.")]
    List {
        #[command(flatten)]
        look: ClusterQuery,
        /// Order of the sessions
        #[arg(long, value_name = "ORDER", default_value = "id")]
        sort: SessionOrder,
        /// Print at most this many sessions
        #[arg(long, value_name = "NUMBER")]
        limit: Option<usize>,
    },
    /// Prints one session, and all that it holds, waits for and watches; exits with 1 if there is none
    #[command(after_help = "\
Example:
  atomix session show 26 --cluster 127.0.0.1:8701")]
    Show {
        /// Id of the session
        session: u64,
        #[command(flatten)]
        look: ClusterQuery,
    },
    /// Ends a session; what it holds goes to others after its timeout
    End(EndSession),
}

/// Order of a list of sessions.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum SessionOrder {
    /// The oldest first
    #[value(alias = "age")]
    Id,
    /// The busiest first
    Rate,
    /// By name, then by address
    Client,
}

/// Arguments of `atomix holders`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix holders --cluster 127.0.0.1:8701
  atomix holders /jobs --sort duration --limit 10 --cluster 127.0.0.1:8701

Covers locks, elections, semaphores, barriers, latches, groups and tasks, and each resource of a program that lists its participants. The holders of
a resource come first, and then its waiters in their order. The columns of the client are those of `atomix session list`.")]
pub(crate) struct Holders {
    /// Only the resources at this path and below it
    #[arg(default_value = "/")]
    pub(crate) under: String,
    #[command(flatten)]
    pub(crate) look: ClusterQuery,
    /// Order of the lines
    #[arg(long, value_name = "ORDER", default_value = "path")]
    pub(crate) sort: HolderOrder,
    /// Print at most this many lines
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
}

/// Order of a list of holders and waiters.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum HolderOrder {
    /// By path
    Path,
    /// The longest first
    Duration,
}

/// A resource whose status names clients only to a person or on request, because scripts know its short form.
#[derive(Debug, Args)]
pub(crate) struct StatusQuery {
    #[command(flatten)]
    pub(crate) look: ResourceQuery,
    /// Also print the clients that hold something or wait; at a terminal, this is the default without --json
    #[arg(long)]
    pub(crate) long: bool,
}
