//! A simulated server, which consists of its current process and everything that survives a crash, such as
//! its disk.

use std::collections::VecDeque;
use std::time::Duration;

use atomix_engine::{
    Engine, Input as EngineInput, RecoveredLog, ScrubPace, StateLoader, Stats as EngineStats,
};
use atomix_protocol::MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::feature::Feature;
use atomix_protocol::upgrade::Hold;
use atomix_protocol::{
    Address, BootNonce, ClusterId, Configuration, EntryNumber, Incarnation, Index, LocalTime, Member,
    MemberKind, ServerId,
};
use atomix_raft::{Input as RaftInput, Raft, Recovered, Role, Stats as RaftStats};

use crate::sim::checks::damage_repair::ScrubRecord;
use crate::sim::devices::clock::{Clock, Timer};
use crate::sim::devices::disk::SimDisk;
use crate::sim::devices::network::Reach;
use crate::sim::faults::server_state::{DiskDamage, ForeignDirectory, PlannedCrash, ServerFaults};
use crate::sim::nodes::iterations::SlowCall;
use crate::sim::nodes::raft_only::RaftOnly;
use crate::sim::nodes::storage_threads::{DiskContent, Threads};
use crate::sim::nodes::versions::Version;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::{Additions, MIN_GRANTED, Settings, Time};
use crate::succession::has_quorum;

/// An input of a server.
#[derive(Debug)]
pub(crate) enum Input {
    /// An input that whole servers have too.
    Common(EngineInput),
    /// An input for Raft without a whole server.
    Raft(RaftInput),
}

/// The code under test.
pub(crate) enum Machine {
    Full(Box<Engine>),
    Core(Box<RaftOnly>),
}

/// A running process.
pub(crate) struct Process {
    pub(crate) machine: Machine,
    pub(crate) threads: Threads,
    pub(crate) timer: Timer,
    /// Whether the server is scheduled to read its inbox.
    pub(crate) wake: bool,
    /// The call that has the replicated state.
    pub(crate) call: Option<SlowCall>,
    /// Number of slow calls so far.
    pub(crate) calls: u64,
    pub(crate) raft_stats: RaftStats,
    pub(crate) engine_stats: EngineStats,
}

/// A server. Its process is `None` while it is down.
pub(crate) struct Server {
    seed: u64,
    pub(crate) number: usize,
    /// Number of moves to another address.
    pub(crate) moves: u32,
    /// Addresses of all servers at the last start.
    pub(crate) list: Vec<Address>,
    pub(crate) disk: SimDisk,
    pub(crate) clock: Clock,
    /// Number of starts.
    pub(crate) epoch: u32,
    pub(crate) process: Option<Process>,
    pub(crate) reach: Reach,
    pub(crate) inbox: VecDeque<Input>,
    /// Number of faults that pause the process.
    pub(crate) paused: u32,
    /// Time of the clock and true time when the process was paused, until its next step.
    pub(crate) asleep: Option<(LocalTime, Time)>,
    /// Set if the last iteration began with a call that had returned just before a pause: the last entry that
    /// the server stamped before the pause, and the true time of that.
    pub(crate) stamped_before_pause: Option<(Index, Time)>,
    /// Number of faults that stop the disk.
    pub(crate) hung: u32,
    /// Slowdown factor of the disk.
    pub(crate) slower: u64,
    pub(crate) wiped: bool,
    /// Version of the running process, or of the next one.
    pub(crate) version: Version,
    /// Incarnation of the data directory. Whole servers draw their own.
    pub(crate) incarnation: Incarnation,
    /// First configuration of a server that joins without a whole engine. Durable.
    pub(crate) given: Option<Configuration>,
    /// The configuration change in progress when the last process ended. Other servers may still receive it.
    pub(crate) left_behind: Option<Configuration>,
    /// Last known id with this data directory.
    pub(crate) id: Option<ServerId>,
    /// Whether the server must ask to join. Founders with their data need not.
    pub(crate) joins: bool,
    /// Whether it was receiving a snapshot at its last step.
    pub(crate) receives: bool,
    /// A planned crash during a write.
    pub(crate) armed: Option<PlannedCrash>,
    /// Decides whether the next start is interrupted.
    pub(crate) rising: Option<Random>,
    pub(crate) faults: ServerFaults,

    pub(crate) damage: DiskDamage,
    /// Whether the disk was restored from a backup, and the server hasn't acknowledged that yet.
    pub(crate) restored: bool,
    /// Set while the server has the data directory of another cluster.
    pub(crate) foreign: Option<ForeignDirectory>,
    boot: Random,
}

pub(crate) fn address_of(server: usize) -> Address {
    Address::new(format!("s{}", server + 1))
}

/// The server that has or had this address.
pub(crate) fn server_at(address: &Address) -> Option<usize> {
    place_of(address).map(|(server, _)| server)
}

/// The server with this address, and its number of moves at that time.
pub(crate) fn place_of(address: &Address) -> Option<(usize, u32)> {
    let name = address.as_str().strip_prefix('s')?;
    let (number, moves) = name.split_once('.').unwrap_or((name, "0"));
    Some((number.parse::<usize>().ok()?.checked_sub(1)?, moves.parse().ok()?))
}

impl Server {
    pub(crate) fn new(seed: u64, number: usize, clock: Clock, settings: &Settings) -> Self {
        let founder = number < settings.servers;
        Server {
            seed,
            number,
            list: (0..settings.servers + settings.operator.spares).map(address_of).collect(),
            clock,
            slower: 1,
            version: settings.versions.of(number),
            incarnation: Incarnation(number as u128 + 1),
            given: founder.then(|| configuration(settings.servers)),
            joins: !founder,
            boot: Random::stream(seed, Component::Boot, number as u64),
            moves: 0,
            disk: SimDisk::default(),
            epoch: 0,
            process: None,
            reach: Reach::default(),
            inbox: VecDeque::new(),
            paused: 0,
            asleep: None,
            stamped_before_pause: None,
            hung: 0,
            wiped: false,
            left_behind: None,
            id: None,
            receives: false,
            armed: None,
            rising: None,
            faults: ServerFaults::default(),

            damage: DiskDamage::default(),
            restored: false,
            foreign: None,
        }
    }

    /// Starts the process.
    pub(crate) fn start(
        &mut self,
        now: Time,
        profile: Profile,
        settings: &Settings,
        mut threads: Threads,
        found: DiskContent,
    ) -> Result<(), String> {
        threads.reports_damage = profile == Profile::Full;
        self.damage.scrub = ScrubRecord::default();
        let local = self.clock.read(now);
        let machine = match profile {
            Profile::Full => Machine::Full(Box::new(self.new_engine(local, settings, found)?)),
            Profile::Core => match self.new_raft_only(local, settings, found) {
                Some(host) => Machine::Core(Box::new(host)),
                // The server waits for a configuration that contains it.
                None => return Ok(()),
            },
        };
        self.epoch += 1;
        self.reach = Reach::Up;
        self.inbox.clear();
        self.asleep = None;

        self.process = Some(Process {
            machine,
            threads,
            timer: Timer::default(),
            wake: false,
            call: None,
            calls: 0,
            raft_stats: RaftStats::default(),
            engine_stats: EngineStats::default(),
        });
        Ok(())
    }

    fn raft_config(settings: &Settings) -> atomix_raft::Config {
        // Usually the log keeps no tail, so that followers need snapshots.
        let keeps_tail = settings.snapshot_log_bytes.is_multiple_of(4);
        atomix_raft::Config {
            heartbeat: settings.heartbeat,
            election_timeout: settings.election_timeout,
            append_bytes: settings.append_bytes,
            appends_in_flight: settings.appends_in_flight,
            append_bytes_in_flight: 8 << 20,
            snapshot_chunk_bytes: settings.snapshot_chunk_bytes,
            snapshot_bytes_in_flight: 4 * settings.snapshot_chunk_bytes as u64,
            log_tail_bytes: if keeps_tail { settings.snapshot_log_bytes / 4 } else { 0 },
            log_memory_bytes: settings.log_memory_bytes,
            promise: settings.promise,
            ..atomix_raft::Config::default()
        }
    }

    fn new_engine(
        &mut self,
        now: LocalTime,
        settings: &Settings,
        found: DiskContent,
    ) -> Result<Engine, String> {
        // After a move, the operator lists all servers.
        let has_moved = |address: &Address| place_of(address).is_some_and(|(_, moves)| moves > 0);
        let lists_all = self.id.is_some() && self.list.iter().any(has_moved);
        let listed = if lists_all { self.list.len() } else { settings.servers };
        let mut options = atomix_engine::Options::new(self.address(), self.list[..listed].to_vec());
        if self.joins {
            options.join = self.list.iter().filter(|address| **address != self.address()).cloned().collect();
            options.bootstrap = Vec::new();
            options.kind = wanted(self.seed, self.number);
        }
        options.raft = Self::raft_config(settings);
        options.handshake_timeout = settings.handshake_timeout;
        options.program = u64::from(self.version.map) << 16 | u64::from(self.version.lock) | 1 << 32;
        options.probe_interval = Some(4 * settings.election_timeout.1);
        let election = settings.election_timeout.1;
        options.scrub = Some(ScrubPace { bytes: 256 << 10, interval: election / 16, pause: 6 * election });
        let Additions {
            marks, upgrade_hold, compare_interval, event_bytes_per_iteration, clock_number, ..
        } = settings.additions;
        if event_bytes_per_iteration > 0 {
            options.event_bytes_per_iteration = event_bytes_per_iteration;
        }
        options.resource_timeout = Duration::from_micros(settings.resource_timeout());
        options.hold = (upgrade_hold > 0).then(|| Hold::For(Duration::from_micros(upgrade_hold)));
        options.compare_interval = (compare_interval > 0).then(|| Duration::from_micros(compare_interval));
        options.read_wait = settings.read_wait;
        options.session_timeouts =
            (Duration::from_micros(MIN_GRANTED), Duration::from_micros(settings.longest_granted));
        options.sessions = settings.server_sessions;
        options.window = settings.server_window;
        (options.outbox_events, options.outbox_bytes) = settings.demand.outbox;
        options.command_bytes = settings.command_bytes;
        options.snapshot_log_bytes = self.faults.snapshot_bytes(settings.snapshot_log_bytes);
        options.fresh_incarnation = Incarnation(self.boot.token());
        options.fresh_cluster = ClusterId(self.boot.token());
        options.clock_number = (clock_number > 0).then_some((EntryNumber(clock_number), now));
        options.boot_nonce = BootNonce(self.boot.next());
        options.seed = self.boot.next();
        // In every other process, all entries but the last stay on the disk, as those of a long log do.
        let mut log = RecoveredLog::new(if self.epoch.is_multiple_of(2) { 0 } else { u64::MAX });
        found.entries.into_iter().for_each(|entry| log.push(entry));
        let (older, entries) = log.finish();
        // A real server acknowledges a copy without data when it opens its storage.
        self.restored &= found.recovered.snapshot.is_some() || !entries.is_empty();
        let recovered = atomix_engine::Recovered {
            identity: found.recovered.identity,
            hard_state: found.recovered.hard_state,
            configuration: found.recovered.configuration,
            repair_until: found.recovered.abstention,
            damage: found.recovered.damage.clone(),
            may_be_a_copy: self.restored,
            snapshot: found.recovered.snapshot,
            older,
            entries,
        };
        let register = settings.program.as_ref().map(|program| program.register);
        let registry = self.version.registry(register).as_of(Feature::Mark.name(), marks.into());
        let registry = if clock_number > 0 { registry } else { registry.as_of(Feature::Skips.name(), 0) };
        let loader = StateLoader::new(Box::new(registry));
        let state = match &found.snapshot {
            Some(bytes) => loader.read(&mut &bytes[..], bytes.len() as u64),
            None => loader.empty(),
        };
        Engine::new(options, recovered, state, now).map_err(|error| error.to_string())
    }

    fn new_raft_only(&mut self, now: LocalTime, settings: &Settings, found: DiskContent) -> Option<RaftOnly> {
        let atomix_storage::Recovered { configuration, hard_state, snapshot, abstention, .. } =
            found.recovered;
        let configuration = configuration.or_else(|| self.given.clone())?;
        let id = configuration.member_by_incarnation(self.incarnation)?.id;
        let recovered = Recovered { hard_state, configuration, snapshot, entries: found.entries, abstention };
        let snapshot_log_bytes = self.faults.snapshot_bytes(settings.snapshot_log_bytes);
        let raft = Raft::new(Self::raft_config(settings), id, recovered, self.boot.next(), now);
        Some(RaftOnly::new(raft, found.snapshot.as_ref(), snapshot_log_bytes, settings.padding))
    }

    /// Current address.
    pub(crate) fn address(&self) -> Address {
        match self.moves {
            0 => address_of(self.number),
            moves => Address::new(format!("{}.{moves}", address_of(self.number))),
        }
    }

    /// Whether other servers reach this one at `address`, which it has or had. Every other move is only a new
    /// name, so the previous address still works until the next move.
    pub(crate) fn is_reached_at(&self, address: &Address) -> bool {
        let is_renamed = (self.seed ^ self.number as u64 ^ u64::from(self.moves)) & 1 == 1;
        place_of(address)
            .is_some_and(|(_, moves)| moves == self.moves || (is_renamed && moves + 1 == self.moves))
    }

    /// Whether the server was ever started.
    pub(crate) fn has_begun(&self) -> bool {
        !self.joins || self.epoch > 0 || self.given.is_some()
    }

    /// Empties the data directory. From now on this is a new server.
    pub(crate) fn wipe(&mut self) {
        self.disk = SimDisk::default();
        self.damage = DiskDamage::default();
        self.foreign = None;
        self.wiped = true;
        self.incarnation = Incarnation(self.boot.token());
        self.given = None;
        self.id = None;
        self.receives = false;
        self.joins = true;
    }

    /// The process has ended.
    pub(crate) fn stop(&mut self, reach: Reach) {
        let changing = self.raft().filter(|raft| raft.is_change_pending());
        self.left_behind = changing.map(|raft| raft.configuration().clone());
        self.process = None;
        self.inbox.clear();
        self.reach = reach;
    }

    pub(crate) fn raft(&self) -> Option<&Raft> {
        if self.foreign.is_some() { None } else { self.process.as_ref()?.machine.raft() }
    }

    /// The engine of a running whole server.
    pub(crate) fn engine(&self) -> Option<&Engine> {
        if let Machine::Full(engine) = &self.process.as_ref()?.machine { Some(engine) } else { None }
    }

    /// The same, unless a call has its state.
    pub(crate) fn engine_with_state(&self) -> Option<&Engine> {
        self.engine().filter(|engine| !engine.is_lent())
    }

    pub(crate) fn machine_mut(&mut self) -> Option<&mut Machine> {
        self.process.as_mut().map(|process| &mut process.machine)
    }

    /// Whether the server leads and has committed an entry of its term.
    pub(crate) fn is_established(&self) -> bool {
        self.raft().is_some_and(|raft| raft.role() == Role::Leader && raft.is_established())
    }

    /// The configuration in use, unless the server has the data of another cluster.
    pub(crate) fn configuration(&self) -> Option<&Configuration> {
        self.raft().map(Raft::configuration)
    }

    /// Whether the server is a quorum by itself.
    pub(crate) fn decides_alone(&self) -> bool {
        self.configuration().is_some_and(|used| has_quorum(used, |member| Some(member.id) == self.id))
    }

    /// Whether the process of this start still exists.
    pub(crate) fn lives(&self, epoch: u32) -> bool {
        self.epoch == epoch && self.process.is_some()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some() && self.paused == 0
    }
}

/// Draws the role that a joining server requests. Most request to be voters.
fn wanted(seed: u64, number: usize) -> MemberKind {
    let mut random = Random::stream(seed, Component::Operator, number as u64 + 1);
    [Voter, Voter, Voter, Learner, Reserve][random.below(5) as usize]
}

/// The initial configuration.
pub(crate) fn configuration(servers: usize) -> Configuration {
    let member = |server: usize| Member {
        id: id_of(server),
        incarnation: Incarnation(server as u128 + 1),
        peer_address: address_of(server),
        client_address: address_of(server),
        kind: Voter,
        priority: 0,
    };
    let members = (0..servers).map(member).collect();
    let next_server_id = servers as u64 + 1;
    Configuration { cluster: ClusterId(1), members, next_server_id, ..Configuration::default() }
}

impl Machine {
    pub(crate) fn raft(&self) -> Option<&Raft> {
        match self {
            Machine::Full(engine) => engine.raft(),
            Machine::Core(host) => Some(&host.raft),
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<LocalTime> {
        match self {
            Machine::Full(engine) => engine.next_deadline(),
            Machine::Core(host) => host.raft.next_deadline(),
        }
    }
}

/// Id of a founding server.
pub(crate) fn id_of(server: usize) -> ServerId {
    ServerId(server as u64 + 1)
}
