//! Arguments of `atomix session` and `atomix holders`, and of the status commands that list clients.

use clap::{Args, Subcommand, ValueEnum};

use super::{ClusterQuery, EndSession, ResourceQuery};

/// Subcommands of `atomix session`.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix session list --cluster 127.0.0.1:8701
  atomix session list --sort rate --limit 5 --cluster 127.0.0.1:8701
  atomix session show 26 --cluster 127.0.0.1:8701

If the cluster has ACL rules, you need the `manage` permission at / to see all sessions. Without it,
you only see the sessions that have your own client name.")]
pub(crate) enum Session {
    /// Lists the open sessions, with their clients and request rates
    #[command(after_help = "\
Examples:
  atomix session list --cluster 127.0.0.1:8701
  atomix session list --sort rate --limit 5 --cluster 127.0.0.1:8701

Columns:
  session                 The session's ID.
  age                     How long the session has been open. A leading `>` means at least this
                          long.
  requests/s              Reads and writes per second, averaged over the last 5 to 10 seconds.
  heard                   How long ago the leader last heard from the client. `(ending)` means that
                          the cluster has decided to end the session, and will release what it holds
                          after its timeout.
  client                  The name in the client's certificate or access token, or `anonymous`.
  address                 The IP address that the client connected from.
  reported by the client  What the client says about itself, such as its program, host and label.
                          The servers don't verify this.

The list doesn't include this command's own session.

A gateway opens the sessions of HTTP and etcd clients, so their address is that of a server.
`HTTP from ADDRESS` marks a session that an HTTP client opened explicitly. The labels `HTTP gateway`,
`HTTP dashboard` and `etcd gateway` mark a gateway's own sessions, so don't use them yourself. If a
busy HTTP client says which process it is, as Python clients do, its requests count toward its own
session. If it has none, they count toward a gateway's session that reports the process.")]
    List {
        #[command(flatten)]
        look: ClusterQuery,
        /// How to sort the sessions
        #[arg(long, value_name = "ORDER", default_value = "id")]
        sort: SessionOrder,
        /// Print at most this many sessions
        #[arg(long, value_name = "NUMBER")]
        limit: Option<usize>,
    },
    /// Shows a session and everything that it holds, waits for or watches
    #[command(after_help = "\
Example:
  atomix session show 26 --cluster 127.0.0.1:8701

The first part of the output has the fields described in `atomix session list --help`, as well as
the session timeout and the number of writes (`commands`) that the session has sent. The table below
it has the columns described in `atomix holders --help`.

Exits with 1 if there is no such session.")]
    Show {
        /// ID of the session, as shown by `atomix session list`
        session: u64,
        #[command(flatten)]
        look: ClusterQuery,
    },
    /// Ends a session, which releases everything it holds once its timeout has passed
    End(EndSession),
}

/// The sort order for `atomix session list`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum SessionOrder {
    /// Oldest first
    #[value(alias = "age")]
    Id,
    /// Highest request rate first
    Rate,
    /// By client name, then by address
    Client,
}

/// Arguments of `atomix holders`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix holders --cluster 127.0.0.1:8701
  atomix holders /jobs --sort duration --limit 10 --cluster 127.0.0.1:8701

Covers locks, elections, semaphores, barriers, latches, groups, shards and task queues, as well as
custom resources that report their clients. For each resource, the holders are listed first,
followed by the waiters in the order in which they are queued.

Columns:
  path                    The resource's path.
  kind                    The resource type, such as lock or election.
  session                 The ID of the client's session.
  state                   What the client holds or is waiting for. `(revoked)` marks a holder that
                          was told to release it and hasn't done so yet.
  for                     How long the client has been in that state. A leading `>` means at least
                          this long.
  client                  The name in the client's certificate or access token, or `anonymous`.
  address                 The IP address that the client connected from.
  reported by the client  What the client says about itself, such as its program, host and label.
                          The servers don't verify this.")]
pub(crate) struct Holders {
    /// List only the resources at or below this path
    #[arg(default_value = "/")]
    pub(crate) under: String,
    #[command(flatten)]
    pub(crate) look: ClusterQuery,
    /// How to sort the rows
    #[arg(long, value_name = "ORDER", default_value = "path")]
    pub(crate) sort: HolderOrder,
    /// Print at most this many rows
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
}

/// The sort order for `atomix holders`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum HolderOrder {
    /// By path
    Path,
    /// Longest hold or wait first
    Duration,
}

/// The arguments of a status command. Because scripts rely on the short format, the text output lists clients
/// only if it goes to a terminal or `--long` is set.
#[derive(Debug, Args)]
pub(crate) struct StatusQuery {
    #[command(flatten)]
    pub(crate) look: ResourceQuery,
    /// Also print a table of holders and waiters, with the columns described in `atomix holders --help`. This
    /// is the default for text output to a terminal
    #[arg(long)]
    pub(crate) long: bool,
}
