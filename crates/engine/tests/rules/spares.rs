//! Tests spare connections, which clients keep when there are many of them so that they don't all have to
//! reconnect after a leader change.

use std::time::Duration;

use atomix_engine::Input;
use atomix_protocol::access::{Denial, Limit, Right};
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::{GroupId, LinkId};
use atomix_resource::permissions::op::RemoveToken;
use atomix_session::SessionState;

use crate::support::access_rules::certificate;
use crate::support::single_server::{SingleServer, address, client, on_disk};
use crate::support::world::{CLIENTS, World};

const CROWD: usize = 64;
/// Time in which each client of that crowd is invited, and has dialled its spares.
const SETTLE: Duration = Duration::from_secs(8);

fn gather(world: &mut World, sessions: usize) {
    while world.clients.len() < sessions {
        world.named("team");
    }
    world.run(SETTLE);
}

/// Returns the number of links between clients and followers.
fn spare_links(world: &World) -> usize {
    let followers = (0..world.servers.len()).filter(|server| Some(*server) != world.leader());
    let of_server =
        |server| (0..world.clients.len()).map(move |client| world.links_between(CLIENTS + client, server));
    followers.flat_map(of_server).sum()
}

/// Returns the last link that each client has dialled to each server.
fn dials(world: &World) -> Vec<LinkId> {
    world.accepted.iter().filter(|((from, _), _)| *from >= CLIENTS).map(|(_, link)| *link).collect()
}

fn await_return(world: &mut World, old_leader: usize) {
    world.until("another leader", |world| world.leader().is_some_and(|leader| leader != old_leader));
    world.run(Duration::from_secs(3));
    let mut allowed = world.clients.iter().filter(|client| client.core.denial().is_none());
    assert!(allowed.all(|client| client.core.state() == SessionState::Connected));
}

#[test]
fn s18_only_a_crowd_keeps_spares() {
    let mut world = World::formed(3);
    gather(&mut world, CROWD - 1);
    assert_eq!(spare_links(&world), 0);
    world.named("team");
    world.run(Duration::from_secs(4));
    assert_eq!(spare_links(&world), 0, "a short command pays for spares");
    world.run(SETTLE);
    assert_eq!(spare_links(&world), 2 * CROWD);
    for client in CROWD / 2 - 1..CROWD {
        world.clients[client].core.close(world.now);
        world.drain(CLIENTS + client);
    }
    world.run(Duration::from_secs(3));
    assert_eq!(spare_links(&world), 0);
}

#[test]
fn s18_a_crowd_needs_no_new_connection_after_a_change_of_leader() {
    let mut world = World::formed(3);
    gather(&mut world, CROWD);
    let before = dials(&world);
    for change in [World::hand_over, World::hand_over, World::crash] {
        let leader = world.leader().expect("a leader");
        change(&mut world, leader);
        await_return(&mut world, leader);
        assert!(dials(&world) == before, "a client has dialled although it had a spare");
    }
    let dead = world.servers.iter().position(|server| server.engine.is_none()).expect("one has crashed");
    world.start(dead);
    world.run(SETTLE + Duration::from_secs(1));
    assert_eq!(spare_links(&world), 2 * CROWD, "a restarted voter lacks spares");
}

impl World {
    fn hand_over(&mut self, leader: usize) {
        let desk = self.desk(leader);
        self.ordered(desk, 1, atomix_protocol::client::ManageAction::Transfer(None));
    }
}

#[test]
fn s18_spares_end_with_their_token_and_with_the_trusted_certificates() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "team", Right::Read, "/");
    let id = world.add_token(permissions, "team");
    let with_token = world.client(None);
    gather(&mut world, CROWD);
    assert_eq!(spare_links(&world), 2 * CROWD);
    // The client does not learn of the revocation from the leader.
    let leader = world.leader().expect("a leader");
    world.stall(CLIENTS + with_token, leader, Duration::from_millis(100));
    assert!(world.call(permissions, &RemoveToken { id }));
    world.run(Duration::from_millis(90));
    assert_eq!(spare_links(&world), 2 * (CROWD - 1));
    assert_eq!(world.denial(with_token), Some(Denial::UnknownToken));

    (0..3).for_each(|server| world.step(server, Input::NewCredentials));
    world.run(Duration::from_millis(10));
    assert_eq!(spare_links(&world), 0);
    world.step(leader, Input::HandOver);
    await_return(&mut world, leader);
    assert_eq!(world.links_between(CLIENTS, leader), 0, "a link with the former certificates is a spare");
}

#[test]
fn s18_spares_give_way_at_the_limit_of_all_connections() {
    let list = (1..=3).map(address).collect();
    let mut rig =
        SingleServer::with(on_disk(3), list, |options| options.limits = [(Limit::AllConnections, 20)].into());
    let marked = [(); 20].map(|()| {
        let link = rig.greeted_by(client(None));
        rig.ask(link, ClientRequest::Spare);
        link
    });
    let open =
        |rig: &SingleServer, links: &[LinkId]| links.iter().filter(|link| !rig.is_closed(**link)).count();
    assert_eq!(open(&rig, &marked), 11);
    // As many as without spares: see `a4_clients_leave_connections_for_servers`.
    let working = [(); 30].map(|()| rig.greeted_by(client(None)));
    assert_eq!((open(&rig, &working), open(&rig, &marked)), (13, 0));
}

#[test]
fn s18_spares_give_way_at_the_limit_of_their_client() {
    let (mut world, _) = World::without_rules(1, |options| options.limits = [(Limit::Connections, 8)].into());
    let leader = world.leader().expect("a leader");
    let hello = [Frame::Hello(client(None))];
    let is_accepted = |frames: &[Frame]| matches!(frames, [Frame::Hello(_), ..]);
    let mut marked = Vec::new();
    for name in ["a", "a", "a", "b"] {
        let (link, _) = world.exchange(Some(&certificate(name)), &hello);
        world.step(
            leader,
            Input::Frames(link, vec![Frame::Request(ClientRequest::Spare).encode(GroupId::DEFAULT)]),
        );
        marked.push(link);
    }
    // The leader announces itself on a spare, even long after its election.
    world.run(Duration::from_millis(10));
    let announced = world.heard.extract_if(.., |(.., bytes)| {
        matches!(Frame::decode(bytes), Ok(Frame::Response(ClientResponse::Announcement(_))))
    });
    assert_eq!(announced.count(), marked.len());
    let accepted = (0..10).filter(|_| is_accepted(&world.exchange(Some(&certificate("a")), &hello).1));
    assert_eq!(accepted.count(), 8);
    let answers = Vec::from_iter(marked.iter().map(|link| world.go_on(*link, &[Frame::Ping(1)]).len()));
    assert_eq!(answers, [0, 0, 0, 1], "only the spares of the same client give way");
}

#[test]
fn s18_a_new_leader_without_a_crowd_ends_the_spares() {
    let mut world = World::formed(3);
    gather(&mut world, CROWD);
    world.clients[0].core.close(world.now);
    world.drain(CLIENTS);
    world.run(Duration::from_secs(2));
    assert_eq!(spare_links(&world), 2 * (CROWD - 1));
    world.hand_over(world.leader().expect("a leader"));
    world.run(Duration::from_secs(4));
    assert_eq!(spare_links(&world), 0);
}
