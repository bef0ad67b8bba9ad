//! The settings of a run, such as the cluster's size, timeouts and limits. They are chosen from the seed
//! before the run starts.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::sim::nodes::versions::InitialVersions;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};
use crate::sim::workload::crowd;
use crate::sim::workload::kinds::Kinds;
use crate::sim::workload::programs::Program;

/// Microseconds of simulated time.
pub(crate) type Time = u64;

pub(crate) const MILLISECOND: Time = 1_000;
pub(crate) const SECOND: Time = 1_000_000;

/// Limit of clock drift that the code under test assumes.
pub(crate) const DRIFT: f64 = 0.05;

/// Share of seeds that corrupt too many disks.
const RECKLESS: f64 = 0.1;

/// Shortest session timeout that servers grant, and the default of the longest one.
pub(crate) const MIN_GRANTED: Time = 200 * MILLISECOND;
const MAX_GRANTED: Time = 60 * SECOND;

/// Settings of one run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) servers: usize,
    pub(crate) clients: usize,
    pub(crate) heartbeat: Duration,
    pub(crate) election_timeout: (Duration, Duration),
    pub(crate) append_bytes: u64,
    pub(crate) appends_in_flight: usize,
    pub(crate) snapshot_chunk_bytes: usize,
    pub(crate) log_memory_bytes: u64,
    pub(crate) snapshot_log_bytes: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) server_sessions: usize,
    pub(crate) server_window: u64,
    /// Limit of servers for the size of commands. Clients may send larger ones.
    pub(crate) command_bytes: usize,
    pub(crate) client_window: u64,
    /// Bytes of calls that may wait beyond the window.
    #[serde(default)]
    pub(crate) waiting_bytes: usize,
    pub(crate) session_timeout: (Time, Time),
    /// Longest session timeout that servers grant. Clients may ask for more. Has its own random stream.
    pub(crate) longest_granted: Time,
    pub(crate) read_wait: Duration,
    pub(crate) handshake_timeout: Duration,
    /// Mean pause of a client between two operations.
    pub(crate) think: Time,
    /// Limit of operations that a client starts at once.
    pub(crate) burst: u64,
    pub(crate) keys: u64,
    pub(crate) value_bytes: u64,
    /// Timeout of operations. `None` for no timeout.
    pub(crate) patience: Option<Time>,
    /// Delay of the network: the minimum, and the mean of the random addition.
    pub(crate) latency: (Time, Time),
    /// Duration of a disk task: the minimum, and the mean of the random addition.
    pub(crate) disk_latency: (Time, Time),
    /// A server handles all inputs of this period in one batch.
    pub(crate) batch: Time,
    /// Additional bytes in snapshots without sessions.
    pub(crate) padding: usize,
    /// Duration of the followers' promises. Zero disables reads by lease. Has its own random stream.
    pub(crate) promise: Duration,
    /// Whether too many disks may be corrupted. Then only safety is checked. Has its own random stream.
    pub(crate) reckless: bool,
    /// Versions of the servers at the beginning. Has its own random stream.
    pub(crate) versions: InitialVersions,
    #[serde(flatten)]
    pub(crate) additions: Additions,
    /// Behaviour of the users.
    #[serde(flatten)]
    pub(crate) demand: Demand,
    /// Behaviour of the operator.
    pub(crate) operator: OperatorSettings,
    /// A resource of another program. Clients with real handles then use only this one.
    #[serde(skip)]
    pub(crate) program: Option<Program>,
}

/// Settings that earlier plans lack. With the defaults, such a plan runs as it did. Has its own random stream.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Additions {
    /// Whether the shared map and locks have today's kinds, and not those of the first release.
    current_kinds: bool,
    /// Whether the newest version has the mark that refuses earlier releases.
    pub(crate) marks: bool,
    /// How long servers hold each upgrade. Zero for no hold.
    pub(crate) upgrade_hold: Time,
    /// Pause between two comparisons of all copies. Zero for none.
    pub(crate) compare_interval: Time,
    /// Bytes of events that a leader sends in one iteration. Zero for the default.
    #[serde(default)]
    pub(crate) event_bytes_per_iteration: usize,
    /// The number of idle clients in the [`crowd`]. Has its own random stream.
    #[serde(default)]
    pub(crate) crowd: usize,
    /// How long the task workload waits before it asks for a task's outcome again. Zero if it asks only once.
    #[serde(default)]
    pub(crate) outcome_wait: Time,
    /// The number from which a new cluster starts by its leader's clock. Zero if the servers can't skip.
    #[serde(default)]
    pub(crate) clock_number: u64,
    /// The permits per second and the burst of the rate limiter's workload. Zero if clients don't run it.
    #[serde(default)]
    pub(crate) rate_limit: (u64, u64),
    /// Whether clients run the workloads for journals.
    #[serde(default)]
    pub(crate) journals: bool,
}

impl Additions {
    fn draw(seed: u64, versions: &InitialVersions) -> Additions {
        let mut r = Random::stream(seed, Component::Additions, 0);
        Additions {
            // A cluster that has begun with an earlier version has the legacy kinds, as real ones have.
            current_kinds: r.chance(0.95) && versions.servers == 0,
            marks: true,
            upgrade_hold: if r.chance(0.5) { r.scale(100, 5_000) * MILLISECOND } else { 0 },
            compare_interval: r.scale(200, 3_000) * MILLISECOND,
            event_bytes_per_iteration: r.pick(&[0, 0, 1, 200]).unwrap_or(0),
            crowd: 0,
            outcome_wait: if r.chance(0.3) { r.range(500, 5_000) * MILLISECOND } else { 0 },
            // With a small skip, the numbers overlap the log indexes, so mixing them up has other effects.
            clock_number: r.pick(&[0, 1, 32_000_000_000, 32_000_000_000]).unwrap_or(0),
            rate_limit: if r.chance(0.5) { (r.scale(2, 40), r.range(1, 6)) } else { (0, 0) },
            journals: r.chance(0.5),
        }
    }
}

/// Behaviour of one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientRole {
    /// Writes and reads the map.
    pub(crate) writes: bool,
    /// Uses locks.
    pub(crate) contends: bool,
    /// Watches the map.
    pub(crate) watches: bool,
    /// Takes events slowly from a small queue.
    pub(crate) slow: bool,
}

/// Behaviour of all users, and limits of the servers. Has its own random stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Demand {
    /// Behaviour of each client.
    pub(crate) roles: Vec<ClientRole>,
    pub(crate) locks: u64,
    /// Mean time until a user releases a lock.
    pub(crate) hold: Time,
    /// Longest time limit of lock requests.
    pub(crate) wait: Time,
    /// Probability that a user deletes a resource.
    pub(crate) deletes: f64,
    /// Whether clients are neither killed nor paused, and sessions survive all faults.
    pub(crate) calm: bool,
    /// Limits of unacknowledged events for each session: number and bytes.
    pub(crate) outbox: (u64, u64),
    /// Whether some clients run workloads with real handles. Has its own random stream.
    pub(crate) handles: bool,
    /// Whether these workloads use all kinds of resources. Has its own random stream.
    pub(crate) current: bool,
}

impl Demand {
    fn draw(seed: u64, clients: usize, session: Time) -> Demand {
        let mut r = Random::stream(seed, Component::Demand, 0);
        let calm = r.chance(0.4);
        let role = |r: &mut Random| {
            let kind = r.below(20);
            ClientRole {
                writes: matches!(kind, 0..=5 | 15..),
                contends: matches!(kind, 6..=11 | 15..),
                watches: matches!(kind, 12..),
                slow: r.chance(0.3),
            }
        };
        let outbox =
            [(10_000, 16 << 20), (10_000, 16 << 20), (200, 16 << 20), (10_000, 4 << 10), (12, 1 << 20)];
        Demand {
            roles: (0..clients).map(|_| role(&mut r)).collect(),
            locks: r.range(1, 2),
            hold: r.scale(20 * MILLISECOND, 2 * session),
            wait: r.scale(50 * MILLISECOND, 3 * session),
            deletes: r.pick(&[0.0, 0.0, 0.0, 0.01]).unwrap_or(0.0),
            calm,
            outbox: r.pick(&outbox).unwrap_or(outbox[0]),
            handles: Random::stream(seed, Component::Application, u64::MAX).chance(0.5),
            current: Random::stream(seed, Component::Application, u64::MAX - 1).chance(0.7),
        }
    }

    /// Visitors check all resources after the faults. They watch nothing, because a session with too many
    /// events can be given up.
    pub(crate) fn role(&self, client: usize) -> ClientRole {
        let visitor = ClientRole { writes: true, contends: true, watches: false, slow: false };
        self.roles.get(client).copied().unwrap_or(visitor)
    }

    pub(crate) fn is_visitor(&self, client: usize) -> bool {
        client >= self.roles.len()
    }
}

impl Settings {
    pub(crate) fn draw(seed: u64, profile: Profile) -> Settings {
        let mut r = Random::stream(seed, Component::Settings, 0);
        let servers = r.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 5, 6, 7]).unwrap_or(3);
        let heartbeat = r.range(20, 60) * MILLISECOND;
        let shortest = heartbeat * r.range(4, 8);
        let longest = shortest + r.range(shortest / 2, shortest);
        let append_bytes = r.pick(&[1 << 20, 1 << 20, 16 << 10, 1_024, 200]).unwrap_or(1 << 20);
        let value_bytes = r.pick(&[8, 16, 64, 256, 900]).unwrap_or(16);
        let snapshot_log_bytes = match r.below(4) {
            0 => 64 << 20,
            1 => r.scale(64 << 10, 512 << 10),
            _ => r.scale(2 << 10, 32 << 10),
        };
        let session = r.scale(200, 3_000) * MILLISECOND;
        let largest_segment = if r.chance(0.5) { 16 << 10 } else { 1 << 20 };
        let client_window = r.pick(&[2, 4, 16, 1_024]).unwrap_or(16);
        let clients = if profile == Profile::Full { r.range(1, 6) as usize } else { 0 };
        let demand = Demand::draw(seed, clients, session);
        let mut leases = Random::stream(seed, Component::Lease, 1);
        let promise = if leases.chance(0.3) { leases.range(shortest / 3, shortest) / 1_000 } else { 0 };
        let calm = demand.calm && profile == Profile::Full;
        let shortest_session = if calm { session.max(2_500 * MILLISECOND) } else { session };
        let versions = InitialVersions::draw(seed, profile);
        let mut grants = Random::stream(seed, Component::Grant, 0);
        let limit = (grants.chance(0.4) && !calm).then(|| grants.scale(MIN_GRANTED, shortest_session));
        let mut settings = Settings {
            servers,
            clients,
            heartbeat: Duration::from_micros(heartbeat),
            election_timeout: (Duration::from_micros(shortest), Duration::from_micros(longest)),
            append_bytes,
            appends_in_flight: r.pick(&[1, 2, 8, 64]).unwrap_or(8) as usize,
            snapshot_chunk_bytes: r.pick(&[64, 512, 4_096, 1 << 20]).unwrap_or(4_096) as usize,
            log_memory_bytes: r.pick(&[64 << 20, 256 << 10, 16 << 10, 4 << 10]).unwrap_or(64 << 20),
            snapshot_log_bytes,
            segment_bytes: r.scale(4 << 10, largest_segment),
            server_sessions: r.pick(&[3, 64, 65_536, 65_536]).unwrap_or(64) as usize,
            server_window: 64 + client_window,
            command_bytes: r.pick(&[1 << 20, 1 << 20, 600]).unwrap_or(1 << 20) as usize,
            client_window,
            waiting_bytes: Random::stream(seed, Component::Waiting, 0).pick(&[0, 1_000, 8_000]).unwrap_or(0),
            session_timeout: (shortest_session, shortest_session * r.range(1, 3)),
            longest_granted: limit.unwrap_or(MAX_GRANTED),
            read_wait: Duration::from_micros(r.scale(100, 3_000) * MILLISECOND),
            handshake_timeout: Duration::from_micros(r.range(300, 2_000) * MILLISECOND),
            think: r.scale(20, 250) * MILLISECOND,
            burst: r.pick(&[1, 1, 2, 6]).unwrap_or(1),
            keys: r.pick(&[1, 3, 12, 40]).unwrap_or(3),
            value_bytes,
            patience: r.pick(&[None, Some(500 * MILLISECOND), Some(3 * SECOND)]).flatten(),
            latency: (r.range(20, 300), r.scale(20, 3_000)),
            disk_latency: (r.range(20, 200), r.scale(50, 4_000)),
            batch: r.pick(&[0, 0, 100, 1_000]).unwrap_or(0),
            padding: r.pick(&[0, 0, 3_000, 20_000]).unwrap_or(0) as usize,
            promise: Duration::from_millis(promise),
            reckless: Random::stream(seed, Component::Corruption, 0).chance(RECKLESS),
            additions: Additions::draw(seed, &versions),
            versions,
            demand,
            operator: OperatorSettings::draw(seed),
            program: None,
        };
        settings.additions.crowd = crowd::draw(seed, &settings);
        settings
    }

    /// The kinds of the shared map and locks.
    pub(crate) fn kinds(&self) -> Kinds {
        if self.additions.current_kinds { Kinds::Current } else { Kinds::Legacy }
    }

    /// Mean time for one disk task and this number of messages, one after the other.
    pub(crate) fn write_time(&self, messages: u64) -> Time {
        messages * (self.latency.0 + self.latency.1) + self.disk_latency.0 + self.disk_latency.1
    }

    /// Time after which a server regards a call of a resource as hung.
    pub(crate) fn resource_timeout(&self) -> Time {
        3 * self.longest_election().max(self.session_timeout.1)
    }

    /// The longest election timeout on a slow clock.
    pub(crate) fn longest_election(&self) -> Time {
        self.election_timeout.1.as_micros() as Time * 21 / 20
    }
}

/// Behaviour of the operator in a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OperatorSettings {
    /// Number of servers that can be added.
    pub(crate) spares: usize,
    /// Mean time between two requests. Zero if there are none.
    pub(crate) mean: Time,
}

impl OperatorSettings {
    pub(crate) fn draw(seed: u64) -> OperatorSettings {
        let mut r = Random::stream(seed, Component::Operator, 0);
        if r.chance(0.4) {
            return OperatorSettings { spares: 0, mean: 0 };
        }
        OperatorSettings { spares: r.range(1, 3) as usize, mean: r.scale(100, 3_000) * MILLISECOND }
    }
}
