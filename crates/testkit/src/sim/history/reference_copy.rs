//! The *reference copy*, which runs the real session table and resources without any faults, and applies each
//! committed entry exactly once.
//!
//! Every server's state, responses and events must match those of the reference copy.
//!
//! Because it runs the same code as the servers, the reference copy can't reveal a bug inside a state
//! machine. Instead, unit tests compare the resources with simple models, and the workloads check each
//! resource's guarantees.

use std::collections::{BTreeMap, BTreeSet};

use atomix_coordination::legacy::lock::op::Inspect;
use atomix_protocol::client::{EventHeader, ReplyOutcome};
use atomix_protocol::envelope::{Envelope, OperationStatus};
use atomix_protocol::question::Delivered;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{Entry, EntryNumber, Index, InstanceId, ResourceId, SessionId, codec};
use atomix_resource::Registry;
use atomix_session::table::{Effect, Limits, Table};
use atomix_session::{Digests, Levels, QueryContext, StateMachine};
use bytes::Bytes;

use crate::sim::devices::network::Node;
use crate::sim::history::session_model::{ExpectedEvent, session_entry};
use crate::sim::nodes::versions::Version;
use crate::sim::run::coverage::Use;
use crate::sim::workload::kinds::Kinds;
use crate::sim::workload::operation::{read_opened, read_reply};
use crate::sim::workload::programs::Program;

/// Number of times that an event of one kind and variant counts as rare in a run.
const RARE: u32 = 2;

/// Effects of an entry.
#[derive(Debug, Default)]
pub(crate) struct EntryEffects {
    /// Reply to the command.
    pub(crate) reply: Option<Bytes>,
    /// Events for each session, in order.
    pub(crate) events: BTreeMap<SessionId, Vec<ExpectedEvent>>,
}

/// The reference copy.
#[derive(Clone)]
pub(crate) struct Reference {
    pub(crate) table: Table,
    pub(crate) registry: Registry,
    /// Sessions and resources after each entry.
    past: BTreeMap<Index, (Table, Registry)>,
    /// Kind and resource of each opened instance.
    instances: BTreeMap<InstanceId, (String, ResourceId)>,
    /// All counted operations and repeated events.
    pub(crate) uses: BTreeSet<Use>,
    /// The first server that has sent the events of an index to a client.
    senders: BTreeMap<(Node, EntryNumber), Node>,
    /// How often each event was sent.
    sendings: BTreeMap<Use, u32>,
}

impl Reference {
    pub(crate) fn new(limits: Limits, program: Option<&Program>) -> Self {
        let registry = Version::NEWEST.registry(program.map(|program| program.register));
        Reference {
            table: Table::new(limits),
            registry,
            past: BTreeMap::new(),
            instances: BTreeMap::new(),
            uses: BTreeSet::new(),
            senders: BTreeMap::new(),
            sendings: BTreeMap::new(),
        }
    }

    /// Applies the next committed entry, whose number is `index`.
    pub(crate) fn apply(&mut self, entry: &Entry, index: Index) -> EntryEffects {
        let mut done = EntryEffects::default();
        for effect in self.table.apply(entry, &mut self.registry) {
            match effect {
                Effect::Reply { header, body, kept: false, .. }
                    if header.outcome == ReplyOutcome::Applied =>
                {
                    if let Some(SessionEntry::Command(_, command)) = session_entry(entry) {
                        self.used(&command, &body);
                    }
                    done.reply = Some(body);
                }
                Effect::Published { session, .. } => {
                    let news = self.table.events(session, EntryNumber(index.0 - 1)).map(|(_, event)| event);
                    let told = |instance, body: &Bytes| ExpectedEvent { index, instance, body: body.clone() };
                    let events = news.flat_map(|event| {
                        event.parts.iter().map(|(to, at)| told(*to, &event.bodies[*at as usize]))
                    });
                    done.events.insert(session, events.collect());
                }
                _ => {}
            }
        }
        let (_, time) = self.table.applied();
        // The reference copy has no other server to compare with.
        let _ = self.registry.take_digests(time);
        self.past.insert(index, (self.table.clone(), self.registry.clone()));
        done
    }

    /// Records an opened instance, or counts an operation that was not refused.
    fn used(&mut self, request: &Bytes, reply: &Bytes) {
        let is_done = matches!(codec::take_from_bytes(reply), Ok((OperationStatus::Ok, _)));
        match Envelope::decode(request) {
            Ok(Envelope::Open(open)) if let Some((instance, resource)) = read_opened(reply) => {
                self.instances.insert(instance, (open.kind, resource));
            }
            Ok(Envelope::Operation(header, _)) if is_done => {
                if let Some((kind, _)) = self.instances.get(&header.instance) {
                    self.uses.insert(Use::Operation(kind.clone(), header.number));
                }
            }
            _ => {}
        }
    }

    /// Returns the answer to a query after this entry.
    pub(crate) fn answer(&mut self, session: SessionId, query: &Bytes, index: Index) -> Bytes {
        if Delivered::decode(query).is_some() {
            return Delivered::answer();
        }
        let Some((table, registry)) = self.past.get(&index) else { return Bytes::new() };
        let cx = QueryContext { index, time: table.applied().1, session, levels: table.levels() };
        let answer = registry.query(&cx, query);
        self.used(query, &answer);
        answer
    }

    /// A server sends events to a client. Counts them if another server has sent them before. Returns whether
    /// one of them is rare in this run.
    pub(crate) fn sent(&mut self, server: Node, client: Node, header: EventHeader, bodies: &[u8]) -> bool {
        let again = *self.senders.entry((client, header.index)).or_insert(server) != server;
        let mut rare = false;
        for (instance, body) in header.parts {
            let start: u32 = header.bodies.iter().take(body as usize).sum();
            let variant = bodies.get(start as usize);
            if let (Some((kind, _)), Some(variant)) = (self.instances.get(&instance), variant) {
                let event = Use::Event(kind.clone(), *variant);
                let sendings = self.sendings.entry(event.clone()).or_default();
                *sendings += 1;
                rare |= *sendings <= RARE && kind.starts_with("std/") && !again;
                if again {
                    self.uses.insert(event);
                }
            }
        }
        rare
    }

    /// The resources after an entry.
    pub(crate) fn registry_at(&self, index: Index) -> Option<&Registry> {
        self.past.get(&index).map(|(_, registry)| registry)
    }

    /// The committed levels after an entry.
    pub(crate) fn levels_at(&self, index: Index) -> Levels {
        self.past.get(&index).map(|(table, _)| table.levels().clone()).unwrap_or_default()
    }

    /// Hash of the replicated state after an entry.
    pub(crate) fn digest_at(&self, index: Index) -> Option<u64> {
        self.past.get(&index).map(|(table, registry)| digest(table, registry))
    }

    /// Returns the resource of an instance, if it is a lock.
    pub(crate) fn lock_of(&self, instance: InstanceId) -> Option<(ResourceId, Kinds)> {
        let (kind, lock) = self.instances.get(&instance)?;
        Some((*lock, Kinds::of_lock(kind)?))
    }

    /// Returns the holder of a lock and its token. The session must have the lock open.
    pub(crate) fn holder(&self, session: SessionId, instance: InstanceId) -> Option<(SessionId, Index)> {
        let (index, time) = (self.table.applied_number().to_application(), self.table.applied().1);
        // Servers of an earlier version may refuse this query.
        let mut levels = Levels::default();
        let (_, kinds) = self.lock_of(instance)?;
        levels.raise(kinds.lock().into(), u16::MAX);
        let cx = QueryContext { index, time, session, levels: &levels };
        read_reply::<Inspect>(&self.registry.query(&cx, &kinds.inspect().encode(instance)))?.holder
    }
}

/// Hash of the replicated state.
pub(crate) fn digest(table: &Table, machine: &dyn StateMachine) -> u64 {
    let mut bytes = Vec::new();
    table.snapshot(machine).write_to(&mut bytes).expect("memory can always be written");
    u64::from(crc32c::crc32c(&bytes)) << 32 | bytes.len() as u64
}
