//! A scripted server that implements just enough of the protocol for the client's driver. Tests can ask it
//! which sessions are still open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use atomix_client::ClientOptions;
use atomix_protocol::client::{
    AnswerHeader, Attached, ClientRequest, ClientResponse, EndReason, EventHeader, Opened, ReplyHeader,
    ReplyOutcome,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Role;
use atomix_protocol::introduction::Introduction;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{ClusterId, GroupId, Index, InstanceId, Sequence, ServerId, SessionId};
use atomix_transport::{LinkEvent, LinkLimits, Links, MemoryNetwork, Transport};
use bytes::Bytes;
use tokio::sync::{mpsc, watch};

/// The first session that a server opens. Later ones have the following numbers.
pub(crate) const SESSION: SessionId = SessionId(7);

/// How a server treats commands and queries.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Script {
    /// Replies to each with its own body. Every command gets an index of its own.
    Echo,
    /// Responds neither to commands and queries nor to a request to close.
    Silent,
}

/// A server that serves until its runtime ends.
pub(crate) struct Server {
    /// Sessions that were opened and not closed.
    pub(crate) sessions: watch::Receiver<BTreeSet<SessionId>>,
    /// The last acknowledgement in a frame of its own.
    pub(crate) acknowledged: watch::Receiver<Index>,
    publications: mpsc::UnboundedSender<Publication>,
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
        let (acknowledge, acknowledged) = watch::channel(Index::ZERO);
        let (publications, published) = mpsc::unbounded_channel();
        let state = State {
            cluster,
            script,
            links,
            bound: BTreeMap::new(),
            sessions,
            acknowledge,
            last_session: SESSION.0 - 1,
            applied: SESSION.0,
            last_event: Index::ZERO,
        };
        tokio::spawn(state.run(published));
        Server { sessions: open, acknowledged, publications }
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
        self.publications.send(publication).unwrap_or_else(|_| panic!("the server is gone"));
    }
}

struct State {
    cluster: ClusterId,
    script: Script,
    links: Links,
    bound: BTreeMap<u64, SessionId>,
    sessions: watch::Sender<BTreeSet<SessionId>>,
    acknowledge: watch::Sender<Index>,
    last_session: u64,
    applied: u64,
    last_event: Index,
}

impl State {
    async fn run(mut self, mut published: mpsc::UnboundedReceiver<Publication>) {
        let mut last_link = 0;
        loop {
            let event = tokio::select! {
                event = self.links.next() => event,
                Some(publication) = published.recv() => {
                    self.applied += 1;
                    self.publish(&publication);
                    self.links.flush();
                    continue;
                }
            };
            match event {
                LinkEvent::Accepted(connection) => {
                    last_link += 1;
                    self.links.adopt(last_link, connection);
                }
                LinkEvent::Frames(link, frames) => {
                    let is_scripted = |frame: &Bytes| {
                        Introduction::decode(frame).is_none() && Nameplate::decode(frame).is_none()
                    };
                    for frame in frames.into_iter().filter(is_scripted) {
                        match Frame::decode(&frame).expect("clients speak the protocol") {
                            Frame::Hello(mut hello) => {
                                hello.role = Role::Server;
                                hello.cluster = Some(self.cluster);
                                hello.server = Some(ServerId(1));
                                self.links.send(link, Frame::Hello(hello).encode(GroupId::DEFAULT));
                            }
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

    fn serve(&mut self, link: u64, request: ClientRequest) {
        let response = match request {
            ClientRequest::Open(open) => {
                self.last_session += 1;
                let session = SessionId(self.last_session);
                self.bound.insert(link, session);
                self.sessions.send_modify(|sessions| {
                    sessions.insert(session);
                });
                ClientResponse::Opened(Opened { attempt: open.attempt, session, timeout_ms: open.timeout_ms })
            }
            ClientRequest::Attach(attach) => {
                self.bound.insert(link, attach.session);
                let session = attach.session;
                let last_sequence = Sequence::ZERO;
                ClientResponse::Attached(Attached { session, timeout_ms: 5_000, last_sequence })
            }
            ClientRequest::Seen(_) => return,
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
            ClientRequest::Manage(_) | ClientRequest::Backup(_) | ClientRequest::Counters => {
                panic!("unexpected request of an operator")
            }
            _ if self.script == Script::Silent => return,
            ClientRequest::Command(entry) => self.apply(&entry),
            ClientRequest::Query(header, body) => {
                let index = Index(self.applied).max(header.after_index);
                let ticket = header.ticket;
                let event_index = self.last_event;
                ClientResponse::Answer(AnswerHeader { ticket, index, event_index }, body)
            }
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
        let index = Index(self.applied);
        let event_index = self.last_event;
        let sequence = header.sequence;
        let outcome = ReplyOutcome::Applied;
        ClientResponse::Reply(ReplyHeader { sequence, index, event_index, outcome }, body)
    }

    fn publish(&mut self, publication: &Publication) {
        let index = Index(self.applied);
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
