//! Arguments of `atomix serve`, `atomix config` and `atomix dev`.

use std::path::PathBuf;

use atomix_service::internal::Flags;
use clap::{Args, Subcommand};

use super::values::{address, http_address};

/// Arguments of `atomix serve`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example for the first of three servers (the others differ only in --listen and --data-dir):
  atomix serve --listen 127.0.0.1:8701 --seeds 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703 --cluster-name shop --data-dir data/1

A server needs --listen, --data-dir and --seeds.

To listen on an address other than loopback, a server needs TLS. Run `atomix cert init NAME --dir ca`
once, copy ca/ca.pem and ca/ca.key to every server, and add --tls-ca-key ca/ca.key.

You can also put any setting in the --config file, as in data-dir = \"data/1\", or in an environment
variable, such as ATOMIX_DATA_DIR. Flags override environment variables, which override the file.

With --seeds, the cluster assigns roles automatically, and you can use the same settings for every
start. A voter that shuts down hands its vote to a standby, and a standby replaces a voter that
stops responding.

Use --bootstrap and --join instead of --seeds only if you want to assign roles yourself. All servers
in --bootstrap must be running to form the cluster. After that, a majority is enough. To restart a
server, use the same arguments again.

A server started with --join adds itself to the cluster, and becomes a voter once it has caught up.
If it exits before then, start it again. In rare cases you then have to run `atomix member promote`,
and `atomix status` tells you so. With --as learner, the server only becomes a voter when you run
`atomix member add`.

If a server's disk fails, the server stops serving requests, and another server takes over if it was
the leader. The process keeps running so that `atomix status` can show the cause, and exits with 6
when you stop it. If a server's disk is full, the server reports that it isn't ready. The cluster
still accepts writes as long as enough other servers have free space.

Never start a member from an older copy of a data directory while other members are still running,
because the cluster could lose acknowledged writes. Don't restore a backup on a single server
either. If a server lost its data directory and the others have a leader, start it with an empty
directory and its usual --seeds, or with --join if you use fixed roles.

The server logs to standard error. Use --log debug for more detail.

If you redirect the log to a file, rotate it with logrotate's `copytruncate` option, because the
server never reopens it.

SIGTERM and SIGINT shut the server down cleanly. If it is the leader, it first transfers leadership
to another server. SIGHUP reloads the certificates, the token file, the log filter, the quotas and
the client limits. Other settings need a restart, and the server logs which of them you changed.

Under systemd with Type=notify, the server notifies systemd as soon as its /ready check passes. It
extends the start timeout while it is loading its data or catching up.")]
pub(crate) struct Serve {
    /// TOML file to read settings from [env: ATOMIX_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    // This field only declares the flags. The server reads their raw values from clap's matches, because it
    // has to merge them with the environment and the configuration file.
    #[command(flatten)]
    _settings: Box<Flags>,
}

/// Subcommands of `atomix config`.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum Config {
    /// Validates the settings as `atomix serve` would, and prints each value and where it came from
    #[command(after_help = "\
Example:
  atomix config check /etc/atomix/atomix.toml

Checks the settings file, environment variables and flags. The command reads the certificates and
resolves the host names to listen on, but it doesn't open the data directory or any ports. It warns
about environment variables that look like settings but have no effect.

Columns:
  setting  The name of the setting.
  source   Where the value came from: a flag, an environment variable, a line of the settings file,
           or `default`.
  value    The value that the server would use, or `-` if the setting isn't set.

With --json, the output is an object whose `settings` list has these three fields for each setting.

If a setting is invalid, the command says where it was set and how to fix it, and exits with 2.")]
    Check {
        /// Settings file to check, as an alternative to --config
        #[arg(conflicts_with = "config")]
        file: Option<PathBuf>,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        serve: Serve,
    },
}

/// Arguments of `atomix dev`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  atomix dev
  atomix dev --data-dir data/dev --port 8701 --admin 127.0.0.1:9701

When the cluster is ready, the command prints an `export ATOMIX_CLUSTER=...` line for you to run in
another terminal. It prints the URL of the dashboard and the HTTP API to standard error.

The servers listen on loopback addresses without TLS, and run until you press Ctrl-C or send
SIGTERM.")]
pub(crate) struct Dev {
    /// Number of servers, from 1 to 7
    #[arg(long, value_name = "NUMBER", default_value = "3")]
    pub(crate) servers: usize,
    /// Directory in which to save the data and port numbers for the next start [default: keep the data in
    /// memory]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Port of the first server. The other servers use the ports that follow it [default: any free ports]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Address for /metrics, /live and /ready
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) admin: Option<String>,
    /// Address for the HTTP API and the dashboard [default: 127.0.0.1:8700, or a free port if that is taken]
    #[arg(long, value_name = "HOST:PORT", value_parser = http_address)]
    pub(crate) http: Option<String>,
    /// Additional host names that callers can use to reach --http, such as the name of a container
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub(crate) http_host: Vec<String>,
    /// Don't serve the HTTP API or the dashboard
    #[arg(long, conflicts_with_all = ["http", "http_host"])]
    pub(crate) no_http: bool,
}
