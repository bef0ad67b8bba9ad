//! Handles the handshake that starts every connection (I5).
//!
//! If a second process claims a server ID that is already connected, a *contest* decides which one is
//! accepted. This server probes the older process, which keeps its connections if it responds in time.
//! Otherwise, the newer process replaces it.

use atomix_protocol::access::Denial;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, MAGIC, Refusal, RefusalReason, Role};
use atomix_protocol::limits::{KINDS, MEMBERS, PATH_BYTES};
use atomix_protocol::{DecodeError, LinkId, ServerId};
use atomix_session::Action;
use bytes::Bytes;

use super::identity::{self, Remote};
use super::{Connections, former_address, naming, old_peers, probing, refusal_texts, relayed, voter_check};
use crate::admission::{access, limits};
use crate::autopilot::{removal, standing};
use crate::forming::{Forming, bootstrap, twins};
use crate::node::Node;
use crate::node::links::{CONTEST, ClientLink, LinkStage, PROBE_EVERY, PeerLink, VoterCheck};
use crate::output::{Notice, StopReason};

/// Appended to a rejection that would stop this server if there were more evidence.
const UNCONFIRMED: &str = "this server will keep running until members of its own cluster confirm the \
    rejection, because the address may point to a copy of the cluster";

impl Connections {
    // Implements I5 of protocol/identity.md.
    pub(crate) fn on_first_frame(
        &mut self,
        node: &mut Node,
        forming: &mut Forming,
        id: LinkId,
        bytes: &Bytes,
    ) {
        let Some(link) = node.links.link(id) else { return };
        let dialed = link.dialed.is_some();
        let is_relayed = link.relayed.is_some();
        match Frame::decode_first(bytes) {
            Ok(Frame::Nameplate(plate)) => {
                if let Some(hello) = naming::on_nameplate(node, forming, id, &plate) {
                    self.on_hello(node, forming, id, hello);
                }
            }
            // A relayed client must not be able to pose as a server or present a different token.
            Ok(frame) if is_relayed && !matches!(frame, Frame::Hello(Hello { role: Role::Client, .. })) => {
                node.refuse(id, RefusalReason::WrongRole, "only a client's handshake may follow a relay's");
            }
            // Before it sends its token, a client checks whether this server accepts connections without TLS.
            Ok(Frame::Hello(hello)) if !dialed && hello.is_plain_probe() => node.send(id, &Frame::Pong(0)),
            Ok(Frame::Hello(hello)) => {
                if !naming::ask_first(node, id, &hello) {
                    self.on_hello(node, forming, id, hello);
                }
            }
            Ok(Frame::Refusal(refusal)) if dialed => on_refusal(node, forming, id, &refusal),
            Ok(Frame::Token(token)) if !dialed => access::on_token(node, id, token),
            Ok(Frame::RelayHello(hello)) if !dialed => relayed::on_hello(node, id, &hello),
            Err(DecodeError::UnknownGroup(group)) => {
                node.refuse(id, RefusalReason::UnknownGroup, &format!("unknown group {group}"));
            }
            Ok(_) => node.reject(id, "the first frame is not a handshake".into()),
            Err(error) => node.reject(id, format!("the first frame is not a handshake: {error}")),
        }
    }

    fn on_hello(&mut self, node: &mut Node, forming: &mut Forming, id: LinkId, hello: Hello) {
        if hello.role == Role::Client && hello.magic == MAGIC && hello.is_too_old() {
            return old_peers::refuse(node, id, &hello);
        }
        if naming::refuse_unnamed(node, forming, id, &hello) {
            return;
        }
        let Some(link) = node.links.link_mut(id) else { return };
        link.feature_level = hello.feature_level;
        link.voter_check = VoterCheck::Settled;
        let dialed = link.dialed.clone();
        if hello.role == Role::Client
            && voter_check::is_needed_for_token(node, id)
            && self.relays.ask_voter(node, id, &hello)
        {
            return;
        }
        if hello.role == Role::Client
            && let Err(denial) = access::authorize(node, id, Action::Connect)
        {
            // Don't deny a client that merely reached the wrong cluster. A denial could make it give up
            // instead of trying other addresses.
            if hello.cluster.zip(node.configuration()).is_some_and(|(theirs, ours)| theirs != ours.cluster) {
                let detail = "this server belongs to another cluster";
                return node.refuse(id, RefusalReason::ForeignCluster, detail);
            }
            return access::deny(node, id, denial);
        }
        // If the other server was removed, tell it why before checking its certificate. That check would
        // fail, because the certificate no longer matches a member.
        if dialed.is_none()
            && let Some(detail) = removal::verdict(node, &hello)
        {
            return refuse_remote(node, forming, id, &hello, RefusalReason::NotAMember, &detail);
        }
        if let Some(detail) =
            access::certificate_mismatch(node, id, hello.role, hello.server, hello.incarnation)
        {
            let detail = removal::with_referral(node, &hello, detail);
            return access::refuse_certificate(node, id, &detail);
        }
        if twins::shares_our_identity(node, &hello) && forming.renew_identity(node) {
            return;
        }
        self.on_authorized(node, forming, id, hello);
    }

    /// Continues a handshake that passed the checks of the cluster name and the credentials.
    fn on_authorized(&mut self, node: &mut Node, forming: &mut Forming, id: LinkId, hello: Hello) {
        let dialed = node.links.link(id).and_then(|link| link.dialed.clone());
        match identity::classify(node, &hello, dialed.as_ref()) {
            Err((RefusalReason::ForeignCluster, _))
                if hello.role == Role::Peer
                    && let Some(detail) = forming.refusal_while_waiting() =>
            {
                node.refuse(id, RefusalReason::NotAMember, &detail);
            }
            Err((reason, detail)) => {
                let detail = removal::with_referral(node, &hello, detail);
                refuse_remote(node, forming, id, &hello, reason, &detail);
            }
            // Check a server's version last. The rejections above make it stop if it was removed, is a clone
            // or is in the wrong cluster, and that must also happen to an old server.
            Ok(_) if hello.is_too_old() => old_peers::refuse_server(node, forming, id, &hello),
            Ok(Remote::Forming | Remote::Member(_)) if node.failed().is_some() => {
                node.refuse(id, RefusalReason::Busy, "this server's disk has failed");
            }
            Ok(_) if former_address::is_asking(node) => {
                node.refuse(id, RefusalReason::Busy, former_address::ASKING);
            }
            Ok(Remote::Client) if voter_check::is_needed_for_name(node, id) => {
                self.relays.check_name(node, id, &hello)
            }
            Ok(Remote::Client) => admit_client(node, id),
            Ok(Remote::Forming) => {
                // If this server dialed the connection, it has already sent its handshake.
                if dialed.is_none() {
                    node.send(id, &Frame::Hello(identity::hello(node, Role::Peer)));
                }
                let cluster = hello.cluster;
                enter_stage(node, id, LinkStage::Forming(hello));
                if let Some(address) = dialed {
                    node.peers.met_forming(&address, cluster, node.now);
                    bootstrap::send_messages(node, id);
                } else {
                    forming.note_handshake(node, id, cluster);
                    probing::watch(node, id);
                }
            }
            Ok(Remote::Member(server)) => {
                if let Some(address) = &dialed {
                    node.note_address(server, address);
                    if !node.peers.met_member(address, node.now) {
                        // This listed address is just another address for a member. The handshake confirmed
                        // that it belongs to this cluster, and a second connection to the member isn't
                        // needed.
                        return node.close(id);
                    }
                }
                self.admit(node, id, hello, server);
            }
        }
    }

    /// Accepts a member's connection, unless another process with the same server ID is already connected. In
    /// that case, probes the older process to find out whether it is still alive (I5).
    fn admit(&mut self, node: &mut Node, id: LinkId, hello: Hello, server: ServerId) {
        let older = other_processes(node, server, &hello);
        if older.is_empty() {
            return self.establish(node, id, &hello, server);
        }
        let probe = node.peers.next_probe();
        self.contests.insert(probe, id);
        enter_stage(node, id, LinkStage::Contested(hello));
        node.links.set_deadline(id, Some(node.now + CONTEST));
        for link in older {
            node.send(link, &Frame::Ping(probe));
        }
    }

    fn establish(&mut self, node: &mut Node, id: LinkId, hello: &Hello, server: ServerId) {
        let Some(link) = node.links.link(id) else { return };
        let dialed = link.dialed.is_some();
        let Hello { incarnation, boot_nonce, .. } = *hello;
        enter_stage(node, id, LinkStage::Peer(PeerLink { server, incarnation, boot_nonce }));
        node.release_connection(id);
        self.probe_for_waiting(node, id, hello);
        if dialed {
            node.peers.outgoing.insert(server, id);
            node.links.set_deadline(id, Some(node.now + PROBE_EVERY));
            node.send_profile(id);
            crate::admission::doubters::announce(node, id);
            node.levels.changed();
            node.consensus(atomix_raft::Input::LinkOpened { to: server });
            return;
        }
        node.send(id, &Frame::Hello(identity::hello(node, Role::Peer)));
        if node.doubt.is_some() {
            crate::admission::doubters::announce(node, id);
        }
        probing::watch(node, id);
        // The same process dialed again, so its previous connection is obsolete. That connection was just
        // replaced in `incoming`, so closing it doesn't tell Raft that the member disconnected.
        if let Some(before) = node.peers.incoming.insert(server, id) {
            node.close(before);
        }
    }

    /// Probes a newly accepted process if other processes are still waiting to use the same server ID, and
    /// restarts their deadlines. The probe is needed because the accepted process hasn't yet shown that it is
    /// still alive.
    fn probe_for_waiting(&self, node: &mut Node, id: LinkId, settled: &Hello) {
        for (probe, newer) in &self.contests {
            if let Some(LinkStage::Contested(hello)) = node.links.stage(*newer)
                && hello.server == settled.server
                && hello.boot_nonce != settled.boot_nonce
            {
                node.send(id, &Frame::Ping(*probe));
                node.links.set_deadline(*newer, Some(node.now + CONTEST));
            }
        }
    }

    /// Handles the response to a probe. If a newer process was waiting to use the responder's server ID,
    /// rejects that process.
    ///
    /// A newer process with the same data directory is a duplicate. If its directory differs, it isn't known
    /// yet which of the two owns the server ID, so the newer process may retry.
    pub(crate) fn on_pong(&mut self, node: &mut Node, id: LinkId, token: u64) {
        let Some(newer) = self.contests.get(&token).copied() else { return };
        let (Some(peer), Some(LinkStage::Contested(hello))) = (node.links.peer(id), node.links.stage(newer))
        else {
            return;
        };
        if hello.server != Some(peer.server) {
            return;
        }
        let same_directory = hello.incarnation == peer.incarnation;
        self.contests.remove(&token);
        if same_directory {
            node.stats.duplicate_refused += 1;
            let detail = "another running process is using this server ID";
            node.refuse(newer, RefusalReason::DuplicateIdentity, detail);
        } else {
            let detail = "a server with a different data directory is using this server ID";
            node.refuse(newer, RefusalReason::NotAMember, detail);
        }
    }

    /// Disconnects an older process that didn't respond to its probe in time, so that a newer process can use
    /// its server ID.
    ///
    /// Invariant: each of that process's connections was probed at least `CONTEST` ago.
    pub(crate) fn end_contest(&mut self, node: &mut Node, id: LinkId) {
        let Some(LinkStage::Contested(hello)) = node.links.stage(id) else {
            return;
        };
        let Some(server) = hello.server else { return };
        for older in other_processes(node, server, &hello.clone()) {
            node.close(older);
        }
        self.settle_contests(node, server);
    }

    /// Accepts the processes that were waiting to use the ID `server`, once no other connected process is
    /// using it.
    pub(super) fn settle_contests(&mut self, node: &mut Node, server: ServerId) {
        for (probe, id) in self.contests.clone() {
            let Some(LinkStage::Contested(hello)) = node.links.stage(id) else {
                self.contests.remove(&probe);
                continue;
            };
            let hello = hello.clone();
            if hello.server == Some(server) && other_processes(node, server, &hello).is_empty() {
                self.contests.remove(&probe);
                self.establish(node, id, &hello, server);
            }
        }
    }
}

/// Rejects a handshake, and records what it revealed about the dialed address.
fn refuse_remote(
    node: &mut Node,
    forming: &mut Forming,
    id: LinkId,
    hello: &Hello,
    reason: RefusalReason,
    detail: &str,
) {
    let dialed = node.links.link(id).and_then(|link| link.dialed.clone());
    let removed = reason == RefusalReason::NotAMember && hello.server.is_some();
    node.stats.removed_refused += u64::from(removed);
    if reason == RefusalReason::NotAMember
        && let Some(address) = &dialed
    {
        // The other server has a data directory from this cluster. Redial it only if a member is expected at
        // this address.
        node.peers.met_member(address, node.now);
    }
    node.refuse(id, reason, detail);
    if reason == RefusalReason::ForeignCluster
        && let Some(address) = dialed
    {
        forming.met_foreign(node, &address);
    }
}

pub(super) fn admit_client(node: &mut Node, id: LinkId) {
    if limits::is_near_link_limit(node) {
        return node.refuse(id, RefusalReason::Busy, "too many clients");
    }
    if let Err(limit) = limits::count_connection(node, id, 0) {
        return access::deny(node, id, Denial::Limit(limit));
    }
    node.send(id, &Frame::Hello(identity::hello(node, Role::Server)));
    enter_stage(node, id, LinkStage::Client(ClientLink::default()));
    node.tell_servers(&[id]);
}

fn enter_stage(node: &mut Node, id: LinkId, stage: LinkStage) {
    node.links.set_deadline(id, None);
    node.links.set_stage(id, stage);
}

/// Returns the connections of other processes that claim the same server ID as `hello`.
fn other_processes(node: &Node, server: ServerId, hello: &Hello) -> Vec<LinkId> {
    let mut links = node.peers.links_of(server);
    links.retain(|id| node.links.peer(*id).is_some_and(|peer| peer.boot_nonce != hello.boot_nonce));
    links
}

/// Handles a rejection from the other end of a connection, which may require this server to stop.
pub(crate) fn on_refusal(node: &mut Node, forming: &mut Forming, id: LinkId, refusal: &Refusal) {
    if refusal.reason == RefusalReason::DuplicateIdentity && forming.renew_identity(node) {
        return;
    }
    let detail = refusal_texts::for_operator(&refusal.detail);
    node.notice(Notice::Refused { link: id, detail: format!("by the other end: {detail}") });
    let dialed = node.links.link(id).and_then(|link| link.dialed.clone());
    let (verdict, is_confirmed) = match (refusal.reason, &dialed) {
        (RefusalReason::NotAMember, Some(address)) => {
            (removal::reason_to_stop(node, refusal), removal::weigh_refusal(node, address))
        }
        (RefusalReason::DuplicateIdentity, _) => (
            Some(StopReason::DuplicateIdentity(detail.clone())),
            standing::is_duplicate(node, dialed.as_ref()),
        ),
        _ => (None, false),
    };
    if let Some(address) = &dialed {
        removal::follow_referral(node, address, refusal);
        node.peers.slow_down(address);
        let is_doubted = verdict.is_some() && !is_confirmed;
        let detail = if is_doubted { format!("{detail} ({UNCONFIRMED})") } else { detail.clone() };
        let needs_operator =
            is_doubted || matches!(refusal.reason, RefusalReason::NotAMember | RefusalReason::Version);
        // A server that started from seeds logs its removal once the leader has told it the reason.
        let is_explained_later = node.options.autopilot.is_some() && detail.contains(identity::WAS_REMOVED);
        // Every redial gets the same rejection, so log it only when the reason changes.
        if needs_operator && node.peers.refused(address, &detail) && !is_explained_later {
            node.notice(Notice::Rejected { address: address.clone(), detail });
        }
    }
    // After the handshake, a `Version` rejection can only come from the leader's check of a joining server.
    let is_unfit = node.joins() && matches!(node.links.stage(id), Some(LinkStage::Forming(_)));
    node.close(id);
    if let Some(reason) = verdict.filter(|_| is_confirmed) {
        return node.stop(reason);
    }
    match (refusal.reason, dialed) {
        (RefusalReason::WrongRole, Some(address)) if detail == identity::THIS_SERVER => {
            node.peers.met_this_server(&address, node.options.autopilot.is_some());
            forming.discover(node);
        }
        (RefusalReason::Version, _) if is_unfit => node.stop(StopReason::Outdated(detail)),
        (RefusalReason::ForeignCluster, Some(address)) => forming.met_foreign(node, &address),
        _ => {}
    }
}

/// Stores the feature versions that another server supports.
///
/// The server may send them only once per connection, so they are kept even if it isn't in the configuration
/// yet. Any process can pose as such a server, so the number of entries is limited.
pub(crate) fn on_kinds(node: &mut Node, id: LinkId, from: ServerId, kinds: Vec<(String, u16)>) {
    let is_full = node.levels.others.len() >= MEMBERS && node.record(from).is_none();
    let long = kinds.len() > KINDS || kinds.iter().any(|(kind, _)| kind.len() > PATH_BYTES);
    if is_full || long {
        return node.reject(
            id,
            "the handshake lists too many resource type versions, or their names are too long".into(),
        );
    }
    // A server that started from seeds always sends its profile before its feature versions. If no profile
    // arrived on this connection, the server now has a fixed role, even if its role was automatic before it
    // restarted.
    if node.links.link(id).is_some_and(|link| !link.has_profile) {
        node.note_profile(from, None);
    }
    crate::admission::doubters::hear(node, from, &kinds);
    node.levels.hear(from, id, kinds, node.options.program);
}
