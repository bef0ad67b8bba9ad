//! `atomix serve`, `atomix config` and `atomix dev`.

use std::path::PathBuf;
use std::time::Duration;

use atomix::{Limit, MemberKind};
use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args, Subcommand};

use super::values::{
    address, addresses, command_size, duration, etcd_address, http_address, kind, limit, range, size,
};

/// Kinds of members that a server can join as.
const KINDS: [MemberKind; 3] = [MemberKind::Voter, MemberKind::Learner, MemberKind::Reserve];

/// The command line of one server.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples, the first of three servers, and a fourth that joins later:
  atomix serve --listen 127.0.0.1:8701 --bootstrap 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703 --data-dir data/1
  atomix serve --listen 127.0.0.1:8704 --join 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703 --data-dir data/4

Each setting can also be in the file of --config, such as data-dir = \"data/1\", or in a variable, such as ATOMIX_DATA_DIR. Flags override
variables, and variables override the file. A server needs --listen, --data-dir, and --bootstrap or --join.

The servers in --bootstrap form the cluster the first time: all must be up. After that a majority is enough. To restart a server, use the
same arguments.

A server with --join becomes a member, and gets its vote when it has caught up. If it ended before that, start it again. Its status names the
rare case in which it then needs `atomix member promote`. With --as learner, it gets its vote only by `atomix member add`.

If its disk fails, a server stops serving, but its process continues. Another server leads, and the status names the cause. When the process
is ended, it exits with 6. While its disk is full, a server is not ready. The cluster accepts writes if enough other servers have room.

Never replace the data directory of a member with an older copy of a data directory while other members live. The cluster could lose writes
that it has acknowledged. A server that has lost its data directory returns with an empty one and --join.

The log goes to standard error. --log debug adds details. SIGTERM and SIGINT end the server cleanly: a leader first hands over to
another server. SIGHUP reloads the certificates, the token file and the log filter. The log names other changed settings, which need a restart.")]
pub(crate) struct Serve {
    /// TOML file with settings [env: ATOMIX_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    // The module `config` reads these flags as they were typed, because they are only one of its layers.
    #[command(flatten)]
    _settings: Box<Settings>,
}

/// All settings of a server. Each flag is also a key of the file, a variable, and a row in
/// `docs/operations/configuration.md`.
#[derive(Debug, Args)]
#[command(args = Limit::ALL.iter().map(limit_flag))]
#[group(skip)]
pub(crate) struct Settings {
    /// Address to listen at, as the other servers and clients reach it
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) listen: Option<String>,
    /// Address at which others reach this server, if not --listen: in a container, or with --listen
    /// 0.0.0.0:PORT
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) advertise: Option<String>,
    /// All servers of a new cluster, including this one
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        num_args = 1..,
        value_parser = addresses
    )]
    pub(crate) bootstrap: Vec<String>,
    /// Servers of an existing cluster, to join it
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', num_args = 1.., value_parser = addresses)]
    pub(crate) join: Vec<String>,
    /// Kind of member that this server becomes when it joins: voter, learner or reserve [default: voter]
    #[arg(long = "as", value_name = "KIND", value_parser = kind(&KINDS), hide_possible_values = true)]
    pub(crate) wanted: Option<MemberKind>,
    /// Voters with a greater priority are preferred as leaders [default: 0]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) priority: Option<u8>,
    /// Directory for the log and the snapshots of this server
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Time between two heartbeats of a leader
    #[arg(long, value_name = "DURATION", default_value = "50ms", value_parser = duration)]
    pub(crate) heartbeat: Duration,
    /// Shortest and longest election timeout
    #[arg(long, value_name = "SHORTEST..LONGEST", default_value = "300ms..600ms", value_parser = range)]
    pub(crate) election_timeout: (Duration, Duration),
    /// Length of a leader's lease, in which it answers linearizable reads without a round to a majority. Safe
    /// only while no clock is more than 5 % fast or slow, and no host pauses this virtual machine. At most
    /// the shortest election timeout [default: no lease]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) lease: Option<Duration>,
    /// Longest session timeout of clients. After a restore from a copy, the cluster grants no lock for this
    /// time [default: 24h, and after a restore the longest timeout in the copy, at least 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) longest_session_timeout: Option<Duration>,
    /// Longest session timeout of a client that may only read. Writers of topics and groups wait at most this
    /// long for it [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) reader_session_timeout: Option<Duration>,
    /// Keep each upgrade open for a rollback: for this time after all servers run the new release, or with
    /// `manual` until `atomix upgrade finish` [default: no hold]
    #[arg(long, value_name = "DURATION", value_parser = super::values::hold)]
    pub(crate) hold_upgrades: Option<atomix::upgrade::Hold>,
    /// Shortest pause between two comparisons of all members' copies of the data, or 0s for none [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) compare_interval: Option<Duration>,
    /// Take a snapshot when the log since the last snapshot is longer than this, and longer than that
    /// snapshot [default: 64MiB]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub(crate) snapshot_log_bytes: Option<u64>,
    /// Longest command that this server accepts as leader, from 1MiB to 1664KiB [default: 1MiB, and 1664KiB
    /// with
    /// --etcd-listen]
    #[arg(long, value_name = "BYTES", value_parser = command_size)]
    pub(crate) max_command_bytes: Option<usize>,
    /// Address for /metrics, /live and /ready, over HTTP without authentication
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub(crate) admin: Option<String>,
    /// Address for the HTTP API and the dashboard, and also for /metrics, /live and /ready. With TLS, it serves
    /// only HTTPS
    #[arg(long, value_name = "HOST:PORT", value_parser = http_address)]
    pub(crate) http: Option<String>,
    /// Host names under which callers reach --http without HTTPS, beside IP addresses, localhost, and the hosts
    /// of --http, --listen and --advertise
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub(crate) http_host: Vec<String>,
    /// Level of the log: error, warn, info, debug or trace. Or a list, such as info,atomix_server=debug
    /// [default: info]
    #[arg(long, value_name = "FILTER")]
    pub(crate) log: Option<String>,
    /// Address for etcd's clients, in a build with the feature etcd. With TLS, they need certificates of the
    /// cluster
    #[arg(long, value_name = "HOST:PORT", value_parser = etcd_address, help_heading = "etcd's API")]
    pub(crate) etcd_listen: Option<String>,
    /// Address that etcd's clients find in the list of members [default: --etcd-listen, with the advertised
    /// host for 0.0.0.0]
    #[arg(long, value_name = "HOST:PORT", value_parser = etcd_address, help_heading = "etcd's API")]
    pub(crate) etcd_advertise: Option<String>,
    /// Memory of etcd's keys and their history above which puts are refused [default: 2GiB]
    #[arg(long, value_name = "BYTES", value_parser = size, help_heading = "etcd's API")]
    pub(crate) etcd_quota: Option<u64>,
    /// Compact the history of etcd's keys when it is older than this [default: only clients compact]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "etcd's API")]
    pub(crate) etcd_retention: Option<Duration>,
    /// Use TLS for all connections, and trust the CA certificates in this file
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Certificate of this server, which names its advertised address or its id. A changed file needs no
    /// restart
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Certificate for HTTPS at --http, such as one of a public CA. A changed file needs no restart [default:
    /// that of --tls-cert]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub(crate) http_cert: Option<PathBuf>,
    /// Key of the certificate for HTTPS
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub(crate) http_key: Option<PathBuf>,
    /// File with a manager's token, to join with rules and without TLS, or at a removed address. Without it,
    /// ATOMIX_TOKEN may contain the token
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub(crate) token_file: Option<PathBuf>,
    /// Refuse to listen beyond loopback without TLS. Otherwise the server only warns
    #[arg(long, value_name = "BOOL", help_heading = "Security", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub(crate) require_auth: bool,
    /// Clients that may do everything, regardless of the rules. Use it on all servers after the last manager
    /// has lost access
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = "Security")]
    pub(crate) superuser: Vec<String>,
    // The limits that are given. A given limit applies in every cluster, unlike most defaults.
    #[arg(skip)]
    pub(crate) limits: Vec<(Limit, u64)>,
    /// Length of a segment of the log
    #[arg(long, value_name = "BYTES", hide = true)]
    pub(crate) segment_bytes: Option<u64>,
    /// End when standard input closes
    #[arg(long, hide = true)]
    pub(crate) exit_with_stdin: bool,
}

fn limit_flag(each: &Limit) -> Arg {
    let meaning = match each {
        Limit::AllConnections => "Most connections of this server, from all clients and servers together",
        Limit::Connections => "Most connections of one client to this server",
        Limit::Sessions => "Most open sessions of one client",
        Limit::Resources => "Most resources below the prefix of the rule by which a client creates them",
        Limit::Handles => "Most resources that one session has open",
        Limit::BytesInFlight => {
            "Most bytes of one client's requests that wait for their answers at this server"
        }
        Limit::LogRate => "Most bytes per second that one client adds to the log",
        Limit::StateBytes => {
            "Quota for all resources together: once they have this size, commands that may add data are refused"
        }
        _ => "A limit of clients",
    };
    let is_size = each.name().contains("bytes");
    let most = each.default_value();
    let (default, unit) =
        if is_size && most.is_multiple_of(1 << 20) { (most >> 20, "MiB") } else { (most, "") };
    let condition = if *each == Limit::AllConnections { "" } else { " with TLS or rules" };
    let default = if most == u64::MAX { "none".into() } else { format!("{default}{unit}{condition}") };
    Arg::new(each.name())
        .long(each.name())
        .value_name(if is_size { "BYTES" } else { "NUMBER" })
        .value_parser(move |text: &str| limit(text, is_size))
        .help(format!("{meaning} [default: {default}]"))
        .help_heading("Limits")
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
