//! The list of all settings, as the flags of `atomix serve`.

use std::path::PathBuf;
use std::time::Duration;

use atomix::{Limit, MemberKind};
use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args};

use super::values::{
    address, addresses, command_size, duration, etcd_address, http_address, kind, limit, range, size,
};

/// Kinds of members that a server can join as.
const KINDS: [MemberKind; 3] = [MemberKind::Voter, MemberKind::Learner, MemberKind::Reserve];

/// All settings of a server. Each flag is also a key of the file, a variable, and a row in
/// `docs/operations/configuration.md`.
#[derive(Clone, Debug, Args)]
#[command(args = Limit::ALL.iter().map(limit_flag))]
#[group(skip)]
pub struct Flags {
    /// Address to listen at, as the other servers and clients reach it
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub listen: Option<String>,
    /// Address at which others reach this server, if not --listen: in a container, or with --listen
    /// 0.0.0.0:PORT
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub advertise: Option<String>,
    /// Addresses of the servers, or a DNS name for all of them. The server forms the cluster, joins it or returns
    /// to it, and the leader chooses its role
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', num_args = 1.., value_parser = addresses)]
    pub seeds: Vec<String>,
    /// Name of the cluster, such as shop-production. The server forms or joins only a cluster of this name
    #[arg(long, value_name = "NAME", value_parser = atomix::parse_cluster_name)]
    pub cluster_name: Option<String>,
    /// Number of voters that the leader keeps, with --seeds [default: 3]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub voters: Option<u8>,
    /// Number of members without a vote that keep a copy of the data, with --seeds [default: 2, and all with
    /// --etcd-listen]
    #[arg(long, value_name = "NUMBER")]
    pub standbys: Option<usize>,
    /// Maximum wait of a stopping voter for its successor, which may have to copy the data first, with --seeds
    /// [default: 20s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub hand_over_timeout: Option<Duration>,
    /// Failure domain of this server, with --seeds. The leader spreads the voters over the zones
    #[arg(long, value_name = "NAME")]
    pub zone: Option<String>,
    /// Time after which a standby replaces a voter that does not answer, with --seeds [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub replace_after: Option<Duration>,
    /// Never form a new cluster, with --seeds. Set it after the first start
    #[arg(long, value_name = "BOOL", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub expect_cluster: bool,
    /// The data directory is lost when this process stops, so each stop leaves the cluster, with --seeds. Don't set
    /// it on a persistent disk. If a rollout adds this setting at new addresses, stop the old servers one at a time,
    /// and run `atomix member remove` for each before you stop the next, or the cluster can lose its majority. With
    /// fewer than three voters, remove each server before you stop it
    #[arg(long, value_name = "BOOL", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub ephemeral_disk: bool,
    /// Instead of --seeds, if an operator must choose each role: all servers of a new cluster, including this one
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        num_args = 1..,
        value_parser = addresses
    )]
    pub bootstrap: Vec<String>,
    /// Instead of --seeds, in a cluster with fixed roles: servers of the existing cluster, to join it
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', num_args = 1.., value_parser = addresses)]
    pub join: Vec<String>,
    /// Kind of member that this server becomes, with --join: voter, learner or reserve [default: voter]
    #[arg(long = "as", value_name = "KIND", value_parser = kind(&KINDS), hide_possible_values = true)]
    pub wanted: Option<MemberKind>,
    /// Voters with a greater priority are preferred as leaders [default: 0]
    #[arg(long, value_name = "NUMBER")]
    pub priority: Option<u8>,
    /// Directory for the log and the snapshots of this server
    #[arg(long, value_name = "DIRECTORY")]
    pub data_dir: Option<PathBuf>,
    /// Time between two heartbeats of a leader
    #[arg(long, value_name = "DURATION", default_value = "50ms", value_parser = duration)]
    pub heartbeat: Duration,
    /// Minimum and maximum election timeout
    #[arg(long, value_name = "SHORTEST..LONGEST", default_value = "300ms..600ms", value_parser = range)]
    pub election_timeout: (Duration, Duration),
    /// Length of a leader's lease, in which it answers linearizable reads without a round to a majority. Safe
    /// only while no clock is more than 5 % fast or slow, and no host pauses this virtual machine. At most
    /// the minimum election timeout [default: no lease]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub lease: Option<Duration>,
    /// Maximum session timeout of clients. After a restore from a copy, the cluster grants no lock for this
    /// time [default: 24h, and after a restore the longest timeout in the copy, at least 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub longest_session_timeout: Option<Duration>,
    /// Maximum session timeout of a client that may only read. Writers of topics and groups wait at most this
    /// long for it [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub reader_session_timeout: Option<Duration>,
    /// Keep each upgrade open for a rollback: for this time after all servers run the new release, or with
    /// `manual` until `atomix upgrade finish` [default: no hold]
    #[arg(long, value_name = "DURATION", value_parser = super::values::hold)]
    pub hold_upgrades: Option<atomix::upgrade::Hold>,
    /// Minimum pause between two comparisons of all members' copies of the data, or 0s for none [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub compare_interval: Option<Duration>,
    /// Threads for the sockets and TLS of accepted connections, or 0 to leave them to the consensus thread
    /// [default: half of the cores, up to 8, and 0 below 4 cores]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8))]
    pub socket_threads: Option<u8>,
    /// Take a snapshot when the log since the last snapshot is longer than this, and longer than that
    /// snapshot [default: 64MiB]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub snapshot_log_bytes: Option<u64>,
    /// Maximum size of a command that this server accepts as leader, from 1MiB to 1664KiB [default: 1MiB, and 1664KiB
    /// with
    /// --etcd-listen]
    #[arg(long, value_name = "BYTES", value_parser = command_size)]
    pub max_command_bytes: Option<usize>,
    /// Address for only /metrics, /live and /ready, over HTTP without authentication. Prefer it to --http for probes
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub admin: Option<String>,
    /// Address for the HTTP API and the dashboard, and also for /metrics, /live and /ready. With TLS, it serves
    /// only HTTPS
    #[arg(long, value_name = "HOST:PORT", value_parser = http_address)]
    pub http: Option<String>,
    /// Host names under which callers reach --http without HTTPS, beside IP addresses, localhost, and the hosts
    /// of --http, --listen and --advertise
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub http_host: Vec<String>,
    /// Level of the log: error, warn, info, debug or trace. Or a list, such as info,atomix_server=debug
    /// [default: info]
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
    /// Form of the log: text, or json for one object in each line [default: text]
    #[arg(value_name = "FORMAT", value_parser = super::values::is_json, id = "log_format", long = "log-format")]
    pub logs_json: Option<bool>,
    /// Address for etcd's clients, in a build with the feature etcd. With TLS, they need a certificate or a
    /// login
    #[arg(long, value_name = "HOST:PORT", value_parser = etcd_address, help_heading = "etcd's API")]
    pub etcd_listen: Option<String>,
    /// Address that etcd's clients find in the list of members [default: --etcd-listen, with the advertised
    /// host for 0.0.0.0]
    #[arg(long, value_name = "HOST:PORT", value_parser = etcd_address, help_heading = "etcd's API")]
    pub etcd_advertise: Option<String>,
    /// Memory of etcd's keys and their history above which puts are refused [default: 2GiB]
    #[arg(long, value_name = "BYTES", value_parser = size, help_heading = "etcd's API")]
    pub etcd_quota: Option<u64>,
    /// Compact the history of etcd's keys when it is older than this [default: only clients compact]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "etcd's API")]
    pub etcd_retention: Option<Duration>,
    /// Certificate for TLS at --etcd-listen, such as that of an earlier etcd. A changed file needs no restart
    /// [default: that of --tls-cert]
    #[arg(long, value_name = "FILE", help_heading = "etcd's API")]
    pub etcd_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "etcd's API")]
    pub etcd_key: Option<PathBuf>,
    /// Also accept client certificates of the CAs in this file at --etcd-listen. The common name is the client's
    /// name
    #[arg(long, value_name = "FILE", help_heading = "etcd's API")]
    pub etcd_client_ca: Option<PathBuf>,
    /// In a cluster with TLS, let etcd's clients without a certificate or login count as this client
    #[arg(long, value_name = "NAME", help_heading = "etcd's API")]
    pub etcd_default_client: Option<String>,
    /// Use TLS for all connections, and trust the CA certificates in this file
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub tls_ca: Option<PathBuf>,
    /// Certificate of this server, which names its advertised address or its id. A changed file needs no
    /// restart
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub tls_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub tls_key: Option<PathBuf>,
    /// Certificate for HTTPS at --http, such as one of a public CA. A changed file needs no restart [default:
    /// that of --tls-cert]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub http_cert: Option<PathBuf>,
    /// Key of the certificate for HTTPS
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub http_key: Option<PathBuf>,
    /// File with a manager's token, to join with rules and without TLS, or at a removed address. Without it,
    /// ATOMIX_TOKEN may contain the token
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub token_file: Option<PathBuf>,
    /// Refuse to listen beyond loopback without TLS. Otherwise the server only warns
    #[arg(long, value_name = "BOOL", help_heading = "Security", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub require_auth: bool,
    /// Clients that may do everything, regardless of the rules. Use it on all servers after the last manager
    /// has lost access
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = "Security")]
    pub superuser: Vec<String>,
    /// The limits that were set explicitly. Unlike most default limits, an explicit limit applies in every
    /// cluster.
    #[arg(skip)]
    pub limits: Vec<(Limit, u64)>,
    /// Length of a segment of the log
    #[arg(long, value_name = "BYTES", hide = true)]
    pub segment_bytes: Option<u64>,
    /// End when standard input closes
    #[arg(long, hide = true)]
    pub exit_with_stdin: bool,
}

fn limit_flag(each: &Limit) -> Arg {
    let meaning = match each {
        Limit::AllConnections => {
            "Maximum number of connections of this server, from all clients and servers together"
        }
        Limit::Connections => "Maximum number of connections of one client to this server",
        Limit::Sessions => "Maximum number of open sessions of one client",
        Limit::Resources => {
            "Maximum number of resources below the prefix of the rule by which a client creates them"
        }
        Limit::Handles => "Maximum number of resources that one session has open",
        Limit::BytesInFlight => {
            "Maximum bytes of one client's requests that wait for their answers at this server"
        }
        Limit::LogRate => "Maximum bytes per second that one client adds to the log",
        Limit::StateBytes => {
            "Beside --max-state-memory, if the disk is less than three times that quota: a quota for the size of all resources in a snapshot"
        }
        Limit::StateMemory => {
            "Quota for the memory of all resources together, at which commands that may add data are refused. A server needs three times as much"
        }
        _ => "A limit of clients",
    };
    let is_size = each.name().contains("bytes") || each.is_quota();
    let max = each.default_value();
    let (default, unit) = if is_size && max.is_multiple_of(1 << 20) { (max >> 20, "MiB") } else { (max, "") };
    let condition = if *each == Limit::AllConnections { "" } else { " with TLS or rules" };
    let default = if max == u64::MAX { "none".into() } else { format!("{default}{unit}{condition}") };
    Arg::new(each.name())
        .long(each.name())
        .value_name(if is_size { "BYTES" } else { "NUMBER" })
        .value_parser(move |text: &str| {
            // A later layer can lift a quota with the word that stands for its default.
            let is_lifted = max == u64::MAX && text.trim().eq_ignore_ascii_case("none");
            if is_lifted { Ok(u64::MAX) } else { limit(text, is_size) }
        })
        .help(format!("{meaning} [default: {default}]"))
        .help_heading("Limits")
}
