//! `atomix serve`, `atomix config` and `atomix dev`.

use std::path::PathBuf;

use atomix_service::internal::Flags;
use clap::{Args, Subcommand};

use super::values::{address, http_address};

/// The command line of one server.
#[derive(Debug, Args)]
#[command(after_help = "\
Example, the first of three servers. The others differ only in --listen and --data-dir:
  atomix serve --listen 127.0.0.1:8701 --seeds 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703 --cluster-name shop --data-dir data/1

Each setting can also be in the file of --config, such as data-dir = \"data/1\", or in a variable, such as ATOMIX_DATA_DIR. Flags override
variables, and variables override the file. A server needs --listen, --data-dir and --seeds. In production, also set the quota --max-state-memory.

With --seeds, all servers can have the same settings at each start. A server that stops hands its vote to a standby, and a standby
replaces a voter that is gone.

Prefer --bootstrap and --join to --seeds only if an operator must choose each role. The servers in --bootstrap form the cluster the first
time: all must be up. After that a majority is enough. To restart a server, use the same arguments.

A server with --join becomes a member, and gets its vote when it has caught up. If it ended before that, start it again. Its status names the
rare case in which it then needs `atomix member promote`. With --as learner, it gets its vote only by `atomix member add`.

If its disk fails, a server stops serving, but its process continues. Another server leads, and the status names the cause. When the process
is ended, it exits with 6. While its disk is full, a server is not ready. The cluster accepts writes if enough other servers have disk space.

Never replace the data directory of a member with an older copy of a data directory while other members live. The cluster could lose writes
that it has acknowledged. Don't restore a backup on one server either: while the others have a leader, a server that has lost its data
directory returns with an empty one and its seeds, or with --join for fixed roles.

The log goes to standard error. --log debug adds details. SIGTERM and SIGINT end the server cleanly: a leader first hands over to
another server. SIGHUP reloads the certificates, the token file, the log filter, and the quotas and limits of clients.
The log names other changed settings, which need a restart.

Under systemd with Type=notify, the server reports when it is ready in the sense of /ready, and extends the start timeout while it loads or catches up.")]
pub(crate) struct Serve {
    /// TOML file with settings [env: ATOMIX_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    // The server reads these flags as they were typed, because they are only one of its layers.
    #[command(flatten)]
    _settings: Box<Flags>,
}

/// Commands for settings.
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Checks file, variables and flags as `atomix serve` does, and prints each value with its source
    #[command(after_help = "\
Example:
  atomix config check /etc/atomix/atomix.toml

Exits with 2 if a setting is wrong, and names file, line and remedy. Warns of variables that look like settings and have no effect.
Reads certificates, but not the data directory, and opens no port.")]
    Check {
        /// The same as --config
        #[arg(conflicts_with = "config")]
        file: Option<PathBuf>,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        serve: Serve,
    },
}

/// Settings of a cluster in one process.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix dev
  atomix dev --data-dir data/dev --port 8701 --admin 127.0.0.1:9701

When the cluster is ready, prints: export ATOMIX_CLUSTER=... The servers listen on loopback without TLS, until SIGINT or SIGTERM.
Standard error names the URL of the dashboard and the HTTP API.")]
pub(crate) struct Dev {
    /// Number of servers, from 1 to 7
    #[arg(long, value_name = "NUMBER", default_value = "3")]
    pub(crate) servers: usize,
    /// Directory that keeps data and ports for the next start [default: in memory]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Port of the first server. The others take the next ports [default: free ports]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Address for /metrics, /live and /ready
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) admin: Option<String>,
    /// Address for the HTTP API and the dashboard [default: 127.0.0.1:8700, or a free port if that is taken]
    #[arg(long, value_name = "HOST:PORT", value_parser = http_address)]
    pub(crate) http: Option<String>,
    /// Further host names under which callers reach --http, such as that of a container
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub(crate) http_host: Vec<String>,
    /// Serve neither the HTTP API nor the dashboard
    #[arg(long, conflicts_with_all = ["http", "http_host"])]
    pub(crate) no_http: bool,
}
