//! Tests how much of an event loop iteration each type of connection can use.

use std::sync::Arc;

use atomix_engine::{Options, Recovered, StateLoader};
use atomix_host::System;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, Role};
use atomix_protocol::relay::RelayedClient;
use atomix_protocol::{
    Address, BootNonce, ClusterId, Configuration, GroupId, Identity, Incarnation, Member, MemberKind,
    ServerId,
};
use atomix_transport::{LinkLimits, MemoryNetwork, Transport};
use tokio::sync::mpsc::unbounded_channel;

use super::*;
use crate::storage_thread::tests::Nothing;

const CLUSTER: ClusterId = ClusterId(7);

/// Returns the engine of the first of two voters.
fn engine() -> Engine {
    let address = |id: u64| Address::new(format!("server-{id}"));
    let member = |id: u64| Member {
        id: ServerId(id),
        incarnation: Incarnation(id.into()),
        peer_address: address(id),
        client_address: address(id),
        kind: MemberKind::Voter,
        priority: 0,
    };
    let members = (1..=2).map(member).collect();
    let configuration =
        Configuration { cluster: CLUSTER, members, next_server_id: 3, ..Configuration::default() };
    let identity = Some(Identity { incarnation: Incarnation(1) });
    let recovered = Recovered { identity, configuration: Some(configuration), ..Recovered::default() };
    let options = Options::new(address(1), vec![address(1), address(2)]);
    Engine::new(options, recovered, StateLoader::new(Box::new(Nothing)).empty(), LocalTime::ZERO).unwrap()
}

#[tokio::test]
async fn a8_every_link_but_a_members_stays_within_the_share_of_clients() {
    let client = Hello::of_client(Some(CLUSTER), BootNonce(9));
    let member =
        Hello { role: Role::Peer, server: Some(ServerId(2)), incarnation: Incarnation(2), ..client.clone() };
    let relay = Frame::RelayHello(member.clone()).encode(GroupId::DEFAULT);
    let introduction = Frame::RelayedClient(RelayedClient::default()).encode(GroupId::DEFAULT);
    let [client, member] = [client, member].map(|hello| Frame::Hello(hello).encode(GroupId::DEFAULT));
    let ping = Frame::Ping(0).encode(GroupId::DEFAULT);

    let network = Arc::new(MemoryNetwork::new());
    let mut listener = network.listen("server-1").await.unwrap();
    let (_sender, mut done) = unbounded_channel();
    let mut engine = engine();
    for (usage, handshake) in [
        (LinkUse::Member, vec![member]),
        (LinkUse::Other, vec![]),
        (LinkUse::Other, vec![client.clone()]),
        (LinkUse::Relaying, vec![relay.clone()]),
        (LinkUse::Relayed, vec![relay.clone(), introduction.clone()]),
        (LinkUse::Relayed, vec![relay, introduction, client]),
    ] {
        let link = engine.accept();
        engine.step(LocalTime::ZERO, Input::Accepted(link));
        for frame in handshake {
            engine.step(LocalTime::ZERO, Input::Frames(link, vec![frame]));
        }
        assert_eq!(engine.link_use(link), usage);
        let mut links = Links::new(network.clone(), LinkLimits::default());
        let mut far = network.connect("server-1").await.unwrap();
        links.adopt(link.0, listener.accept().await.unwrap());
        far.sender.send(&mut vec![ping.clone()]).await.unwrap();
        // The task of the link reads the frame.
        tokio::task::yield_now().await;

        // The first event of the iteration is as large as the share, and that frame waits behind it.
        let flood = LinkEvent::Frames(link.0, vec![ping.clone(); CLIENT_FRAMES]);
        let mut budget = IterationBudget::new(Some(Event::Link(flood)));
        let taken = std::iter::from_fn(|| budget.next(&System, &engine, &mut links, &mut done)).count();
        let expected = if usage == LinkUse::Member { (2, false) } else { (1, true) };
        assert_eq!(
            (taken, budget.is_full),
            expected,
            "only a member goes beyond the share of clients: {usage:?}"
        );
        far.sender.send(&mut vec![ping.clone()]).await.unwrap();
        tokio::task::yield_now().await;
        assert_eq!(links.try_next_preferred().is_some(), usage == LinkUse::Member, "{usage:?}");
    }
}
