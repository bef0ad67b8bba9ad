//! Settings of one server.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::access::Limit;
use atomix_protocol::upgrade::Hold;
use atomix_protocol::{Address, BootNonce, ClusterId, Incarnation, MemberKind, limits};

use crate::admission::origin::Origin;
use crate::autopilot::AutopilotOptions;
use crate::disk::scrub::ScrubPace;

/// Settings of one server.
#[derive(Clone, Debug)]
pub struct Options {
    /// Address at which the other servers reach this one.
    pub address: Address,
    /// Address at which clients reach it; usually the same.
    pub client_address: Address,
    /// The servers that form a new cluster, including this one.
    pub bootstrap: Vec<Address>,
    /// Servers of the cluster to join, instead of `bootstrap`. The server repeats its request until it has
    /// had the role of `kind`. After a restart it goes on, if its directory shows that it never had that
    /// role.
    pub join: Vec<Address>,
    /// Set if the server starts from seeds. `join` then has their addresses, and `kind` has no effect.
    pub autopilot: Option<AutopilotOptions>,
    /// The cluster's name, as `parse_name` returns it.
    pub cluster_name: Option<String>,
    /// Role to ask for in the cluster to join.
    pub kind: MemberKind,
    /// Priority to ask for there.
    pub priority: u8,
    /// Settings of consensus.
    pub raft: atomix_raft::Config,
    /// Maximum wait for a handshake.
    pub handshake_timeout: Duration,
    /// Maximum wait of a read for its confirmation, and for the entries that it must follow.
    pub read_wait: Duration,
    /// Bounds of a session's timeout.
    pub session_timeouts: (Duration, Duration),
    /// Maximum session timeout of a client that may only read.
    pub reader_session_timeout: Duration,
    /// Maximum number of open sessions. It must be equal on all servers, because it decides the effect of log entries. So
    /// users can't set it.
    pub sessions: usize,
    /// Maximum number of commands of one session in flight, with the reserve. It must be equal on all servers too.
    pub window: u64,
    /// Maximum number of unacknowledged events of a session. A session with more is given up.
    pub outbox_events: u64,
    /// Maximum bytes of these events.
    pub outbox_bytes: u64,
    /// Maximum bytes of one command or query.
    pub command_bytes: usize,
    /// Listed addresses that stand for several servers.
    pub shared_addresses: Vec<Address>,
    /// Maximum size of a reply or answer that the transport carries.
    pub reply_bytes: usize,
    /// Limits that an operator has set.
    pub limits: BTreeMap<Limit, u64>,
    /// Names of clients to which this server allows everything.
    pub superusers: Vec<String>,
    /// This server, as its transport names it to others.
    pub certificate: Origin,
    /// Whether other machines can connect without authentication.
    pub exposed: bool,
    /// Size of the log since the last snapshot that makes the next one due. If the last snapshot is larger,
    /// its size counts instead.
    pub snapshot_log_bytes: u64,
    /// Whether memory drops the entries that storage may compact, even if it has room for them.
    pub releases_compactable: bool,
    /// Time without a write after which the server tests its disk. `None` for no tests.
    pub probe_interval: Option<Duration>,
    /// How fast the server looks for corruption in its files. `None` for no scrub.
    pub scrub: Option<ScrubPace>,
    /// Bytes of events after which a leader leaves those of further sessions to its next turn.
    pub event_bytes_per_turn: usize,
    /// Time after which a call of a resource counts as hung.
    pub resource_timeout: Duration,
    /// Pause between two comparisons of all copies while this server leads. `None` for no comparisons.
    pub compare_interval: Option<Duration>,
    /// How long the leader holds each upgrade. `None` if this server asks for no hold.
    pub hold: Option<Hold>,
    /// Hash of the program. Only servers with equal programs compare their states. With zero, this server
    /// compares with none.
    pub program: u64,
    /// Incarnation for an empty data directory. The driver draws it.
    pub fresh_incarnation: Incarnation,
    /// Id for a cluster that this server forms. The driver draws it.
    pub fresh_cluster: ClusterId,
    /// Identifies this process. The driver draws it at each start.
    pub boot_nonce: BootNonce,
    /// Seed of all random delays. The driver draws it.
    pub seed: u64,
}

impl Options {
    /// Returns the defaults for a server at `address`. The values that the driver draws are zero.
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
            shared_addresses: Vec::new(),
            reply_bytes: limits::REPLY_BYTES,
            snapshot_log_bytes: limits::SNAPSHOT_LOG_BYTES,
            releases_compactable: false,
            probe_interval: None,
            scrub: None,
            event_bytes_per_turn: 2 << 20,
            resource_timeout: limits::RESOURCE_TIMEOUT,
            compare_interval: None,
            limits: BTreeMap::new(),
            superusers: Vec::new(),
            certificate: Origin::default(),
            exposed: false,
            hold: None,
            program: 0,
            fresh_incarnation: Incarnation(0),
            fresh_cluster: ClusterId(0),
            boot_nonce: BootNonce(0),
            seed: 0,
        }
    }
}
