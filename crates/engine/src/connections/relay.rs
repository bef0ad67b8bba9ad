//! Relays clients to members that they can't reach directly (A8).
//!
//! For each client, the relay opens a dedicated connection to the destination, referred to as a *call*. The
//! destination can therefore pace and limit a relayed client like any other, a slow client doesn't delay the
//! rest, and client frames never share a connection with Raft messages. The destination's side is in
//! `relayed`.
//!
//! A relayed client therefore uses two of the relay's connections, which both count toward `max-connections`.
//! With TLS, the relay decrypts the client's traffic and encrypts it again.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::access::ANONYMOUS;
use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, Refusal, RefusalReason, Role};
use atomix_protocol::relay::{Destination, MOST_RELAYS, RelayedClient};
use atomix_protocol::text::brief;
use atomix_protocol::{Address, LinkId, Member, ServerId, too_old};
use bytes::Bytes;

use super::voter_check::{self, Verdicts};
use super::{identity, relayed};
use crate::admission::limits;
use crate::admission::origin::TransportIdentity;
use crate::node::Node;
use crate::node::links::{LinkStage, RelayStage, RelayTarget, VoterCheck};
use crate::output::Output;

/// The maximum number of relay connections to one destination that can be in the process of opening at the
/// same time.
///
/// Until its handshake completes, a call counts toward this server's connection limit at the destination.
/// With TLS, it also competes for threads with this server's own connection attempts.
const MAX_PENDING_DIALS: usize = 32;
/// How long a relay keeps forwarding frames after it or its destination left the cluster. The operator who
/// requested the removal may be waiting for the response on this connection.
const LAST_FRAMES: Duration = Duration::from_secs(1);

/// The maximum length of a new server's address, which is enough for a host name and a port.
const ADDRESS_BYTES: usize = 261;

/// The relays that are still being set up.
#[derive(Debug, Default)]
pub(crate) struct Relays {
    /// The client connections for which the relay hasn't dialed the destination yet, sorted by destination.
    waiting: BTreeSet<(RelayTarget, LinkId)>,
    /// The outgoing connections that are waiting for the destination's handshake or for its verdict, sorted
    /// by destination.
    calls: BTreeSet<(RelayTarget, LinkId)>,
    /// The handshakes of clients that aren't being relayed, and only need a voter to check their
    /// permissions.
    unchecked: BTreeMap<LinkId, Hello>,
    verdicts: Verdicts,
    /// The number of requests so far, which a reserve member uses to rotate through the voters.
    requests: u64,
    /// The same for checks. With one counter, a client's checks could make all its requests pick one voter.
    checks: u64,
}

impl Relays {
    /// Handles a client's request to be relayed. `awaits_answer` is true if the connection has a pending
    /// operator request.
    pub(crate) fn on_request(&mut self, node: &mut Node, id: LinkId, to: &Destination, awaits_answer: bool) {
        if awaits_answer || node.links.client(id).is_none_or(|client| client.is_served() || client.reads > 0)
        {
            return node.refuse_and_close(id, "a connection that is already in use can't be relayed");
        }
        self.requests += 1;
        let server = match choose(node, to, self.requests) {
            Ok(server) => server,
            Err(reason) => return decline(node, id, &reason),
        };
        node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
        if node.server().map(RelayTarget::Member) == Some(server) {
            // The client has already reached its destination, which can happen behind a load balancer.
            node.links.set_stage(id, LinkStage::Greeting);
            return node.respond(id, ClientResponse::RelayGranted);
        }
        if earlier_relays(node, id) >= MOST_RELAYS {
            return decline(node, id, "the connection was relayed through too many servers");
        }
        let as_leader = *to == Destination::Leader && leader(node).map(RelayTarget::Member) == Some(server);
        node.links.set_stage(id, LinkStage::Relay(RelayStage::Waiting { server, as_leader, call: None }));
        match to {
            Destination::Newcomer(address) if server == RelayTarget::Newcomer => {
                if self.may_dial(server) {
                    self.call(node, id, server, address.clone());
                } else {
                    decline(node, id, "too many connection attempts to new servers are in progress");
                }
            }
            _ => {
                self.waiting.insert((server, id));
                self.dial_for_waiting_clients(node, server);
            }
        }
    }

    /// Admits or rejects a client with a known name, depending on what a voter says about it.
    pub(super) fn check_name(&mut self, node: &mut Node, id: LinkId, hello: &Hello) {
        let Some(link) = node.links.link_mut(id) else { return };
        link.voter_check = VoterCheck::Pending;
        node.links.set_deadline(id, Some(node.now + voter_check::TIMEOUT));
        if earlier_relays(node, id) >= MOST_RELAYS || !self.ask_voter(node, id, hello) {
            self.verdicts.decide_alone(node, id);
        }
    }

    /// Handles a client whose relay or check couldn't be set up.
    fn give_up(&mut self, node: &mut Node, id: LinkId, reason: &str) {
        let is_checked = node.links.link(id).is_some_and(|link| link.voter_check == VoterCheck::Pending);
        let Some(stage) = node.links.relay(id).filter(|_| is_checked) else {
            return decline(node, id, reason);
        };
        self.forget(node, id, stage);
        // The client still expects the response to its handshake.
        node.links.set_stage(id, LinkStage::Greeting);
        self.verdicts.decide_alone(node, id);
    }

    /// Closes a connection whose relay wasn't set up in time, or whose `LAST_FRAMES` period is over.
    pub(crate) fn on_deadline(&mut self, node: &mut Node, id: LinkId, stage: RelayStage) {
        match stage {
            RelayStage::Waiting { server, .. } => {
                self.give_up(node, id, &format!("{server} is not responding"))
            }
            _ => node.close(id),
        }
    }

    /// Asks a voter to check a client's handshake. Returns `false` if there is no voter to ask.
    pub(super) fn ask_voter(&mut self, node: &mut Node, id: LinkId, hello: &Hello) -> bool {
        self.checks += 1;
        let Ok(server) = choose(node, &Destination::Leader, self.checks) else { return false };
        node.links
            .set_stage(id, LinkStage::Relay(RelayStage::Waiting { server, as_leader: false, call: None }));
        self.unchecked.insert(id, hello.clone());
        self.waiting.insert((server, id));
        self.dial_for_waiting_clients(node, server);
        true
    }

    fn may_dial(&self, server: RelayTarget) -> bool {
        self.calls.range(links_of(server)).count() < MAX_PENDING_DIALS
    }

    /// Opens a connection to `server` for each waiting client, with at most `MAX_PENDING_DIALS` opening at a
    /// time.
    fn dial_for_waiting_clients(&mut self, node: &mut Node, server: RelayTarget) {
        let RelayTarget::Member(member) = server else { return };
        while self.may_dial(server)
            && let Some((_, client)) = self.waiting.range(links_of(server)).next().copied()
        {
            self.waiting.remove(&(server, client));
            match address_of(node, member) {
                Ok(address) => self.call(node, client, server, address),
                Err(reason) => self.give_up(node, client, &reason),
            }
        }
    }

    fn call(&mut self, node: &mut Node, client: LinkId, server: RelayTarget, address: Address) {
        let Some(RelayStage::Waiting { as_leader, .. }) = node.links.relay(client) else { return };
        if limits::is_near_link_limit(node) {
            return self.give_up(node, client, "too many clients");
        }
        let call = node.links.next_id();
        node.links.insert(
            call,
            Some(address.clone()),
            LinkStage::Relay(RelayStage::Connecting { server, client }),
        );
        let waiting = RelayStage::Waiting { server, as_leader, call: Some(call) };
        node.links.set_stage(client, LinkStage::Relay(waiting));
        self.calls.insert((server, call));
        node.push(Output::Dial(call, address));
    }

    /// Handles a frame on a connection that is part of a relay.
    pub(crate) fn on_frame(&mut self, node: &mut Node, id: LinkId, stage: RelayStage, bytes: &Bytes) {
        match stage {
            RelayStage::Forwarding { other, .. } => node.push(Output::Send(other, bytes.clone())),
            RelayStage::Connecting { server, client } => self.on_answer(node, id, server, client, bytes),
            RelayStage::Checking { client, .. } => self.verdicts.on_response(node, id, client, bytes),
            RelayStage::AwaitingIntroduction { by } => relayed::on_introduction(node, id, by, bytes),
            RelayStage::Waiting { .. } => {
                node.reject(id, "received a frame before the relay request was accepted".into())
            }
        }
    }

    /// Handles the destination's first frame. This method verifies the destination's identity before it
    /// forwards the client's token.
    fn on_answer(&mut self, node: &mut Node, id: LinkId, server: RelayTarget, client: LinkId, bytes: &Bytes) {
        let answered = match Frame::decode_first(bytes) {
            Ok(Frame::RelayHello(hello)) if hello.is_too_old() => Err(too_old::server(&hello)),
            Ok(Frame::RelayHello(hello))
                if server == RelayTarget::Newcomer && relayed::is_newcomer(&hello) =>
            {
                Ok(server)
            }
            Ok(Frame::RelayHello(hello)) => relayed::member_at(node, id, &hello).map(RelayTarget::Member),
            Ok(Frame::Refusal(refusal)) => Err(brief(refusal.detail)),
            _ => Err("its first frame is not a handshake".into()),
        };
        let reason = match answered {
            Ok(found) if found == server => {
                introduce(node, id, server, client);
                if let Some(hello) = self.unchecked.remove(&client) {
                    node.links.set_stage(id, LinkStage::Relay(RelayStage::Checking { server, client }));
                    return node.send(id, &Frame::Hello(hello));
                }
                self.calls.remove(&(server, id));
                join(node, id, server, client);
                return self.dial_for_waiting_clients(node, server);
            }
            Ok(found) => format!("{found} responded at its address instead"),
            Err(reason) => reason,
        };
        node.close(id);
        self.give_up(node, client, &format!("connecting to {server} failed: {reason}"));
    }

    /// Forgets a closed connection, and closes the other connection of the same relay.
    pub(super) fn forget(&mut self, node: &mut Node, id: LinkId, stage: RelayStage) {
        self.unchecked.remove(&id);
        match stage {
            RelayStage::Waiting { server, call: None, .. } => _ = self.waiting.remove(&(server, id)),
            RelayStage::Waiting { call: Some(other), .. } | RelayStage::Forwarding { other, .. } => {
                if node.links.link(other).is_some() {
                    node.close(other);
                }
            }
            RelayStage::Connecting { server, client } | RelayStage::Checking { server, client } => {
                self.calls.remove(&(server, id));
                if matches!(node.links.relay(client), Some(RelayStage::Waiting { call, .. }) if call == Some(id))
                {
                    self.give_up(node, client, &format!("{server} is not responding"));
                }
                self.dial_for_waiting_clients(node, server);
            }
            RelayStage::AwaitingIntroduction { .. } => {}
        }
    }
}

/// Sends the relay's handshake on a connection to the destination that just opened.
pub(super) fn on_dialed(node: &mut Node, id: LinkId) {
    node.send(id, &Frame::RelayHello(identity::hello(node, Role::Peer)));
}

/// Turns away the clients that are waiting to be relayed to a previous leader. That server may be frozen, so
/// the clients should ask again.
pub(crate) fn on_leader_changed(node: &mut Node, leader: Option<ServerId>) {
    for id in node.links.ids() {
        if let Some(RelayStage::Waiting { server, as_leader: true, .. }) = node.links.relay(id)
            && leader.map(RelayTarget::Member) != Some(server)
        {
            decline(node, id, "the leader has changed");
        }
    }
}

/// Schedules a relay to close if a membership change removed its destination.
pub(super) fn check_link(node: &mut Node, id: LinkId) {
    if let Some(RelayStage::Forwarding { server: RelayTarget::Member(server), .. }) = node.links.relay(id)
        && relayed::member(node, server).is_none()
    {
        close_soon(node, id);
    }
}

/// Schedules a relayed connection to close after `LAST_FRAMES`. Returns `false` and does nothing if the
/// connection isn't forwarding frames.
pub(crate) fn close_soon(node: &mut Node, id: LinkId) -> bool {
    let forwards = matches!(node.links.relay(id), Some(RelayStage::Forwarding { .. }));
    if forwards && node.links.link(id).is_some_and(|link| !link.has_deadline()) {
        node.links.set_deadline(id, Some(node.now + LAST_FRAMES));
    }
    forwards
}

/// Sends the client's name, address and token to the destination.
fn introduce(node: &mut Node, call: LinkId, server: RelayTarget, client: LinkId) {
    let Some(origin) = node.links.link(client).map(|link| &link.origin) else { return };
    let mut introduction = RelayedClient::default();
    introduction.peer = origin.peer.as_deref().map(Into::into);
    introduction.remote = origin.remote.to_string();
    if server != RelayTarget::Newcomer {
        introduction.token = origin.token.as_ref().map(|(token, _)| token.clone());
    } else if origin.transport_identity == TransportIdentity::Missing
        && let Some(cluster) = origin.peer.as_deref().and_then(|peer| peer.strip_suffix(ANONYMOUS))
        && let Some(name) = origin.name()
    {
        // A new server isn't a member yet, so it must not receive the client's token. With TLS it still needs
        // to know who the client is, so send the name of the token's owner instead.
        introduction.peer = Some(format!("{cluster}client/{name}"));
    }
    introduction.earlier_relays = earlier_relays(node, client);
    node.send(call, &Frame::RelayedClient(introduction));
}

/// Completes the relay, and starts forwarding frames between the client and the destination.
fn join(node: &mut Node, call: LinkId, server: RelayTarget, client: LinkId) {
    if node.links.link(client).is_none() {
        return node.close(call);
    }
    node.respond(client, ClientResponse::RelayGranted);
    for (id, other) in [(call, client), (client, call)] {
        node.links.set_stage(id, LinkStage::Relay(RelayStage::Forwarding { server, other }));
    }
    node.links.set_deadline(client, None);
    node.stats.relays += 1;
}

fn links_of(server: RelayTarget) -> RangeInclusive<(RelayTarget, LinkId)> {
    (server, LinkId(0))..=(server, LinkId(u64::MAX))
}

/// Resolves a client's requested destination to a server. If a client asks a reserve member for the leader,
/// `rotation` selects which voter to use instead.
fn choose(node: &Node, to: &Destination, rotation: u64) -> Result<RelayTarget, String> {
    let Some(raft) = &node.raft else { return Err("it is not an active member of a cluster".into()) };
    let own = raft.configuration().member(raft.server());
    let member_at = |address: &Address| {
        let is_there = |member: &&Member| [&member.client_address, &member.peer_address].contains(&address);
        own.into_iter().chain(&raft.configuration().members).find(is_there).map(|member| member.id)
    };
    let member = match to {
        Destination::Member(address) => member_at(address).ok_or("no member has that address")?,
        Destination::Newcomer(address) => match member_at(address) {
            Some(member) if member == raft.server() || node.peers.reaches(member) => member,
            _ if !node.is_current() => return Err("its access rules may be out of date".into()),
            _ if address.as_str().len() > ADDRESS_BYTES => return Err("the address is too long".into()),
            _ => return Ok(RelayTarget::Newcomer),
        },
        Destination::Leader if node.is_reserve() => {
            let voters = raft.configuration().voters().filter(|voter| address_of(node, *voter).is_ok());
            let voters: Vec<ServerId> = voters.collect();
            // Rotate through the voters, because any one of them may be cut off from the leader.
            let place = rotation.checked_rem(voters.len() as u64).ok_or("it can't reach any voter")?;
            voters[place as usize]
        }
        Destination::Leader => leader(node).ok_or("it doesn't know of a leader")?,
        _ => return Err("this type of destination is not supported".into()),
    };
    Ok(RelayTarget::Member(member))
}

fn leader(node: &Node) -> Option<ServerId> {
    node.raft.as_ref()?.leader()
}

/// Returns the address at which this server is connected to a member. Fails if there is no connection.
fn address_of(node: &Node, server: ServerId) -> Result<Address, String> {
    let link = node.peers.outgoing.get(&server).and_then(|id| node.links.link(*id));
    match link.filter(|_| relayed::member(node, server).is_some()) {
        Some(link) if let Some(address) = &link.dialed => Ok(address.clone()),
        _ => Err(format!("it is not connected to server {server}")),
    }
}

fn earlier_relays(node: &Node, id: LinkId) -> u8 {
    node.links.link(id).and_then(|link| link.relayed).map_or(0, |relayed| relayed.relays)
}

/// Tells a client why it can't be relayed, and closes its connection. The client did nothing wrong, so this
/// doesn't count as a rejected frame.
fn decline(node: &mut Node, id: LinkId, reason: &str) {
    if node.links.link(id).is_some() {
        let detail = format!("the server at {} can't relay this client: {reason}", node.options.address);
        node.send(id, &Frame::Refusal(Refusal { reason: RefusalReason::Busy, detail }));
        node.close(id);
    }
}
