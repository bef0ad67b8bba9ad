//! A `tracing` subscriber that records the events of all simulated processes in the timeline.
//!
//! The simulator also tracks the leader, the voters and the open sessions by watching Atomix's own events.
//!
//! If you reword one of the log messages that this module matches on, you must update it here too.

use std::fmt::{self, Write};

use tracing::field::{Field, Visit};
use tracing::span::Id;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::{LookupSpan, Registry};

use crate::Source;
use crate::heap;
use crate::shared::{ProcessId, State, state};

/// The Atomix crates that emit `tracing` events.
const LIBRARY: [&str; 7] = [
    "atomix",
    "atomix_client",
    "atomix_messaging",
    "atomix_server",
    "atomix_storage_file",
    "atomix_transport",
    "atomix_transport_tls",
];
/// The `tracing` target that reports new sessions. We exempt it from the level filter, which would otherwise
/// drop its `DEBUG` events.
const OPENS_SESSIONS: &str = "atomix_client::attempt";

/// Returns a subscriber that records the program's events up to `level`, and Atomix's events up to `INFO`.
pub(crate) fn dispatch(level: Level) -> Dispatch {
    Dispatch::new(Registry::default().with(Timeline { level }))
}

struct Timeline {
    level: Level,
}

fn is_library(metadata: &Metadata<'_>) -> bool {
    metadata.target().split("::").next().is_some_and(|name| LIBRARY.contains(&name))
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Timeline {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.wants(metadata)
    }

    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> tracing::subscriber::Interest {
        use tracing::subscriber::Interest;
        if self.wants(metadata) { Interest::always() } else { Interest::never() }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        // Format the event before locking the state, because formatting can run the program's code.
        let mut fields = Fields::default();
        event.record(&mut fields);
        let spans = context.event_scope(event).into_iter().flat_map(|scope| scope.from_root());
        let spans: String = spans.map(|span| format!("{}: ", span.name())).collect();
        let mut state = state();
        let pid = state.current;
        if state.runs_dead_code() {
            return;
        }
        let source = if is_library(event.metadata()) { Source::Library } else { Source::Program };
        let line = || format!("{spans}{}{}", fields.message, fields.others);
        heap::uncounted(|| state.say(pid.map(|pid| pid.machine), source, line()));
        if let (Source::Library, Some(pid)) = (source, pid) {
            state.learn(pid, &fields);
        }
    }

    fn on_enter(&self, id: &Id, context: Context<'_, S>) {
        state().journal.spans.extend(context.metadata(id).map(Metadata::name));
    }

    fn on_exit(&self, _: &Id, _: Context<'_, S>) {
        state().journal.spans.pop();
    }
}

impl Timeline {
    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        let max = if is_library(metadata) { Level::INFO } else { self.level };
        *metadata.level() <= max || metadata.target() == OPENS_SESSIONS
    }
}

/// The fields of an event.
#[derive(Default)]
struct Fields {
    message: String,
    others: String,
    server: u64,
    term: u64,
    session: u64,
    is_leader: bool,
    voters: Vec<u64>,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string can only fail if the value's `Debug` implementation returns an error.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.others, " {name}={value:?}"),
        };
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "server" => self.server = value,
            "term" => self.term = value,
            "session" => self.session = value,
            _ => {}
        }
        self.record_debug(field, &value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "voters" {
            self.voters = value.split(',').filter_map(|id| id.parse().ok()).collect();
        }
        self.is_leader |= (field.name(), value) == ("role", "leader");
        self.record_debug(field, &format_args!("{value}"));
    }
}

impl State {
    /// Updates the simulator's view of the cluster from one of Atomix's log events. We rely on log events
    /// because the simulator has no handle to the servers that a program embeds.
    fn learn(&mut self, pid: ProcessId, fields: &Fields) {
        let machine = pid.machine;
        if self.neighbours.contains(&machine) {
            return;
        }
        match &*fields.message {
            "role changed" => {
                self.machines[machine].server = Some(fields.server);
                if fields.is_leader && fields.term > self.term {
                    self.term = fields.term;
                    self.leader = Some(machine);
                    self.say(Some(machine), Source::World, "leads the cluster".into());
                } else if !fields.is_leader {
                    self.leader.take_if(|leader| *leader == machine);
                }
            }
            "the voters have changed" => {
                self.machines[machine].server = Some(fields.server);
                self.machines[machine].voters.clone_from(&fields.voters);
            }
            "session opened" => _ = self.sessions.insert(fields.session, pid),
            "session expired" => {
                let Some(owner) = self.sessions.remove(&fields.session) else { return };
                self.mark("session expired");
                let text = if self.is_alive(owner) {
                    "its session expires"
                } else {
                    "the session of its earlier process expires"
                };
                self.say(Some(owner.machine), Source::World, text.into());
            }
            "snapshot installed" => self.mark("snapshot installed"),
            _ => {}
        }
    }
}
