//! Holds one server's replicated state, so that a benchmark can apply requests to it just as a server would.

use std::time::{Duration, Instant};

use atomix::resource::Registry;
use atomix_protocol::codec::{from_bytes, take_from_bytes, to_bytes};
use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Operation, OperationStatus, Sharing};
use atomix_protocol::session::{Open, SessionEntry};
use atomix_protocol::{
    ClientId, ClusterTime, EntryNumber, Index, InstanceId, ResourceId, Sequence, SessionId, SessionKey,
};
use atomix_session::StateMachine;
use atomix_session::table::{Effect, Limits, Table};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use test_histories::{Server, command_entry};

#[derive(Clone)]
pub(super) struct Stage(Server);

/// A session with a handle.
#[derive(Clone, Copy)]
pub(super) struct User {
    pub(super) session: SessionId,
    pub(super) instance: InstanceId,
    pub(super) resource: ResourceId,
}

#[derive(Clone)]
pub(super) enum Request {
    Command(SessionId, Bytes),
    Query(SessionId, Bytes),
    /// An entry without a reply.
    Entry(SessionEntry),
}

/// What a request has given, and what it has cost.
pub(super) struct Done {
    pub(super) index: Index,
    pub(super) sequence: Sequence,
    pub(super) reply: Bytes,
    /// Bytes of the reply and of all events.
    pub(super) result_bytes: usize,
    pub(super) took: Duration,
}

impl User {
    pub(super) fn envelope(self, number: u16, body: &impl Serialize) -> Bytes {
        Envelope::Operation(Operation { instance: self.instance, number }, to_bytes(body)).encode()
    }
}

impl Done {
    pub(super) fn status(&self) -> Option<OperationStatus> {
        take_from_bytes(&self.reply).ok().map(|(status, _)| status)
    }

    /// Decodes the beginning of an operation's reply.
    pub(super) fn begins<T: DeserializeOwned>(&self) -> T {
        take_from_bytes::<(OperationStatus, T)>(&self.reply).expect("the reply has this type").0.1
    }
}

pub(super) fn opening(path: &str, kind: &str, configuration: &impl Serialize) -> Bytes {
    let (path, kind, configuration) = (path.into(), kind.into(), to_bytes(configuration));
    Envelope::Open(OpenResource { path, kind, configuration, sharing: Sharing::Own }).encode()
}

impl Stage {
    /// A state without sessions and resources, at the highest levels.
    pub(super) fn new(registry: Registry) -> Self {
        let table = Table::new(Limits { sessions: usize::MAX, window: 1_024 });
        let table = table.with_levels(registry.kinds().into_iter().collect());
        // The time stands still, so that no timer fires inside a measurement.
        Stage(Server { table, registry, now: ClusterTime(1_000) })
    }

    pub(super) fn new_session(&self) -> SessionEntry {
        let client = ClientId(self.0.table.applied().0.0.into());
        let principal = "anonymous".into();
        SessionEntry::Open(Open { client, attempt: 1, key: SessionKey(1), principal, timeout_ms: 10_000 })
    }

    /// Opens a session, and a handle in it.
    pub(super) fn user(&mut self, opening: &Bytes) -> User {
        let session = SessionId(self.run(&Request::Entry(self.new_session())).index.0);
        let reply = from_bytes(&self.run(&Request::Command(session, opening.clone())).reply);
        let Ok(OpenReply::Opened { instance, resource }) = reply else { panic!("not opened: {reply:?}") };
        User { session, instance, resource }
    }

    /// Returns the bodies of the events that a session has got after an entry.
    pub(super) fn events(&self, session: SessionId, after: Index) -> impl Iterator<Item = Bytes> {
        self.0
            .table
            .events(session, EntryNumber::from_application(after))
            .flat_map(|(_, event)| event.bodies.clone())
    }

    pub(super) fn run(&mut self, request: &Request) -> Done {
        let index = self.0.table.applied().0;
        match request {
            Request::Entry(entry) => self.apply(entry, Sequence::ZERO),
            Request::Command(session, body) => {
                let sequence = self.0.table.session(*session).expect("an open session").last_sequence.next();
                self.apply(&command_entry(*session, sequence, body.clone()), sequence)
            }
            Request::Query(session, body) => {
                let begin = Instant::now();
                let reply = self.0.query(*session, body);
                let took = begin.elapsed();
                Done { index, sequence: Sequence::ZERO, result_bytes: reply.len(), reply, took }
            }
        }
    }

    fn apply(&mut self, entry: &SessionEntry, sequence: Sequence) -> Done {
        let before = self.0.table.applied().0;
        let index = before.next();
        let entry = self.0.next_entry(entry);
        let begin = Instant::now();
        let effects = self.0.table.apply(&entry, &mut self.0.registry);
        let garbage = self.0.registry.after_entry(Duration::ZERO);
        let took = begin.elapsed();
        // A server frees that on another thread.
        drop(garbage);
        let mut done = Done { index, sequence, reply: Bytes::new(), result_bytes: 0, took };
        for effect in effects {
            match effect {
                Effect::Reply { body, .. } => done.reply = body,
                Effect::Published { session, .. } => {
                    done.result_bytes += self.events(session, before).map(|body| body.len()).sum::<usize>()
                }
                _ => {}
            }
        }
        done.result_bytes += done.reply.len();
        done
    }
}
