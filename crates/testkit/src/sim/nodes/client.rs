//! A simulated client, which wraps the real client core.
//!
//! `workload::requests` decides which requests the client sends, and `checks::client_results` checks the
//! results.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use atomix_coordination::legacy::lock::op::Acquire;
use atomix_protocol::client::Consistency;
use atomix_protocol::introduction::Introduction;
use atomix_protocol::{
    Address, ClientId, Index, InstanceId, LinkId, LocalTime, Sequence, SessionId, SessionKey,
};
use atomix_resource::{Operation, Session};
use atomix_session::core::{Core, Input, Options};
use atomix_session::{SessionEnd, SharedCore};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::clock::{Clock, Timer};
use crate::sim::history::session_model::{Model, SessionRecord};
use crate::sim::nodes::server::server_at;
use crate::sim::run::coverage::{Coverage, Situation};
use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::{ClientRole, DRIFT, Settings, Time};
use crate::sim::workload::application::{self, Application, ClientClock, RecordingSession};
use crate::sim::workload::contender::Contender;
use crate::sim::workload::crowd;
use crate::sim::workload::operation::{Command, Handle, Purpose, SharedResource};
use crate::sim::workload::programs::SharedResults;
use crate::sim::workload::watcher::Watcher;

/// A query in progress.
#[derive(Clone, Debug)]
pub(crate) struct PendingQuery {
    pub(crate) place: SharedResource,
    pub(crate) query: Bytes,
    pub(crate) consistency: Consistency,
    /// The highest index that any client had learned when the query began.
    pub(crate) completed: Index,
    /// The last earlier command of the session.
    pub(crate) after: Sequence,
    /// Whether later results wait for this one. They don't beyond their deadlines, if the query has none.
    pub(crate) is_ordered: bool,
}

/// A command in progress.
#[derive(Clone, Debug)]
pub(crate) struct PendingCommand {
    pub(crate) command: Command,
    /// The last committed index when the client submitted the command.
    pub(crate) committed: Index,
}

/// State of a client that ends with its session.
#[derive(Default)]
pub(crate) struct ClientSession {
    /// `None` until the session is open.
    pub(crate) id: Option<SessionId>,
    pub(crate) inbox: VecDeque<Input>,
    pub(crate) timer: Timer,
    pub(crate) handles: BTreeMap<SharedResource, Handle>,
    /// The resource of each opened instance.
    pub(crate) instances: BTreeMap<InstanceId, SharedResource>,
    pub(crate) commands: BTreeMap<Sequence, PendingCommand>,
    pub(crate) last_submitted: Sequence,
    pub(crate) queries: BTreeMap<u64, PendingQuery>,
    /// Completed queries.
    pub(crate) answered: BTreeSet<u64>,
    /// The highest index of a reply, an answer or an event.
    pub(crate) observed: Index,
    /// Number of received events.
    pub(crate) told: usize,
    pub(crate) deduplicated: u64,
    /// Whether the session was open when the servers were restored from a backup.
    pub(crate) outlived: bool,
    /// Whether the client had seen a later state than that of the backup.
    pub(crate) ahead: bool,
    /// The server that the client reads from, if it has chosen one.
    pub(crate) reads_from: Option<usize>,
    /// The connections that the client marked as spares, and hasn't used yet.
    pub(crate) spares: BTreeSet<LinkId>,
}

impl ClientSession {
    /// Records a command that the client core has accepted.
    pub(crate) fn submitted(&mut self, sequence: Sequence, command: Command, model: &mut Model) {
        if let Some(session) = self.id {
            model.submitted.insert((session, sequence), command.body.clone());
        }
        self.last_submitted = self.last_submitted.max(sequence);
        self.commands.insert(sequence, PendingCommand { command, committed: model.applied });
    }
}

/// One client and its users.
pub(crate) struct Client {
    pub(crate) number: usize,
    pub(crate) core: Option<Arc<SharedCore>>,
    pub(crate) session: ClientSession,
    pub(crate) clock: Clock,
    /// The time that the client core, the users and the handles read.
    pub(crate) shown: Arc<ClientClock>,
    /// Workloads with real handles in the same session.
    pub(crate) application: Option<Application>,
    /// The workloads between two sessions, if they continue in the next.
    survivor: Option<Application>,
    pub(crate) epoch: u32,
    pub(crate) paused: u32,
    /// Whether the users begin new operations.
    pub(crate) active: bool,
    /// Whether the client has left for good.
    pub(crate) retired: bool,
    /// The last session of which the client has learned that it is expelled, and its validity at that time. A
    /// program may still rely on that validity.
    pub(crate) expelled: Option<(SessionId, LocalTime)>,
    pub(crate) contender: Contender,
    pub(crate) watcher: Watcher,
    name: ClientId,
    /// Whether the client takes a new id at each start.
    pub(crate) renames: bool,
    pub(crate) role: ClientRole,
    /// Whether the client belongs to the [`crowd`].
    pub(crate) is_idle: bool,
    /// Tag of the last written value.
    pub(crate) tag: u64,
    pub(crate) random: Random,
}

/// State that all clients and their checks share.
pub(crate) struct ClientContext<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) model: &'a mut Model,
    pub(crate) coverage: &'a mut Coverage,
    pub(crate) results: &'a Arc<Mutex<SharedResults>>,
    /// The highest index that any client has learned.
    pub(crate) completed: &'a mut Index,
    /// Whether faults still happen.
    pub(crate) faults_on: bool,
    /// The time on the clock of the client that acts.
    pub(crate) now: LocalTime,
}

impl Client {
    pub(crate) fn new(seed: u64, number: usize, clock: Clock, settings: &Settings) -> Self {
        let mut random = Random::stream(seed, Component::Client, number as u64);
        let is_idle = settings.crowd().contains(&number);
        let role = if is_idle { ClientRole::default() } else { settings.demand.role(number) };
        Client {
            number,
            core: None,
            session: ClientSession::default(),
            clock,
            shown: Arc::default(),
            application: None,
            survivor: None,
            epoch: 0,
            paused: 0,
            active: true,
            retired: false,
            expelled: None,
            contender: Contender::new(seed, number),
            watcher: Watcher::new(seed, number, role.slow),
            name: ClientId(random.token()),
            renames: random.chance(0.5),
            role,
            is_idle,
            tag: (number as u64) << 32,
            random,
        }
    }

    /// Reads from the client core, if the process runs.
    pub(crate) fn ask_core<T>(&self, read: impl FnOnce(&Core) -> T) -> Option<T> {
        Some(self.core.as_ref()?.with(|core| read(core)))
    }

    /// Whether the process sends no introduction, which is true for a third of them.
    fn omits_introduction(&self) -> bool {
        self.name.0.is_multiple_of(3)
    }

    /// The model's record of the client's session.
    pub(crate) fn record<'a>(&self, model: &'a Model) -> Option<&'a SessionRecord> {
        model.sessions.get(&self.session.id?)
    }

    /// Starts the process, or opens its next session.
    pub(crate) fn start(&mut self, now: LocalTime, settings: &Settings, servers: Vec<Address>) {
        let survivor = self.survivor.take();
        self.stop();
        self.survivor = survivor;
        if self.renames {
            self.name = ClientId(self.random.token());
        }
        let (low, high) =
            if self.is_idle { (crowd::TIMEOUT, crowd::TIMEOUT) } else { settings.session_timeout };
        let read_from = servers.get(self.random.below(2 * servers.len() as u64) as usize).cloned();
        let read_from = read_from.filter(|_| !self.is_idle);
        self.session.reads_from = read_from.as_ref().and_then(server_at);
        let options = Options {
            client: self.name,
            key: SessionKey(self.random.token()),
            attempt: self.random.next(),
            servers,
            session_timeout: Duration::from_micros(self.random.range(low, high)),
            connect_timeout: Duration::from_micros(self.random.range(200_000, 1_000_000)),
            handshake_timeout: settings.handshake_timeout,
            window: settings.client_window,
            reserve: 4,
            command_bytes: 1 << 20,
            clock_drift: DRIFT,
            read_from,
            cluster: None,
        };
        self.shown.set(now);
        let core = Core::new(options, self.random.next(), now).with_waiting_bytes(settings.waiting_bytes);
        let mut introduction = Introduction::default();
        introduction.label = self.name.0.to_string();
        let core = if self.omits_introduction() { core } else { core.with_introduction(&introduction) };
        let patience = settings.patience.map(Duration::from_micros);
        self.core = Some(SharedCore::new(core, self.shown.clone(), patience));
    }

    /// Stops the process. It loses all its state.
    pub(crate) fn stop(&mut self) {
        if let Some(core) = self.core.take() {
            core.abandon();
        }
        self.application = None;
        self.survivor = None;
        self.session = ClientSession::default();
        self.epoch += 1;
        self.contender.forget();
        self.watcher.forget();
    }

    /// The session has ended. Returns `false` if the program must drop its guards before the next session can
    /// open.
    pub(crate) fn ends_session(&mut self) -> bool {
        use SessionEnd::{EndedByOperator, Expired, RevocationIgnored};
        let end = self.ask_core(Core::end).flatten();
        let recovers =
            matches!(end, Some(Expired | EndedByOperator | RevocationIgnored)) && !self.session.outlived;
        if recovers && self.application.as_ref().is_some_and(Application::delays_recovery) {
            return false;
        }
        let program = self.application.take_if(|_| recovers);
        self.stop();
        self.survivor = program.filter(|program| program.sessions.is_some());
        true
    }

    /// All servers were restored to the state at `applied`.
    pub(crate) fn outlive(&mut self, applied: Index) {
        self.expelled = None;
        self.session.outlived = self.session.id.is_some() && !self.is_over();
        self.session.ahead = self.session.outlived && applied < self.session.observed;
        for submitted in self.session.commands.values_mut() {
            submitted.committed = submitted.committed.min(applied);
        }
    }

    /// Whether the session is still open and has seen a later state than the servers have.
    pub(crate) fn is_ahead(&self) -> bool {
        self.session.ahead && !self.is_over()
    }

    /// The resources that the users want to open.
    pub(crate) fn places(&self, settings: &Settings) -> Vec<SharedResource> {
        let map = self.role.writes || self.role.watches;
        let locks = if self.role.contends { settings.demand.locks } else { 0 };
        map.then_some(SharedResource::Map).into_iter().chain((0..locks).map(SharedResource::Lock)).collect()
    }

    /// Whether all these resources are open.
    pub(crate) fn is_ready(&self, settings: &Settings) -> bool {
        self.places(settings).iter().all(|place| self.session.handles.contains_key(place))
    }

    /// Whether the session has ended.
    pub(crate) fn is_over(&self) -> bool {
        self.ask_core(Core::state).is_none_or(|state| state.is_final())
    }

    /// Number of operations in progress.
    pub(crate) fn outstanding(&self) -> usize {
        self.session.commands.len() + self.session.queries.len()
    }

    /// Draws the pause until the next operation.
    pub(crate) fn think(&mut self, settings: &Settings) -> Time {
        self.random.exponential(if self.is_idle { crowd::THINK } else { settings.think }) + 1
    }

    /// The session is open. Starts the workloads or continues them.
    pub(crate) fn begin_application(&mut self, seed: u64, context: &mut ClientContext<'_>) -> Check {
        let (Some(core), Some(session)) = (&self.core, self.session.id) else { return Ok(()) };
        let line = || RecordingSession::new(session, core.clone());
        if let Some(program) = self.survivor.take() {
            context.coverage.count(Situation::ClientRecovered, 1);
            return self.application.insert(program).recover(line());
        }
        // Visitors get no events, because a session with too many events can be given up.
        let runs = context.settings.demand.handles && !context.settings.demand.is_visitor(self.number);
        let seed = application::seed_of(seed, self.number, session.0).filter(|_| runs);
        self.application = seed.map(|seed| Application::new(seed, line(), context));
        Ok(())
    }

    /// Polls the workloads.
    pub(crate) fn run_application(&mut self, model: &mut Model) -> Check {
        let Some(application) = &mut self.application else { return Ok(()) };
        for (query, outcome) in application.line.take_answered() {
            model.check_answer(Invariant::Linearizability, application.line.id(), &query, &outcome)?;
        }
        application.run(self.active)
    }

    /// Passes the commands of the workloads to the checks. Returns whether there were any.
    pub(crate) fn note_submitted(&mut self, model: &mut Model) -> bool {
        let Some(application) = &mut self.application else { return false };
        let submitted = std::mem::take(&mut *application.line.submitted.lock());
        let any = !submitted.is_empty();
        for (sequence, body) in submitted {
            let purpose = Purpose::of_workload(&body, &self.session.instances);
            if purpose == Purpose::WorkloadLock(Acquire::NUMBER) {
                application.contenders.push(sequence);
            }
            self.session.submitted(sequence, Command { purpose, to: None, body }, model);
        }
        any
    }

    /// Closes the session.
    pub(crate) fn close(&mut self) {
        self.active = false;
        self.retired = true;
        self.contender.forget();
        if let Some(application) = &mut self.application {
            application.leave();
        }
        if let Some(core) = &self.core {
            core.close();
        }
    }
}
