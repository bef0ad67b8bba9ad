//! A scripted server that implements just enough of the protocol for the client's driver. Tests can ask it
//! which sessions are still open.

pub(crate) mod paused;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use atomix_client::{ClientOptions, Denial, Limit};
use atomix_protocol::client::{
    AnswerHeader, Attached, ClientRequest, ClientResponse, EndReason, EventHeader, Opened, ReplyHeader,
    ReplyOutcome,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Role;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{ClusterId, EntryNumber, GroupId, InstanceId, Sequence, ServerId, SessionId};
use atomix_transport::{LinkEvent, LinkLimits, Links, MemoryNetwork, Transport};
use bytes::Bytes;
use tokio::sync::{mpsc, watch};

/// The first session that a server opens. Later ones have the following numbers.
pub(crate) const SESSION: SessionId = SessionId(7);

/// How a server treats its clients.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Script {
    /// Replies to each with its own body. Every command gets an index of its own.
    Echo,
    /// Responds neither to commands and queries nor to a request to close.
    Silent,
    /// Responds to nothing, not even to a handshake.
    Frozen,
    /// Closes each connection as soon as the client sends something.
    HangsUp,
    /// Denies requests to open a session, because there are too many sessions.
    AtSessionLimit,
    /// Opens sessions, but doesn't tell the client.
    LosesOpened,
}

/// A server that serves until its runtime ends.
pub(crate) struct Server {
    /// Sessions that were opened and not closed.
    pub(crate) sessions: watch::Receiver<BTreeSet<SessionId>>,
    /// The last acknowledgement in a frame of its own.
    pub(crate) acknowledged: watch::Receiver<EntryNumber>,
    instructions: mpsc::UnboundedSender<Instruction>,
}

/// Something that a test tells the server to do.
enum Instruction {
    Publish(Publication),
    Follow(Script),
    MoveTo(ClusterId),
    ExpireSessions,
    Disconnect,
}

struct Publication {
    instances: Vec<u64>,
    body: Bytes,
    atomic: bool,
}

impl Server {
    pub(crate) async fn start(network: &MemoryNetwork, address: &str, script: Script) -> Server {
        Self::start_in(ClusterId(1), network, address, script).await
    }

    /// Starts a server of this cluster.
    pub(crate) async fn start_in(
        cluster: ClusterId,
        network: &MemoryNetwork,
        address: &str,
        script: Script,
    ) -> Server {
        let listener = network.listen(address).await.expect("the address is free");
        let mut links = Links::new(Arc::new(network.clone()), LinkLimits::default());
        links.serve(listener);
        let (sessions, open) = watch::channel(BTreeSet::new());
        let (acknowledge, acknowledged) = watch::channel(EntryNumber::ZERO);
        let (instructions, instructed) = mpsc::unbounded_channel();
        let state = State {
            cluster,
            script,
            links,
            bound: BTreeMap::new(),
            attempts: BTreeMap::new(),
            sessions,
            acknowledge,
            applied: SESSION.0,
            last_event: EntryNumber::ZERO,
        };
        tokio::spawn(state.run(instructed));
        Server { sessions: open, acknowledged, instructions }
    }

    /// Switches to a different script.
    pub(crate) fn follow(&self, script: Script) {
        self.instruct(Instruction::Follow(script));
    }

    /// Makes the server report this cluster in its handshakes from now on.
    pub(crate) fn move_to(&self, cluster: ClusterId) {
        self.instruct(Instruction::MoveTo(cluster));
    }

    /// Expires the session of each connected client.
    pub(crate) fn expire_sessions(&self) {
        self.instruct(Instruction::ExpireSessions);
    }

    /// Closes each connection that has a session, without ending the session.
    pub(crate) fn disconnect(&self) {
        self.instruct(Instruction::Disconnect);
    }

    /// Publishes an event to instances, at an index of its own.
    pub(crate) fn publish(&self, instances: &[u64], body: &str) {
        self.send(instances, body, false);
    }

    /// Publishes an event that the client must acknowledge at once.
    pub(crate) fn publish_atomic(&self, instances: &[u64], body: &str) {
        self.send(instances, body, true);
    }

    fn send(&self, instances: &[u64], body: &str, atomic: bool) {
        let body = Bytes::copy_from_slice(body.as_bytes());
        let publication = Publication { instances: instances.to_vec(), body, atomic };
        self.instruct(Instruction::Publish(publication));
    }

    fn instruct(&self, instruction: Instruction) {
        self.instructions.send(instruction).unwrap_or_else(|_| panic!("the server is gone"));
    }
}

struct State {
    cluster: ClusterId,
    script: Script,
    links: Links,
    bound: BTreeMap<u64, SessionId>,
    /// The session that each attempt opened, so that a repeated request doesn't open another one.
    attempts: BTreeMap<u64, SessionId>,
    sessions: watch::Sender<BTreeSet<SessionId>>,
    acknowledge: watch::Sender<EntryNumber>,
    applied: u64,
    last_event: EntryNumber,
}

impl State {
    async fn run(mut self, mut instructed: mpsc::UnboundedReceiver<Instruction>) {
        let mut last_link = 0;
        loop {
            let event = tokio::select! {
                biased;
                Some(instruction) = instructed.recv() => {
                    self.carry_out(instruction);
                    self.links.flush();
                    continue;
                }
                event = self.links.next() => event,
            };
            match event {
                LinkEvent::Accepted(connection) => {
                    last_link += 1;
                    self.links.adopt(last_link, connection);
                }
                LinkEvent::Frames(..) if self.script == Script::Frozen => {}
                LinkEvent::Frames(link, _) if self.script == Script::HangsUp => self.links.close(link),
                LinkEvent::Frames(link, frames) => {
                    for frame in frames {
                        match Frame::decode(&frame).expect("clients speak the protocol") {
                            Frame::Hello(mut hello) => {
                                hello.role = Role::Server;
                                hello.cluster = Some(self.cluster);
                                hello.server = Some(ServerId(1));
                                self.links.send(link, Frame::Hello(hello).encode(GroupId::DEFAULT));
                            }
                            Frame::Nameplate(_) => {}
                            Frame::Request(request) => self.serve(link, request),
                            other => panic!("not a request: {other:?}"),
                        }
                    }
                }
                LinkEvent::Closed(link, _) => {
                    self.bound.remove(&link);
                }
                LinkEvent::Dialed(_) => {}
            }
            self.links.flush();
        }
    }

    fn carry_out(&mut self, instruction: Instruction) {
        match instruction {
            Instruction::Publish(publication) => {
                self.applied += 1;
                self.publish(&publication);
            }
            Instruction::Follow(script) => self.script = script,
            Instruction::MoveTo(cluster) => self.cluster = cluster,
            Instruction::ExpireSessions => {
                for (link, session) in std::mem::take(&mut self.bound) {
                    self.sessions.send_modify(|sessions| _ = sessions.remove(&session));
                    self.send(link, ClientResponse::Ended { session, reason: EndReason::Expired });
                }
            }
            Instruction::Disconnect => {
                std::mem::take(&mut self.bound).into_keys().for_each(|link| self.links.close(link));
            }
        }
    }

    fn serve(&mut self, link: u64, request: ClientRequest) {
        let response = match request {
            ClientRequest::Open(_) if self.script == Script::AtSessionLimit => {
                ClientResponse::Denied(Denial::Limit(Limit::Sessions))
            }
            ClientRequest::Open(open) => {
                let next = SessionId(SESSION.0 + self.attempts.len() as u64);
                let session = *self.attempts.entry(open.attempt).or_insert(next);
                self.bound.insert(link, session);
                self.sessions.send_modify(|sessions| {
                    sessions.insert(session);
                });
                if self.script == Script::LosesOpened {
                    return;
                }
                ClientResponse::Opened(Opened { attempt: open.attempt, session, timeout_ms: open.timeout_ms })
            }
            ClientRequest::Attach(attach) => {
                self.bound.insert(link, attach.session);
                let session = attach.session;
                let last_sequence = Sequence::ZERO;
                ClientResponse::Attached(Attached { session, timeout_ms: 5_000, last_sequence })
            }
            ClientRequest::Seen(_) | ClientRequest::Introduction(_) => return,
            ClientRequest::Close => {
                let session = self.bound[&link];
                self.sessions.send_modify(|sessions| {
                    sessions.remove(&session);
                });
                if self.script == Script::Silent {
                    return;
                }
                ClientResponse::Ended { session, reason: EndReason::Closed }
            }
            ClientRequest::KeepAlive(alive) => ClientResponse::Confirmed { contact: alive.contact },
            ClientRequest::Acknowledge { event } => {
                self.acknowledge.send_replace(event);
                return;
            }
            ClientRequest::Status => ClientResponse::Status(Default::default()),
            ClientRequest::Command(_) | ClientRequest::Query(..) if self.script == Script::Silent => return,
            ClientRequest::Command(entry) => self.apply(&entry),
            ClientRequest::Query(header, body) => {
                let index = EntryNumber(self.applied).max(header.after_index);
                let ticket = header.ticket;
                let event_index = self.last_event;
                ClientResponse::Answer(AnswerHeader { ticket, index, event_index }, body)
            }
            other => panic!("unexpected request: {other:?}"),
        };
        self.send(link, response);
    }

    /// Handles a command. A body that begins with "publish" is published to the instances 5 and 6.
    fn apply(&mut self, entry: &Bytes) -> ClientResponse {
        let Ok(SessionEntry::Command(header, body)) = SessionEntry::decode(entry) else {
            panic!("not a command");
        };
        self.applied += 1;
        if body.starts_with(b"publish") {
            self.publish(&Publication { instances: vec![5, 6], body: body.clone(), atomic: false });
        }
        let index = EntryNumber(self.applied);
        let event_index = self.last_event;
        let sequence = header.sequence;
        let outcome = ReplyOutcome::Applied;
        ClientResponse::Reply(ReplyHeader { sequence, index, event_index, outcome }, body)
    }

    fn publish(&mut self, publication: &Publication) {
        let index = EntryNumber(self.applied);
        let header = EventHeader {
            index,
            previous: std::mem::replace(&mut self.last_event, index),
            atomic: publication.atomic,
            bodies: vec![publication.body.len() as u32],
            parts: publication.instances.iter().map(|instance| (InstanceId(*instance), 0)).collect(),
        };
        for link in self.bound.keys().copied().collect::<Vec<_>>() {
            self.send(link, ClientResponse::Event(header.clone(), publication.body.clone()));
        }
    }

    fn send(&mut self, link: u64, response: ClientResponse) {
        self.links.send(link, Frame::Response(response).encode(GroupId::DEFAULT));
    }
}

/// Options with time limits that are long enough for a busy machine.
pub(crate) fn options(servers: &[&str]) -> ClientOptions {
    let mut options = ClientOptions::new(servers.iter().copied());
    options.connect_timeout = Duration::from_secs(60);
    options
}
