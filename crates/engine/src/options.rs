//! The settings that a driver passes to the engine.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::access::Limit;
use atomix_protocol::upgrade::Hold;
use atomix_protocol::{
    Address, BootNonce, ClusterId, EntryNumber, Incarnation, LocalTime, MemberKind, limits,
};

use crate::admission::origin::Origin;
use crate::autopilot::AutopilotOptions;
use crate::disk::scrub::ScrubPace;

/// The settings of one server.
#[derive(Clone, Debug)]
pub struct Options {
    /// The address at which other servers reach this one.
    pub address: Address,
    /// The address at which clients reach this server. It is usually the same as `address`.
    pub client_address: Address,
    /// The servers that form a new cluster, including this one.
    pub bootstrap: Vec<Address>,
    /// The addresses of an existing cluster to join, as an alternative to `bootstrap`.
    ///
    /// The server repeats its request until it gets the role in `kind`. After a restart, it keeps asking only
    /// if its data directory shows that it never had that role.
    pub join: Vec<Address>,
    /// The settings for automatic roles, if the server starts from seeds. In that case, `join` contains the
    /// addresses of the seeds, and `kind` has no effect.
    pub autopilot: Option<AutopilotOptions>,
    /// The cluster's name, in the form that `parse_name` returns.
    pub cluster_name: Option<String>,
    /// The role to request when joining a cluster.
    pub kind: MemberKind,
    /// The leadership priority to request when joining a cluster.
    pub priority: u8,
    /// The Raft settings.
    pub raft: atomix_raft::Config,
    /// How long to wait for the other end of a connection to send its handshake.
    pub handshake_timeout: Duration,
    /// How long a read may wait to be confirmed, and for the entries that it must see to be applied.
    pub read_wait: Duration,
    /// The shortest and longest session timeout that a client can get.
    pub session_timeouts: (Duration, Duration),
    /// The longest session timeout for a client that has only read permissions.
    pub reader_session_timeout: Duration,
    /// The maximum number of open sessions.
    ///
    /// This value affects what log entries do, so it must be the same on all servers. For that reason, users
    /// can't configure it.
    pub sessions: usize,
    /// The maximum number of commands that one session can have in flight, including those reserved for
    /// releases and cancellations. Like `sessions`, this value must be the same on all servers.
    pub window: u64,
    /// The maximum number of unacknowledged events for one session. The leader ends a session that has more.
    pub outbox_events: u64,
    /// The maximum total size of one session's unacknowledged events, in bytes.
    pub outbox_bytes: u64,
    /// The maximum size of one command or query, in bytes.
    pub command_bytes: usize,
    /// The maximum memory used by the commands that all sessions have queued at the leader, in bytes.
    pub queued_command_bytes: usize,
    /// The maximum memory used by the waiting reads of all connections, in bytes.
    pub waiting_read_bytes: usize,
    /// The addresses in `bootstrap` or `join` that resolve to several servers.
    pub shared_addresses: Vec<Address>,
    /// The maximum size of a response to a command or query that the transport can carry, in bytes.
    pub reply_bytes: usize,
    /// The limits and quotas that an operator configured.
    pub limits: BTreeMap<Limit, u64>,
    /// The memory quota to use if `limits` has none, in bytes. The driver derives it from the machine.
    pub default_memory_quota: Option<u64>,
    /// Describes the data directory if it is kept in memory although other machines can reach this server.
    /// The server then doesn't help to form a cluster, unless it is declared to have an ephemeral disk.
    pub directory_in_memory: Option<String>,
    /// The names of the clients that this server allows to do everything, regardless of the ACL rules.
    pub superusers: Vec<String>,
    /// The identity that this server's transport presents to others.
    pub certificate: Origin,
    /// Whether other machines can connect without authenticating.
    pub exposed: bool,
    /// The server takes a snapshot once the log has grown by this many bytes since the last one. If the last
    /// snapshot is larger than this, its size is used as the threshold instead.
    pub snapshot_log_bytes: u64,
    /// Whether to drop entries from memory as soon as storage may compact them, even if the log is below its
    /// memory limit.
    pub releases_compactable: bool,
    /// How long the disk can be idle before the server probes it. `None` disables probes.
    pub probe_interval: Option<Duration>,
    /// How fast the server checks its files for corruption. `None` disables the scrub.
    pub scrub: Option<ScrubPace>,
    /// How many bytes of events the leader sends in one event loop iteration. Once it reaches this amount,
    /// the remaining sessions wait for the next iteration.
    pub event_bytes_per_iteration: usize,
    /// How long a call into a resource can run before it counts as hung.
    pub resource_timeout: Duration,
    /// The pause between background comparisons of the members' copies while this server leads. `None`
    /// disables the comparisons.
    pub compare_interval: Option<Duration>,
    /// How long this server wants the leader to hold each upgrade, or `None` if it doesn't request a hold.
    pub hold: Option<Hold>,
    /// A hash of the executable.
    ///
    /// The state of custom resources is compared only between servers that have the same hash. If the hash is
    /// zero, this server is left out of those comparisons.
    pub program: u64,
    /// The incarnation to use if the data directory is empty. The driver chooses it randomly.
    pub fresh_incarnation: Incarnation,
    /// The cluster ID to use if this server forms a new cluster. The driver chooses it randomly.
    pub fresh_cluster: ClusterId,
    /// The number that the wall clock stood for at a local time. It grows by one per millisecond, and a new
    /// cluster's IDs and fencing tokens start from it. If this is `None`, they start from the log index.
    pub clock_number: Option<(EntryNumber, LocalTime)>,
    /// Identifies this process. The driver chooses it randomly on every start.
    pub boot_nonce: BootNonce,
    /// The seed for all random delays. The driver chooses it randomly.
    pub seed: u64,
}

impl Options {
    /// Returns the default settings for a server at `address`. The values that the driver must choose
    /// randomly are set to zero.
    #[must_use]
    pub fn new(address: Address, bootstrap: Vec<Address>) -> Self {
        Options {
            client_address: address.clone(),
            address,
            bootstrap,
            join: Vec::new(),
            autopilot: None,
            cluster_name: None,
            kind: MemberKind::Voter,
            priority: 0,
            raft: atomix_raft::Config::default(),
            handshake_timeout: limits::HANDSHAKE_TIMEOUT,
            read_wait: limits::READ_WAIT,
            session_timeouts: (limits::SESSION_TIMEOUT_MIN, limits::SESSION_TIMEOUT_MAX),
            reader_session_timeout: limits::READER_SESSION_TIMEOUT,
            sessions: limits::SESSIONS,
            window: limits::COMMANDS_IN_FLIGHT + limits::COMMANDS_RESERVED,
            outbox_events: limits::OUTBOX_EVENTS,
            outbox_bytes: limits::OUTBOX_BYTES,
            command_bytes: limits::COMMAND_BYTES,
            queued_command_bytes: 128 << 20,
            waiting_read_bytes: 64 << 20,
            shared_addresses: Vec::new(),
            reply_bytes: limits::REPLY_BYTES,
            snapshot_log_bytes: limits::SNAPSHOT_LOG_BYTES,
            releases_compactable: false,
            probe_interval: None,
            scrub: None,
            event_bytes_per_iteration: 2 << 20,
            resource_timeout: limits::RESOURCE_TIMEOUT,
            compare_interval: None,
            limits: BTreeMap::new(),
            default_memory_quota: None,
            directory_in_memory: None,
            superusers: Vec::new(),
            certificate: Origin::default(),
            exposed: false,
            hold: None,
            program: 0,
            fresh_incarnation: Incarnation(0),
            fresh_cluster: ClusterId(0),
            clock_number: None,
            boot_nonce: BootNonce(0),
            seed: 0,
        }
    }
}
