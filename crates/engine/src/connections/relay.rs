//! Relays clients to members that they can't reach (A8).
//!
//! Each client gets a link of its own to the member. So the member paces and limits it like any client, a slow
//! one holds up no other, and no frame of a client shares a link with consensus.

use core::time::Duration;
use std::collections::BTreeSet;

use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{OPERATORS, Refusal, RefusalReason, Role};
use atomix_protocol::relay::{Destination, Introduction, MOST_RELAYS, RelayFrame};
use atomix_protocol::text::brief;
use atomix_protocol::{Address, LinkId, Member, MemberKind, ServerId};
use atomix_session::Action;
use bytes::Bytes;

use super::{identity, relayed};
use crate::node::Node;
use crate::node::links::{LinkStage, RelayStage};
use crate::output::Output;
use crate::{access, limits};

/// Most calls to one member at once. Until its handshake, a call counts for this server's connections there.
/// With TLS it also shares threads with this server's own dials.
const CALLS: usize = 32;
/// How long frames still pass after the relay or its destination has left the cluster. The operator who has
/// requested that may wait for the answer.
const LAST_FRAMES: Duration = Duration::from_secs(1);

/// The relays that are being set up, by their destinations.
#[derive(Debug, Default)]
pub(crate) struct Relays {
    /// Links of clients that have no call yet.
    waiting: BTreeSet<(ServerId, LinkId)>,
    /// Links to members whose handshake has not arrived yet.
    calls: BTreeSet<(ServerId, LinkId)>,
}

impl Relays {
    /// Handles a client's request. `awaits_answer` states whether the link has an operator's request pending.
    pub(crate) fn on_request(&mut self, node: &mut Node, id: LinkId, to: &Destination, awaits_answer: bool) {
        if awaits_answer || node.links.client(id).is_none_or(|client| client.is_served() || client.reads > 0)
        {
            return node.turn_away(id, "a link that is in use can't be relayed");
        }
        if let Err(denial) = access::authorize(node, id, Action::Connect) {
            return access::deny(node, id, denial);
        }
        let server = match choose(node, id, to) {
            Ok(server) => server,
            Err(reason) => return decline(node, id, &reason),
        };
        node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
        if node.server() == Some(server) {
            // A load balancer has led the client to its destination.
            node.links.set_stage(id, LinkStage::Greeting);
            return send(node, id, &RelayFrame::Granted);
        }
        if earlier_relays(node, id) >= MOST_RELAYS {
            return decline(node, id, "the connection has passed too many servers");
        }
        let as_leader = *to == Destination::Leader && leader(node) == Some(server);
        node.links.set_stage(id, LinkStage::Relay(RelayStage::Waiting { server, as_leader, call: None }));
        self.waiting.insert((server, id));
        self.call_waiting(node, server);
    }

    /// Dials a member for the clients that wait, as far as the limit of calls allows.
    fn call_waiting(&mut self, node: &mut Node, server: ServerId) {
        let of_server = || (server, LinkId(0))..=(server, LinkId(u64::MAX));
        while self.calls.range(of_server()).count() < CALLS
            && let Some((_, client)) = self.waiting.range(of_server()).next().copied()
        {
            self.waiting.remove(&(server, client));
            let Some(RelayStage::Waiting { as_leader, .. }) = node.links.relay(client) else { continue };
            let address = match address_of(node, server) {
                Ok(_) if limits::is_crowded(node) => Err("too many clients".into()),
                address => address,
            };
            match address {
                Ok(address) => {
                    let call = node.links.next_id();
                    let calling = LinkStage::Relay(RelayStage::Calling { server, client });
                    node.links.insert(call, Some(address.clone()), calling);
                    let waiting = RelayStage::Waiting { server, as_leader, call: Some(call) };
                    node.links.set_stage(client, LinkStage::Relay(waiting));
                    self.calls.insert((server, call));
                    node.push(Output::Dial(call, address));
                }
                Err(reason) => decline(node, client, &reason),
            }
        }
    }

    /// Handles a frame on a link that takes part in a relay.
    pub(crate) fn on_frame(&mut self, node: &mut Node, id: LinkId, stage: RelayStage, bytes: &Bytes) {
        match stage {
            RelayStage::Forwarding { other, .. } => node.push(Output::Send(other, bytes.clone())),
            RelayStage::Calling { server, client } => self.on_answer(node, id, server, client, bytes),
            RelayStage::Called { by } => relayed::on_introduction(node, id, by, bytes),
            RelayStage::Waiting { .. } => node.reject(id, "a frame before the relay was granted".into()),
        }
    }

    /// Takes the first frame of a called member. The client's token leaves only after this check.
    fn on_answer(&mut self, node: &mut Node, id: LinkId, server: ServerId, client: LinkId, bytes: &Bytes) {
        let answered = match (RelayFrame::decode_first(bytes), Frame::decode_first(bytes)) {
            (Some(hello), _) => relayed::member_at(node, id, &hello),
            (_, Ok(Frame::Refusal(refusal))) => Err(brief(refusal.detail)),
            _ => Err("its first frame is not a handshake".into()),
        };
        let reason = match answered {
            Ok(found) if found == server => {
                self.calls.remove(&(server, id));
                join(node, id, server, client);
                return self.call_waiting(node, server);
            }
            Ok(found) => format!("server {found} answers at its address"),
            Err(reason) => reason,
        };
        decline(node, client, &format!("the call to server {server} has failed: {reason}"));
        node.close(id);
    }

    /// Forgets a closed link, and closes the other link of its relay.
    pub(super) fn forget(&mut self, node: &mut Node, id: LinkId, stage: RelayStage) {
        match stage {
            RelayStage::Waiting { server, call: None, .. } => _ = self.waiting.remove(&(server, id)),
            RelayStage::Waiting { call: Some(other), .. } | RelayStage::Forwarding { other, .. } => {
                if node.links.link(other).is_some() {
                    node.close(other);
                }
            }
            RelayStage::Calling { server, client } => {
                self.calls.remove(&(server, id));
                decline(node, client, &format!("server {server} does not answer"));
                self.call_waiting(node, server);
            }
            RelayStage::Called { .. } => {}
        }
    }
}

/// The link to a called member is open. This end sends its handshake first.
pub(super) fn on_dialed(node: &mut Node, id: LinkId) {
    send(node, id, &RelayFrame::Hello(identity::hello(node, Role::Peer)));
}

/// Closes a link whose relay was not set up in time, or has had the time for its last frames.
pub(crate) fn on_deadline(node: &mut Node, id: LinkId, stage: RelayStage) {
    match stage {
        RelayStage::Waiting { server, .. } => decline(node, id, &format!("server {server} does not answer")),
        _ => node.close(id),
    }
}

/// Ends the wait of clients for an earlier leader. That one may be frozen, and the clients should ask again.
pub(crate) fn on_leader_changed(node: &mut Node, leader: Option<ServerId>) {
    for id in node.links.ids() {
        if let Some(RelayStage::Waiting { server, as_leader: true, .. }) = node.links.relay(id)
            && leader != Some(server)
        {
            decline(node, id, "the leader has changed");
        }
    }
}

/// Checks a link again after a change of the configuration.
pub(super) fn check_link(node: &mut Node, id: LinkId) {
    if let Some(RelayStage::Forwarding { server, .. }) = node.links.relay(id)
        && relayed::member(node, server).is_none()
    {
        close_soon(node, id);
    }
}

/// Lets a relay pass its last frames. Returns `false` if the link passes no frames on.
pub(crate) fn close_soon(node: &mut Node, id: LinkId) -> bool {
    let forwards = matches!(node.links.relay(id), Some(RelayStage::Forwarding { .. }));
    if forwards && node.links.link(id).is_some_and(|link| !link.has_deadline()) {
        node.links.set_deadline(id, Some(node.now + LAST_FRAMES));
    }
    forwards
}

/// Introduces a client to the called member, and passes their frames on from now on.
fn join(node: &mut Node, call: LinkId, server: ServerId, client: LinkId) {
    let Some(origin) = node.links.link(client).map(|link| &link.origin) else { return node.close(call) };
    let mut introduction = Introduction::default();
    introduction.peer = origin.peer.as_deref().map(Into::into);
    introduction.remote = origin.remote.to_string();
    introduction.token = origin.token.as_ref().map(|(token, _)| token.clone());
    introduction.earlier_relays = earlier_relays(node, client);
    send(node, call, &RelayFrame::Introduction(introduction));
    send(node, client, &RelayFrame::Granted);
    for (id, other) in [(call, client), (client, call)] {
        node.links.set_stage(id, LinkStage::Relay(RelayStage::Forwarding { server, other }));
    }
    node.links.set_deadline(client, None);
    node.stats.relays += 1;
}

/// Returns the member that a destination stands for.
fn choose(node: &Node, id: LinkId, to: &Destination) -> Result<ServerId, String> {
    let Some(raft) = &node.raft else { return Err("it takes no part in a cluster".into()) };
    let members = &raft.configuration().members;
    let own = raft.configuration().member(raft.server());
    match to {
        Destination::Member(address) => {
            let is_there =
                |member: &&Member| [&member.client_address, &member.peer_address].contains(&address);
            let found = own.into_iter().chain(members).find(is_there);
            found.map(|member| member.id).ok_or_else(|| "no member has that address".into())
        }
        Destination::Leader if own.is_some_and(|own| own.kind == MemberKind::Reserve) => {
            let voters = raft.configuration().voters().filter(|voter| address_of(node, *voter).is_ok());
            let voters: Vec<ServerId> = voters.collect();
            // The voters take turns, because one may be cut off from the leader.
            let place = id.0.checked_rem(voters.len() as u64).ok_or("it reaches no voter")?;
            Ok(voters[place as usize])
        }
        Destination::Leader => leader(node).ok_or_else(|| "it knows no leader".into()),
        _ => Err("it does not know that kind of destination".into()),
    }
}

fn leader(node: &Node) -> Option<ServerId> {
    node.raft.as_ref()?.leader()
}

/// Returns the address at which this server is connected to a member, if that member accepts relays.
fn address_of(node: &Node, server: ServerId) -> Result<Address, String> {
    let link = node.peers.outgoing.get(&server).and_then(|id| node.links.link(*id));
    match link.filter(|_| relayed::member(node, server).is_some()) {
        Some(link) if link.feature_level < OPERATORS => {
            Err(format!("server {server} is too old: upgrade it"))
        }
        Some(link) if let Some(address) = &link.dialed => Ok(address.clone()),
        _ => Err(format!("it is not connected to server {server}")),
    }
}

fn earlier_relays(node: &Node, id: LinkId) -> u8 {
    node.links.link(id).and_then(|link| link.relayed).map_or(0, |relayed| relayed.relays)
}

/// Tells a client why it gets no relay, and closes its link. The client has done nothing wrong, so no refusal
/// is counted.
fn decline(node: &mut Node, id: LinkId, reason: &str) {
    if node.links.link(id).is_some() {
        let detail = format!("the server at {} can't relay this client: {reason}", node.options.address);
        node.send(id, &Frame::Refusal(Refusal { reason: RefusalReason::Busy, detail }));
        node.close(id);
    }
}

pub(super) fn send(node: &mut Node, id: LinkId, frame: &RelayFrame) {
    node.push(Output::Send(id, frame.encode()));
}
