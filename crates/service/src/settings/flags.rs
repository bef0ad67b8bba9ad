//! Defines all server settings, in the form of the flags of `atomix serve`.

use std::path::PathBuf;
use std::time::Duration;

use atomix::{Limit, MemberKind};
use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args};

use super::values::{
    address, addresses, command_size, duration, etcd_address, http_address, kind, limit, range, size,
};

/// The roles that a server can request when it joins a cluster.
const KINDS: [MemberKind; 3] = [MemberKind::Voter, MemberKind::Learner, MemberKind::Reserve];

/// All server settings. Each flag also has a key in the configuration file, an environment variable, and a
/// row in `docs/reference/settings.md`.
#[derive(Clone, Debug, Args)]
#[command(args = Limit::ALL.iter().map(limit_flag))]
#[group(skip)]
pub struct Flags {
    /// Address to listen on. Other servers and clients use this address unless you set --advertise
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub listen: Option<String>,
    /// Address that other servers and clients use to reach this server. Set it if it differs from --listen,
    /// for example in a container or with --listen 0.0.0.0:PORT
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub advertise: Option<String>,
    /// Addresses of the cluster's servers, or one DNS name that resolves to all of them. The server forms,
    /// joins or rejoins the cluster automatically, and the leader chooses its role
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', num_args = 1.., value_parser = addresses)]
    pub seeds: Vec<String>,
    /// Name of the cluster, such as shop-production. The server only forms or joins a cluster with this name
    #[arg(long, value_name = "NAME", value_parser = atomix::parse_cluster_name)]
    pub cluster_name: Option<String>,
    /// Number of voters that the leader maintains. Requires --seeds [default: 3]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub voters: Option<u8>,
    /// Number of standbys, which keep a copy of the data but don't vote. Requires --seeds [default: 2, and
    /// all with --etcd-listen]
    #[arg(long, value_name = "NUMBER")]
    pub standbys: Option<usize>,
    /// How long a stopping voter waits for another server to take over its vote. That server may have to copy
    /// the data first. Requires --seeds [default: 20s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub hand_over_timeout: Option<Duration>,
    /// Failure domain of this server, such as an availability zone. The leader spreads the voters across
    /// zones. Requires --seeds
    #[arg(long, value_name = "NAME")]
    pub zone: Option<String>,
    /// How long a voter can be unresponsive before a standby replaces it. Requires --seeds [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub replace_after: Option<Duration>,
    /// Only join an existing cluster, and never form a new one. Set this after the cluster's first start.
    /// Requires --seeds
    #[arg(long, value_name = "BOOL", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub expect_cluster: bool,
    /// Declare that the data directory is lost when this process stops, so the server leaves the cluster
    /// whenever it stops. Requires --seeds. Don't set it on a persistent disk. If all members have
    /// persistent disks, the server joins only with --mixed-disks
    #[arg(long, value_name = "BOOL", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub ephemeral_disk: bool,
    /// Let a server with --ephemeral-disk join a cluster whose members all have persistent disks. Requires
    /// --seeds. If you then retire those members, you must remove them one at a time with `atomix member
    /// remove`, or the cluster loses its majority
    #[arg(long, value_name = "BOOL", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub mixed_disks: bool,
    /// Form a new cluster with fixed roles from these servers, which must include this one. Use it instead of
    /// --seeds if you want to assign roles yourself
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        num_args = 1..,
        value_parser = addresses
    )]
    pub bootstrap: Vec<String>,
    /// Join an existing cluster with fixed roles through these servers. Use it instead of --seeds
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', num_args = 1.., value_parser = addresses)]
    pub join: Vec<String>,
    /// Role to join as: voter, learner (a standby) or reserve. Requires --join [default: voter]
    #[arg(long = "as", value_name = "KIND", value_parser = kind(&KINDS), hide_possible_values = true)]
    pub wanted: Option<MemberKind>,
    /// Priority for becoming the leader. Voters with a higher priority are preferred [default: 0]
    #[arg(long, value_name = "NUMBER")]
    pub priority: Option<u8>,
    /// Directory in which this server stores its log and snapshots
    #[arg(long, value_name = "DIRECTORY")]
    pub data_dir: Option<PathBuf>,
    /// Interval between the leader's heartbeats
    #[arg(long, value_name = "DURATION", default_value = "50ms", value_parser = duration)]
    pub heartbeat: Duration,
    /// Minimum and maximum time that a voter waits to hear from the leader before it starts an election
    #[arg(long, value_name = "SHORTEST..LONGEST", default_value = "300ms..600ms", value_parser = range)]
    pub election_timeout: (Duration, Duration),
    /// Duration of the leader's lease, during which it serves linearizable reads without contacting a
    /// majority. This is safe only if no clock runs more than 5% fast or slow and no host pauses this virtual
    /// machine. Can't exceed the minimum election timeout [default: no lease]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub lease: Option<Duration>,
    /// Maximum session timeout that a client can have. After a restore, the cluster waits for 30s before it
    /// grants any lock, or for this long if you lower it [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub longest_session_timeout: Option<Duration>,
    /// Maximum session timeout for read-only clients. This limits how long such a client can delay writers of
    /// topics and groups [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub reader_session_timeout: Option<Duration>,
    /// Keep a rollback possible for this long after all servers run a new release. With `manual`, keep it
    /// possible until you run `atomix upgrade finish` [default: no hold]
    #[arg(long, value_name = "DURATION", value_parser = super::values::hold)]
    pub hold_upgrades: Option<atomix::upgrade::Hold>,
    /// Minimum time between checks that all members have identical copies of the data, or 0s to disable the
    /// checks [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub compare_interval: Option<Duration>,
    /// Number of threads that handle sockets and TLS for incoming connections, or 0 to handle them on the
    /// consensus thread [default: half of the cores, up to 8, and 0 below 4 cores]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8))]
    pub socket_threads: Option<u8>,
    /// Take a snapshot when the log written since the last snapshot is larger than both this size and that
    /// snapshot [default: 64MiB]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub snapshot_log_bytes: Option<u64>,
    /// Maximum size of a command that this server accepts while it is the leader, from 1MiB to 1664KiB. It
    /// doesn't limit etcd requests [default: 1MiB, and 1664KiB with --etcd-listen]
    #[arg(long, value_name = "BYTES", value_parser = command_size)]
    pub max_command_bytes: Option<usize>,
    /// Address that serves only /metrics, /live and /ready, over HTTP without authentication. Use it rather
    /// than --http for health probes
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub admin: Option<String>,
    /// Address that serves the HTTP API and the dashboard, as well as /live, /ready and, for callers with the
    /// `manage` permission, /metrics. With TLS, it serves only HTTPS
    #[arg(long, value_name = "HOST:PORT", value_parser = http_address)]
    pub http: Option<String>,
    /// Additional host names that callers can use to reach --http without HTTPS. IP addresses, localhost and
    /// the hosts in --http, --listen and --advertise are always allowed. With --tls-ca-key, the server adds
    /// these names or IP addresses to its certificate, even without --http
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub http_host: Vec<String>,
    /// Log level (error, warn, info, debug or trace), or a list of filters such as info,atomix_server=debug.
    /// Crates that the list doesn't cover log only warnings and errors [default: info]
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
    /// Log format: text, or json for one JSON object per line [default: text]
    #[arg(value_name = "FORMAT", value_parser = super::values::is_json, id = "log_format", long = "log-format")]
    pub logs_json: Option<bool>,
    /// Address on which to serve etcd clients. Requires a build with the `etcd` feature. With TLS, clients
    /// need a certificate or a login
    #[arg(long, value_name = "HOST:PORT", value_parser = etcd_address, help_heading = "etcd's API")]
    pub etcd_listen: Option<String>,
    /// Address that etcd clients see in the member list [default: --etcd-listen, with the advertised host for
    /// 0.0.0.0]
    #[arg(long, value_name = "HOST:PORT", value_parser = etcd_address, help_heading = "etcd's API")]
    pub etcd_advertise: Option<String>,
    /// Memory quota for etcd keys and their history. Above it, puts are rejected [default: 2GiB]
    #[arg(long, value_name = "BYTES", value_parser = size, help_heading = "etcd's API")]
    pub etcd_quota: Option<u64>,
    /// Compact etcd key history that is older than this [default: only clients compact]
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "etcd's API")]
    pub etcd_retention: Option<Duration>,
    /// TLS certificate for --etcd-listen, such as the one that your previous etcd server used. Changes to the
    /// file take effect without a restart [default: the server's certificate]
    #[arg(long, value_name = "FILE", help_heading = "etcd's API")]
    pub etcd_cert: Option<PathBuf>,
    /// Private key for --etcd-cert
    #[arg(long, value_name = "FILE", help_heading = "etcd's API")]
    pub etcd_key: Option<PathBuf>,
    /// File with additional CAs whose client certificates are accepted at --etcd-listen. A certificate's
    /// common name is used as the client's name
    #[arg(long, value_name = "FILE", help_heading = "etcd's API")]
    pub etcd_client_ca: Option<PathBuf>,
    /// In a cluster with TLS, treat etcd clients that have no certificate or login as the client with this
    /// name
    #[arg(long, value_name = "NAME", help_heading = "etcd's API")]
    pub etcd_default_client: Option<String>,
    /// Use TLS for all connections, and issue this server's certificate with this private key from
    /// `atomix cert init`. Anyone who has the key can act as any server or client, so give it only to servers
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub tls_ca_key: Option<PathBuf>,
    /// Use TLS for all connections, and trust the CA certificates in this file [default: ca.pem in the
    /// directory of --tls-ca-key]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub tls_ca: Option<PathBuf>,
    /// This server's certificate, as an alternative to --tls-ca-key. It must contain the server's advertised
    /// address or its ID. Changes to the file take effect without a restart
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub tls_key: Option<PathBuf>,
    /// HTTPS certificate for --http, such as one from a public CA. Changes to the file take effect without a
    /// restart [default: the server's certificate]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub http_cert: Option<PathBuf>,
    /// Private key for --http-cert
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub http_key: Option<PathBuf>,
    /// File with a token that has the `manage` right. A server needs it to join a cluster that has access
    /// rules but no TLS, or to join with --tls-cert at the address of a removed member. You can set
    /// ATOMIX_TOKEN instead
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub token_file: Option<PathBuf>,
    /// Allow --listen, --http and --etcd-listen to use addresses other than loopback without TLS. Any process
    /// that can reach the server can then read, change and delete all data
    #[arg(long, value_name = "BOOL", help_heading = "Security", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub insecure: bool,
    /// Refuse to start with --insecure or --etcd-default-client, which admit clients without credentials
    #[arg(long, value_name = "BOOL", help_heading = "Security", value_parser = BoolishValueParser::new(), action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    pub require_auth: bool,
    /// Clients that can do everything, regardless of the access rules. Set it on all servers to recover when
    /// no client can manage the cluster anymore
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
            "Maximum number of connections to this server, counting all clients and servers"
        }
        Limit::Connections => "Maximum number of connections from one client to this server",
        Limit::Sessions => "Maximum number of open sessions per client",
        Limit::Resources => {
            "Maximum number of resources under the path prefix of the access rule that lets a client create \
             them"
        }
        Limit::Handles => "Maximum number of resources that one session can have open",
        Limit::BytesInFlight => {
            "Maximum total size of one client's requests that are waiting for a response from this server"
        }
        Limit::LogRate => "Maximum number of bytes per second that one client can add to the log",
        Limit::StateBytes => {
            "Quota for the size of all resources in a snapshot. Set it in addition to --max-state-memory if \
             the disk is smaller than three times that quota"
        }
        Limit::StateMemory => {
            "Quota for the memory used by all resources. Once it is reached, commands that may add data are \
             rejected. A server needs three times this much memory. Use `none` to turn the quota off"
        }
        _ => "A limit on clients",
    };
    let is_size = each.name().contains("bytes") || each.is_quota();
    let max = each.default_value();
    let (default, unit) = if is_size && max.is_multiple_of(1 << 20) { (max >> 20, "MiB") } else { (max, "") };
    let condition = if *each == Limit::AllConnections { "" } else { " with TLS or rules" };
    let default = match each {
        Limit::StateMemory => "a third of the container's or the machine's memory".into(),
        _ if max == u64::MAX => "none".into(),
        _ => format!("{default}{unit}{condition}"),
    };
    Arg::new(each.name())
        .long(each.name())
        .value_name(if is_size { "BYTES" } else { "NUMBER" })
        .value_parser(move |text: &str| {
            // Only quotas can be turned off.
            let is_off = ["none", "off", "unlimited"].iter().any(|it| text.trim().eq_ignore_ascii_case(it));
            if max == u64::MAX && is_off { Ok(u64::MAX) } else { limit(text, is_size) }
        })
        .help(format!("{meaning} [default: {default}]"))
        .help_heading("Limits")
}
