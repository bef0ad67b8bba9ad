//! The first frame in each direction: which processes may connect, and which of two processes with one identity stays.

use core::time::Duration;

use atomix_protocol::access::Denial;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{
    ACCESS, FEATURE_LEVEL, Hello, MAGIC, Refusal, RefusalReason, Role, VERSIONS,
};
use atomix_protocol::{
    Address, DecodeError, GroupId, Incarnation, LinkId, LocalTime, Member, MemberKind, ServerId,
};
use atomix_session::Action;
use bytes::Bytes;

use crate::engine::Engine;
use crate::links::{ClientLink, PROBE_EVERY, PeerLink, Stage};
use crate::output::{Notice, Output, StopReason};

/// How long the older of two processes with one identity has to answer a probe.
pub(crate) const CONTEST: Duration = Duration::from_secs(1);

/// Longest text taken over from another process.
const DETAIL_CHARS: usize = 256;

/// What the other end of a link is to this server.
enum Remote {
    Client,
    /// A server, and one of the two has no cluster yet.
    Forming,
    /// A member of the same cluster.
    Member(ServerId),
}

/// Why a handshake is refused.
type Objection = (RefusalReason, String);

impl Engine {
    /// Returns this server's handshake.
    pub(crate) fn hello(&self, role: Role) -> Hello {
        Hello {
            magic: MAGIC,
            versions: VERSIONS,
            role,
            cluster: self.configuration().map(|configuration| configuration.cluster),
            group: GroupId::DEFAULT,
            server: self.server(),
            incarnation: self.identity.incarnation,
            boot_nonce: self.options.boot_nonce,
            feature_level: FEATURE_LEVEL,
        }
    }

    pub(crate) fn on_first_frame(&mut self, now: LocalTime, id: LinkId, bytes: &Bytes) {
        let Some(link) = self.links.link(id) else { return };
        let dialed = link.dialed.is_some();
        match Frame::decode_first(bytes) {
            Ok(Frame::Hello(hello)) => self.on_hello(now, id, hello),
            Ok(Frame::Refusal(refusal)) if dialed => self.on_refusal(now, id, &refusal),
            Ok(Frame::Token(token)) if !dialed => self.on_token(now, id, token),
            Err(DecodeError::UnknownGroup(group)) => {
                self.refuse(now, id, RefusalReason::UnknownGroup, &format!("unknown group {group}"));
            }
            Ok(_) => self.reject(now, id, "the first frame is not a handshake".into()),
            Err(error) => self.reject(now, id, format!("the first frame is not a handshake: {error}")),
        }
    }

    fn on_hello(&mut self, now: LocalTime, id: LinkId, hello: Hello) {
        let Some(link) = self.links.link_mut(id) else { return };
        link.knows_access = hello.feature_level >= ACCESS;
        let dialed = link.dialed.clone();
        if hello.role == Role::Client
            && let Err(denial) = self.authorize(id, Action::Connect)
        {
            // The client of another cluster must not give up.
            if hello.cluster.zip(self.configuration()).is_some_and(|(theirs, ours)| theirs != ours.cluster) {
                return self.refuse(
                    now,
                    id,
                    RefusalReason::ForeignCluster,
                    "this server belongs to another cluster",
                );
            }
            return self.deny(now, id, denial);
        }
        if let Some(detail) = self.misfit(id, hello.role, hello.server, hello.incarnation) {
            return self.refuse_certificate(now, id, &detail);
        }
        match self.classify(&hello, dialed.as_ref()) {
            Err((reason, detail)) => {
                let removed = reason == RefusalReason::NotAMember && hello.server.is_some();
                self.stats.removed_refused += u64::from(removed);
                if let Some(address) = dialed.as_ref().filter(|_| reason == RefusalReason::NotAMember) {
                    // The server there has a directory of this cluster. It is dialled again only if a member is expected at the address.
                    self.peers.met_member(address, now);
                }
                self.refuse(now, id, reason, &detail);
                if let Some(address) = dialed.filter(|_| reason == RefusalReason::ForeignCluster) {
                    self.met_foreign(&address);
                }
            }
            Ok(Remote::Forming | Remote::Member(_)) if self.failed().is_some() => {
                self.refuse(now, id, RefusalReason::Busy, "the disk of this server has failed");
            }
            Ok(Remote::Client) => self.admit_client(now, id),
            Ok(Remote::Forming) => {
                if dialed.is_none() {
                    self.send(id, &Frame::Hello(self.hello(Role::Peer)));
                }
                let cluster = hello.cluster;
                self.settle_stage(id, Stage::Forming(hello));
                if let Some(address) = dialed {
                    self.peers.stands(&address, cluster, now);
                    self.send_bootstrap(now, id);
                } else {
                    self.watch(now, id);
                }
            }
            Ok(Remote::Member(server)) => {
                if let Some(address) = &dialed {
                    self.note_address(now, server, address);
                    if !self.peers.met_member(address, now) {
                        // A second address of a member. It shows that the listed server belongs to this cluster, but no second
                        // link is needed.
                        return self.close(now, id);
                    }
                }
                self.admit(now, id, hello, server);
            }
        }
    }

    fn admit_client(&mut self, now: LocalTime, id: LinkId) {
        if self.is_crowded() {
            return self.refuse(now, id, RefusalReason::Busy, "too many clients");
        }
        if let Err(limit) = self.count_connection(now, id, 0) {
            return self.deny(now, id, Denial::Limit(limit));
        }
        self.send(id, &Frame::Hello(self.hello(Role::Server)));
        self.settle_stage(id, Stage::Client(ClientLink::default()));
        self.tell_servers(&[id]);
    }

    fn settle_stage(&mut self, id: LinkId, stage: Stage) {
        self.links.set_deadline(id, None);
        if let Some(link) = self.links.link_mut(id) {
            link.stage = stage;
        }
    }

    fn classify(&self, hello: &Hello, dialed: Option<&Address>) -> Result<Remote, Objection> {
        if hello.magic != MAGIC {
            return Err((RefusalReason::Version, "another protocol".into()));
        }
        if hello.versions.0 > VERSIONS.1
            || hello.versions.1 < VERSIONS.0
            || hello.versions.0 > hello.versions.1
        {
            return Err((
                RefusalReason::Version,
                format!("no common version: {:?} here, {:?} there", VERSIONS, hello.versions),
            ));
        }
        if hello.group != GroupId::DEFAULT {
            return Err((RefusalReason::UnknownGroup, format!("unknown group {}", hello.group)));
        }
        if hello.role == Role::Server || (dialed.is_some() && hello.role != Role::Peer) {
            return Err((RefusalReason::WrongRole, "that role does not belong on this connection".into()));
        }
        let ours = self.configuration().map(|configuration| configuration.cluster);
        let common = match (ours, hello.cluster) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                return Err((
                    RefusalReason::ForeignCluster,
                    format!("this server belongs to cluster {ours}, not to {theirs}"),
                ));
            }
            (Some(_), Some(_)) => true,
            _ => false,
        };
        match hello.role {
            Role::Client => Ok(Remote::Client),
            Role::Peer | Role::Server => {
                self.check_identity(hello)?;
                if common { self.membership_of(hello, dialed) } else { Ok(Remote::Forming) }
            }
        }
    }

    /// Refuses a server that shows this server's own identity.
    fn check_identity(&self, hello: &Hello) -> Result<(), Objection> {
        if hello.incarnation != self.identity.incarnation {
            return Ok(());
        }
        if hello.boot_nonce == self.options.boot_nonce {
            return Err((RefusalReason::WrongRole, "that is this very server".into()));
        }
        // Each of the two processes refuses the other. If this one knows a leader, it takes part in the cluster, and the other
        // one has to stop. Otherwise neither stops, since the copy of a directory could end the original. Another member finds
        // out which process is live.
        let takes_part = self.raft.is_none() || self.leader_address().is_some();
        let reason = if takes_part { RefusalReason::DuplicateIdentity } else { RefusalReason::WrongRole };
        Err((reason, format!("the server at {} uses this data directory's identity", self.options.address)))
    }

    /// Decides whether a server of this cluster is the member that its handshake names. If this configuration is too old to name
    /// that id, the server is accepted for now, and consensus decides which of its messages count. A removed server is refused.
    fn membership_of(&self, hello: &Hello, dialed: Option<&Address>) -> Result<Remote, Objection> {
        let refused = |detail| Err((RefusalReason::NotAMember, detail));
        let directory = short(hello.incarnation);
        let Some(server) = hello.server else {
            return refused(format!("the data directory {directory} is not a member's"));
        };
        let Some(member) = self.record(server) else {
            let newest = self.members.committed.as_ref().or(self.configuration());
            let (index, next) = newest.map_or_else(Default::default, |c| (c.index, c.next_server_id));
            let named = self.configuration().and_then(|c| c.member_by_incarnation(hello.incarnation));
            return match named {
                Some(member) => refused(format!("the data directory {directory} is server {}", member.id)),
                None if server.0 < next => refused(format!(
                    "server {server} is no member of configuration {index}: it was removed, and must join with an empty directory to come back"
                )),
                None => Ok(Remote::Member(server)),
            };
        };
        if self.belongs_to_another(member, hello.incarnation) {
            return refused(format!("the data directory {directory} is not that of server {server}"));
        }
        if member.incarnation != hello.incarnation {
            return Ok(Remote::Member(server));
        }
        let is_reached = self.peers.outgoing.contains_key(&server);
        match dialed.filter(|address| self.peers.expects_member(address)) {
            Some(address) if *address != member.peer_address && is_reached => refused(format!(
                "server {server} answers at {address}, and should at {}",
                member.peer_address
            )),
            _ => Ok(Remote::Member(server)),
        }
    }

    /// Returns whether the server id that a link shows belongs to another data directory. This server may have learned that since
    /// the handshake.
    pub(crate) fn shows_anothers_id(&self, id: LinkId) -> bool {
        let (server, incarnation) = match self.links.link(id).map(|link| &link.stage) {
            Some(Stage::Peer(peer)) => (Some(peer.server), peer.incarnation),
            Some(Stage::Contested(hello)) => (hello.server, hello.incarnation),
            _ => return false,
        };
        server
            .and_then(|server| self.record(server))
            .is_some_and(|record| self.belongs_to_another(record, incarnation))
    }

    /// Returns whether a record shows that a server id belongs to another data directory.
    ///
    /// The record of a learner may come from a change that an earlier leader did not commit. A later leader can have given the
    /// same id to this directory, and that server may even lead by now. So the server is accepted: a learner's answers do not
    /// count for elections and commits.
    fn belongs_to_another(&self, record: &Member, incarnation: Incarnation) -> bool {
        if record.incarnation == incarnation {
            return false;
        }
        let of_earlier_leader = self.raft.as_ref().is_some_and(|raft| {
            let change = raft.configuration().index;
            change > raft.commit_index() && raft.entry_term(change) != Some(raft.term())
        });
        record.kind != MemberKind::Learner || !of_earlier_leader
    }

    pub(crate) fn refuse_id(&mut self, now: LocalTime, id: LinkId) {
        self.refuse(now, id, RefusalReason::NotAMember, "that server id is another data directory's");
    }

    /// Checks the links again after a change of the configuration. A server accepted without a record may now turn out to use the
    /// id of another directory, or to answer at a wrong address.
    pub(crate) fn check_links(&mut self, now: LocalTime) {
        let all: Vec<LinkId> = self.links.iter().map(|(id, _)| id).collect();
        for id in all {
            if self.shows_anothers_id(id) {
                self.refuse_id(now, id);
            } else if self.is_elsewhere(id) {
                self.refuse(now, id, RefusalReason::NotAMember, "that server should answer elsewhere");
            } else if let Some(peer) = self.links.peer(id)
                && let Some(detail) = self.misfit(id, Role::Peer, Some(peer.server), peer.incarnation)
            {
                self.refuse_certificate(now, id, &detail);
            }
        }
    }

    /// Returns whether this server dialled a member at an address that is not the member's.
    fn is_elsewhere(&self, id: LinkId) -> bool {
        let (Some(link), Some(peer)) = (self.links.link(id), self.links.peer(id)) else { return false };
        let record = self.record(peer.server).filter(|record| record.incarnation == peer.incarnation);
        let place = record.map(|record| &record.peer_address);
        let moved_to = self.members.moved.addresses.get(&peer.server);
        let is_elsewhere = |(dialed, place)| dialed != place && moved_to != Some(dialed);
        link.dialed.as_ref().zip(place).is_some_and(is_elsewhere)
    }

    /// Accepts a member, unless another process with the same server id may still live. Then that process is probed first.
    fn admit(&mut self, now: LocalTime, id: LinkId, hello: Hello, server: ServerId) {
        let older = self.other_processes(server, &hello);
        if older.is_empty() {
            self.establish(now, id, &hello, server);
            return;
        }
        let probe = self.peers.next_probe();
        self.peers.contests.insert(probe, id);
        self.settle_stage(id, Stage::Contested(hello));
        self.links.set_deadline(id, Some(now + CONTEST));
        for link in older {
            self.send(link, &Frame::Ping(probe));
        }
    }

    /// Returns the links of other processes that show the same server id.
    fn other_processes(&self, server: ServerId, hello: &Hello) -> Vec<LinkId> {
        let mut links = self.peers.links_of(server);
        links.retain(|id| self.links.peer(*id).is_some_and(|peer| peer.boot_nonce != hello.boot_nonce));
        links
    }

    fn establish(&mut self, now: LocalTime, id: LinkId, hello: &Hello, server: ServerId) {
        let Some(link) = self.links.link(id) else { return };
        let dialed = link.dialed.is_some();
        let Hello { incarnation, boot_nonce, .. } = *hello;
        self.settle_stage(id, Stage::Peer(PeerLink { server, incarnation, boot_nonce }));
        self.release_connection(id);
        self.probe_for_waiting(now, id, hello);
        if dialed {
            self.peers.outgoing.insert(server, id);
            self.links.set_deadline(id, Some(now + PROBE_EVERY));
            self.announce_kinds(id);
            self.compare_levels_again();
            self.consensus(now, atomix_raft::Input::LinkOpened { to: server });
            return;
        }
        self.send(id, &Frame::Hello(self.hello(Role::Peer)));
        self.watch(now, id);
        // The earlier link is from the same process, which has dialled again. Nothing more comes on it, and nothing was lost.
        if let Some(before) = self.peers.incoming.insert(server, id) {
            self.close(now, before);
        }
    }

    /// Probes a process that was just accepted, if later processes with its server id wait. It is not known yet whether this one
    /// still lives.
    fn probe_for_waiting(&mut self, now: LocalTime, id: LinkId, settled: &Hello) {
        let waits = |newer: &LinkId| match self.links.link(*newer).map(|link| &link.stage) {
            Some(Stage::Contested(hello)) => {
                hello.server == settled.server && hello.boot_nonce != settled.boot_nonce
            }
            _ => false,
        };
        let contests = self.peers.contests.iter().filter(|(_, newer)| waits(newer));
        let contests: Vec<(u64, LinkId)> = contests.map(|(probe, newer)| (*probe, *newer)).collect();
        for (probe, newer) in contests {
            self.send(id, &Frame::Ping(probe));
            self.links.set_deadline(newer, Some(now + CONTEST));
        }
    }

    /// Takes the answer to a probe. If a later process with the same directory waits for it, that one is the duplicate. If the
    /// later process has another directory, it is not known yet which of them has the id, so it may try again.
    pub(crate) fn on_pong(&mut self, now: LocalTime, id: LinkId, token: u64) {
        let Some(newer) = self.peers.contests.get(&token).copied() else { return };
        let (Some(peer), Some(Stage::Contested(hello))) =
            (self.links.peer(id), self.links.link(newer).map(|link| &link.stage))
        else {
            return;
        };
        if hello.server != Some(peer.server) {
            return;
        }
        let same_directory = hello.incarnation == peer.incarnation;
        self.peers.contests.remove(&token);
        if same_directory {
            self.stats.duplicate_refused += 1;
            let detail = "another live process uses this server id";
            self.refuse(now, newer, RefusalReason::DuplicateIdentity, detail);
        } else {
            let detail = "a server with another data directory uses this server id";
            self.refuse(now, newer, RefusalReason::NotAMember, detail);
        }
    }

    /// Disconnects the older process, which did not answer in time. Invariant: each of its links was probed at least that long ago.
    pub(crate) fn end_contest(&mut self, now: LocalTime, id: LinkId) {
        let Some(Stage::Contested(hello)) = self.links.link(id).map(|link| &link.stage) else {
            return;
        };
        let Some(server) = hello.server else { return };
        for older in self.other_processes(server, &hello.clone()) {
            self.close(now, older);
        }
        self.settle_contests(now, server);
    }

    /// Accepts the processes that waited for one that is disconnected by now.
    pub(crate) fn settle_contests(&mut self, now: LocalTime, server: ServerId) {
        let waiting: Vec<(u64, LinkId)> =
            self.peers.contests.iter().map(|(probe, id)| (*probe, *id)).collect();
        for (probe, id) in waiting {
            let Some(Stage::Contested(hello)) = self.links.link(id).map(|link| &link.stage) else {
                self.peers.contests.remove(&probe);
                continue;
            };
            let hello = hello.clone();
            if hello.server == Some(server) && self.other_processes(server, &hello).is_empty() {
                self.peers.contests.remove(&probe);
                self.establish(now, id, &hello, server);
            }
        }
    }

    /// Ends a handshake from this end.
    pub(crate) fn refuse(&mut self, now: LocalTime, id: LinkId, reason: RefusalReason, detail: &str) {
        self.push(Output::Send(id, refusal_frame(reason, detail)));
        if let Some(address) = self.links.link(id).and_then(|link| link.dialed.clone()) {
            self.peers.slow_down(&address);
        }
        self.reject(now, id, detail.into());
    }

    /// The other end has refused this server.
    pub(crate) fn on_refusal(&mut self, now: LocalTime, id: LinkId, refusal: &Refusal) {
        let detail: String = refusal.detail.chars().take(DETAIL_CHARS).collect();
        self.notice(Notice::Refused { link: id, detail: format!("by the other end: {detail}") });
        let dialed = self.links.link(id).and_then(|link| link.dialed.clone());
        if let Some(address) = &dialed {
            self.peers.slow_down(address);
            if matches!(refusal.reason, RefusalReason::NotAMember | RefusalReason::Version)
                && self.peers.refused(address, &detail)
            {
                self.notice(Notice::Rejected { address: address.clone(), detail: detail.clone() });
            }
        }
        self.close(now, id);
        match (refusal.reason, dialed) {
            (RefusalReason::DuplicateIdentity, _) => self.stop(StopReason::DuplicateIdentity(detail)),
            (RefusalReason::ForeignCluster, Some(address)) => self.met_foreign(&address),
            _ => {}
        }
    }
}

/// Returns a refusal as a frame.
pub(crate) fn refusal_frame(reason: RefusalReason, detail: &str) -> Bytes {
    Frame::Refusal(Refusal { reason, detail: detail.into() }).encode(GroupId::DEFAULT)
}

/// Returns the first digits of an incarnation, enough to recognise it.
fn short(incarnation: Incarnation) -> String {
    format!("{:08x}", incarnation.0 >> 96)
}
