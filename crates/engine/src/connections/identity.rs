//! Identifies the process at the other end of a connection as a client, a member, or a server that doesn't
//! share a cluster with this one yet (I5).

use atomix_protocol::handshake::{Hello, MAGIC, RefusalReason, Role, VERSIONS};
use atomix_protocol::{Address, GroupId, Incarnation, LinkId, Member, MemberKind, ServerId};

use super::refusal_texts::COME_BACK;
use super::{relay, relayed};
use crate::admission::access;
use crate::node::Node;
use crate::node::links::LinkStage;

/// The rejection message that a server sends when it receives its own handshake.
// Other versions match on this text, so never reword it.
pub(super) const THIS_SERVER: &str = "that is this very server";
/// The end of the rejection message that a server sends to another process with the same identity.
// Other versions match on this text, so never reword it.
pub(super) const DUPLICATE_IDENTITY: &str = "uses this data directory's identity";
/// Part of the rejection message that any member sends to a removed server.
// Other versions match on this text, so never reword it.
pub(crate) const WAS_REMOVED: &str = "it was removed";

/// What the other end of a connection turned out to be.
pub(super) enum Remote {
    Client,
    /// Another server. Either that server or this one, or both, has no cluster yet.
    Forming,
    /// A member of the same cluster.
    Member(ServerId),
}

/// Why a handshake is rejected.
type Rejection = (RefusalReason, String);

/// Returns this server's handshake.
pub(crate) fn hello(node: &Node, role: Role) -> Hello {
    let cluster = node.configuration().map(|configuration| configuration.cluster);
    let common = Hello::of_client(cluster, node.options.boot_nonce);
    Hello { role, server: node.server(), incarnation: node.identity.incarnation, ..common }
}

/// Identifies the other end of a connection from its handshake, or returns the reason to reject it.
pub(super) fn classify(node: &Node, hello: &Hello, dialed: Option<&Address>) -> Result<Remote, Rejection> {
    if hello.magic != MAGIC {
        return Err((RefusalReason::Version, "another protocol".into()));
    }
    let (oldest, newest) = hello.versions;
    let has_common_version = oldest <= newest && oldest <= VERSIONS.1 && VERSIONS.0 <= newest;
    if !has_common_version {
        return Err((
            RefusalReason::Version,
            format!("no common version: {:?} here, {:?} there", VERSIONS, hello.versions),
        ));
    }
    if hello.group != GroupId::DEFAULT {
        return Err((RefusalReason::UnknownGroup, format!("unknown group {}", hello.group)));
    }
    if hello.role == Role::Server || (dialed.is_some() && hello.role != Role::Peer) {
        return Err((RefusalReason::WrongRole, "this connection doesn't accept that type of peer".into()));
    }
    let ours = node.configuration().map(|configuration| configuration.cluster);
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
            check_identity(node, hello)?;
            if !common {
                return Ok(Remote::Forming);
            }
            membership_of(node, hello, dialed)
        }
    }
}

/// Rejects a handshake that carries this server's own identity.
fn check_identity(node: &Node, hello: &Hello) -> Result<(), Rejection> {
    if hello.incarnation != node.identity.incarnation {
        return Ok(());
    }
    if hello.boot_nonce == node.options.boot_nonce {
        return Err((RefusalReason::WrongRole, THIS_SERVER.into()));
    }
    // Two processes with the same identity reject each other. If this process knows of a leader, it is active
    // in the cluster, so it tells the other process to stop. A member that has no leader doesn't do that,
    // because it might be a clone telling the original to stop. It leaves it to another member to find out
    // which process is alive.
    let takes_part = node.raft.as_ref().is_none_or(|raft| {
        raft.leader().is_some_and(|leader| leader != raft.server() || node.is_established())
    });
    let reason = if takes_part { RefusalReason::DuplicateIdentity } else { RefusalReason::WrongRole };
    Err((reason, format!("the server at {} {DUPLICATE_IDENTITY}", node.options.address)))
}

/// Checks that a server of this cluster is the member that its handshake claims to be.
///
/// If this server's configuration is too old to include the ID, the other server is accepted provisionally,
/// and Raft decides which of its messages count. A removed server is rejected.
fn membership_of(node: &Node, hello: &Hello, dialed: Option<&Address>) -> Result<Remote, Rejection> {
    let refused = |detail| Err((RefusalReason::NotAMember, detail));
    let directory = short(hello.incarnation);
    let Some(server) = hello.server else {
        return refused(format!("the data directory {directory} is not a member's"));
    };
    let Some(member) = node.record(server) else {
        let newest = node.roster.committed.as_ref().or(node.configuration());
        let (index, next) = newest.map_or_else(Default::default, |c| (c.index, c.next_server_id));
        let named = node.configuration().and_then(|c| c.member_by_incarnation(hello.incarnation));
        return match named {
            Some(member) => refused(format!("the data directory {directory} is server {}", member.id)),
            // IDs are assigned in order and never reused, so this one belonged to a member that was removed.
            None if server.0 < next => refused(format!(
                "server {server} is not a member of configuration {index}: {WAS_REMOVED}{COME_BACK}; with \
                 TLS, also add it with `atomix member add`"
            )),
            None => Ok(Remote::Member(server)),
        };
    };
    if belongs_to_another(node, member, hello.incarnation) {
        return refused(format!("the data directory {directory} does not belong to server {server}"));
    }
    // The member record belongs to a different data directory, but may still be rolled back. Accept the
    // server, and don't compare its address with that record's.
    if member.incarnation != hello.incarnation {
        return Ok(Remote::Member(server));
    }
    let is_reached = node.peers.reaches(server);
    match dialed.filter(|address| node.peers.expects_member(address)) {
        Some(address) if *address != member.peer_address && is_reached => refused(format!(
            "server {server} responded at {address}, but its recorded address is {}",
            member.peer_address
        )),
        _ => Ok(Remote::Member(server)),
    }
}

/// Returns whether the server ID claimed on a connection belongs to a different data directory. This server
/// may have learned that only after the handshake.
pub(crate) fn shows_anothers_id(node: &Node, id: LinkId) -> bool {
    let (server, incarnation) = match node.links.stage(id) {
        Some(LinkStage::Peer(peer)) => (Some(peer.server), peer.incarnation),
        Some(LinkStage::Contested(hello)) => (hello.server, hello.incarnation),
        _ => return false,
    };
    server
        .and_then(|server| node.record(server))
        .is_some_and(|record| belongs_to_another(node, record, incarnation))
}

/// Returns whether `record` proves that its server ID belongs to a data directory other than `incarnation`.
///
/// A learner's record proves nothing if it may come from a change that an earlier leader didn't commit. A
/// later leader may have given the same ID to this directory, whose server could even be the leader by now.
/// Accepting the server is safe, because a learner's responses don't count toward elections or commits.
fn belongs_to_another(node: &Node, record: &Member, incarnation: Incarnation) -> bool {
    if record.incarnation == incarnation {
        return false;
    }
    let of_earlier_leader = node.raft.as_ref().is_some_and(|raft| {
        let change = raft.configuration().index;
        change > raft.commit_index() && raft.entry_term(change) != Some(raft.term())
    });
    record.kind != MemberKind::Learner || !of_earlier_leader
}

pub(crate) fn refuse_id(node: &mut Node, id: LinkId) {
    node.refuse(id, RefusalReason::NotAMember, "that server ID belongs to a different data directory");
}

/// Rechecks a connection after a membership change. The new configuration may show that a provisionally
/// accepted server is using an ID that belongs to another data directory, or is at the wrong address (I5).
pub(crate) fn check_link(node: &mut Node, id: LinkId) {
    relay::check_link(node, id);
    relayed::check_link(node, id);
    if shows_anothers_id(node, id) {
        refuse_id(node, id);
    } else if is_elsewhere(node, id) {
        node.refuse(id, RefusalReason::NotAMember, "that server is expected at a different address");
    } else if let Some(peer) = node.links.peer(id)
        && let Some(detail) =
            access::certificate_mismatch(node, id, Role::Peer, Some(peer.server), peer.incarnation)
    {
        access::refuse_certificate(node, id, &detail);
    }
}

/// Returns whether this connection reached a member at an unexpected address. The expected addresses are the
/// one in the configuration and any that the member is known to have moved to.
fn is_elsewhere(node: &Node, id: LinkId) -> bool {
    let (Some(link), Some(peer)) = (node.links.link(id), node.links.peer(id)) else { return false };
    let record = node.record(peer.server).filter(|record| record.incarnation == peer.incarnation);
    let (Some(dialed), Some(record)) = (&link.dialed, record) else { return false };
    let moved_to = node.roster.moved.get(&peer.server);
    *dialed != record.peer_address && moved_to != Some(dialed)
}

/// Returns the first eight hex digits of an incarnation, which are enough to recognize it.
fn short(incarnation: Incarnation) -> String {
    format!("{:08x}", incarnation.0 >> 96)
}
