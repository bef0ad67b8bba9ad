//! A fixture with one server, its disk, and fake clients whose frames the test writes by hand.
//!
//! Restarting the server simulates a leader change, because the server then leads in a newer term and knows
//! only what is on its disk.

use std::time::Duration;

use atomix_engine::{Input, Options, Output};
use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, KeepAlive, OpenSession, ReplyOutcome};
use atomix_protocol::session::{CommandHeader, SessionEntry};
use atomix_protocol::{ClientId, EntryNumber, Index, LinkId, Sequence, SessionId};
use bytes::Bytes;

use crate::support::disk::Disk;
use crate::support::single_server::{KEY, SingleServer, address, client, configuration, incarnation};

/// Timeout of every session.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(1_000);
const HEARTBEAT: Duration = Duration::from_millis(50);

pub(crate) struct ClientRig {
    pub(crate) server: SingleServer,
    pub(crate) disk: Disk,
    change: fn(&mut Options),
    clients: u64,
}

/// A session, and its last link.
#[derive(Clone, Copy)]
pub(crate) struct User {
    pub(crate) session: SessionId,
    pub(crate) link: LinkId,
}

impl ClientRig {
    pub(crate) fn new(change: fn(&mut Options)) -> Self {
        let identity = Some(atomix_protocol::Identity { incarnation: incarnation(1) });
        let mut disk = Disk::default();
        (disk.identity, disk.configuration) = (identity, Some(configuration(1)));
        let server = SingleServer::with(disk.recover(), vec![address(1)], change);
        let mut rig = ClientRig { server, disk, change, clients: 0 };
        rig.lead();
        rig
    }

    fn lead(&mut self) {
        self.server.wait(Duration::from_secs(2));
        self.work();
        assert_eq!(self.server.engine.status(self.server.now).role, "leader");
    }

    /// Restarts the process, which becomes another leader.
    pub(crate) fn restart(&mut self) {
        let snapshot = self.disk.snapshot.as_ref().map(|(_, bytes)| &bytes[..]);
        self.server =
            SingleServer::with_snapshot(self.disk.recover(), snapshot, vec![address(1)], self.change);
        self.lead();
    }

    /// Does the work for the disk, and what follows from it.
    pub(crate) fn work(&mut self) {
        let waits = |output: &Output| {
            !matches!(output, Output::Send(..) | Output::Close(_) | Output::Notice(_) | Output::Dial(..))
        };
        while let Some(place) = self.server.outputs.iter().position(waits) {
            let output = self.server.outputs.remove(place);
            for answer in self.disk.carry_out(output) {
                self.server.step(answer);
            }
        }
    }

    /// Lets time pass, with every heartbeat and a keep-alive of each of these clients.
    pub(crate) fn pass(&mut self, duration: Duration, alive: &[User]) {
        let end = self.server.now + duration;
        while self.server.now < end {
            for user in alive {
                let contact = self.server.now.0 / 1_000;
                self.keep_alive(*user, contact, 0);
            }
            self.server.wait(HEARTBEAT);
            self.work();
        }
    }

    pub(crate) fn ask(&mut self, link: LinkId, request: ClientRequest) {
        self.server.ask(link, request);
        self.work();
    }

    pub(crate) fn open(&mut self) -> User {
        self.clients += 1;
        let link = self.server.greeted_by(client(None));
        let timeout_ms = u64::try_from(TIMEOUT.as_millis()).expect("short");
        let client = ClientId(self.clients.into());
        self.ask(link, ClientRequest::Open(OpenSession { client, attempt: 1, key: KEY, timeout_ms }));
        User { session: self.server.opened(link).expect("a session"), link }
    }

    /// Opens a session that receives all events.
    pub(crate) fn watcher(&mut self) -> User {
        let user = self.open();
        self.command(user, 1, "watch");
        user
    }

    /// Gives the session another link, and sends the last event that the client has.
    pub(crate) fn attach(&mut self, user: &mut User, last_event: u64) {
        user.link = self.server.greeted_by(client(None));
        let session = user.session;
        let last_event = EntryNumber(last_event);
        self.ask(
            user.link,
            ClientRequest::Attach(Attach { session, key: KEY, last_event, read_only: false }),
        );
    }

    pub(crate) fn hang_up(&mut self, user: User) {
        self.server.step(Input::Closed(user.link));
    }

    pub(crate) fn command(&mut self, user: User, sequence: u64, body: &str) -> u64 {
        self.command_having(user, sequence, 0, body)
    }

    /// Sends a command together with the last event that the client has. Returns the number of the last
    /// entry.
    pub(crate) fn command_having(&mut self, user: User, sequence: u64, event: u64, body: &str) -> u64 {
        let header = CommandHeader {
            session: user.session,
            sequence: Sequence(sequence),
            lowest_unanswered: Sequence(sequence.saturating_sub(100)),
            acknowledged_event: EntryNumber(event),
        };
        let entry = SessionEntry::Command(header, Bytes::copy_from_slice(body.as_bytes()));
        self.ask(user.link, ClientRequest::Command(entry.encode()));
        self.server.engine.table().number_of(Index(self.last_index())).0
    }

    pub(crate) fn acknowledge(&mut self, user: User, event: u64) {
        self.ask(user.link, ClientRequest::Acknowledge { event: EntryNumber(event) });
    }

    pub(crate) fn keep_alive(&mut self, user: User, contact: u64, event: u64) {
        let acknowledged_event = EntryNumber(event);
        let lowest_unanswered = Sequence::ZERO;
        self.ask(
            user.link,
            ClientRequest::KeepAlive(KeepAlive { contact, acknowledged_event, lowest_unanswered }),
        );
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.server.engine.status(self.server.now).last_index.0
    }

    pub(crate) fn stats(&self) -> atomix_engine::Stats {
        *self.server.engine.stats()
    }

    /// Entry numbers of the events in a session's outbox.
    pub(crate) fn outbox(&self, user: User) -> Vec<u64> {
        let table = self.server.engine.table();
        table.events(user.session, EntryNumber::ZERO).map(|(index, _)| index.0).collect()
    }

    pub(crate) fn is_open(&self, user: User) -> bool {
        self.server.engine.table().session(user.session).is_some()
    }

    /// What a client received on its link: `eI<P:a+b` for events of index I after P (`E` if atomic), `rS@I`
    /// for the reply to sequence S with last event I, `attached`, `ended`.
    pub(crate) fn told(&self, user: User) -> String {
        let word = |response| match response {
            ClientResponse::Event(header, bytes) => {
                let mut bodies = Vec::new();
                let mut rest = bytes;
                for length in &header.bodies {
                    let body = rest.split_to(*length as usize);
                    bodies.push(match body.len() {
                        0..20 => String::from_utf8_lossy(&body).into_owned(),
                        large => format!("[{large}]"),
                    });
                }
                assert!(rest.is_empty());
                let part = |(_, body): &(_, u32)| bodies[*body as usize].clone();
                let parts: Vec<String> = header.parts.iter().map(part).collect();
                let kind = if header.atomic { 'E' } else { 'e' };
                format!("{kind}{}<{}:{}", header.index, header.previous, parts.join("+"))
            }
            ClientResponse::Reply(header, _) => {
                assert_eq!(header.outcome, ReplyOutcome::Applied);
                format!("r{}@{}", header.sequence, header.event_index)
            }
            ClientResponse::Attached(_) => "attached".into(),
            ClientResponse::Ended { .. } => "ended".into(),
            _ => String::new(),
        };
        let words: Vec<String> = self.server.told(user.link).into_iter().map(word).collect();
        words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
    }

    /// The last confirmed contact on a client's link.
    pub(crate) fn confirmed(&self, user: User) -> Option<u64> {
        self.server.told(user.link).into_iter().rev().find_map(|response| match response {
            ClientResponse::Confirmed { contact } => Some(contact),
            _ => None,
        })
    }
}
