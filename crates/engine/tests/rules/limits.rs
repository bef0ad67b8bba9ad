//! Tests per-client limits. Exceeding a limit must produce a typed error, increment a counter and leave other
//! clients unaffected.

use std::time::Duration;

use atomix_engine::{Input, Notice};
use atomix_protocol::access::{Denial, Limit, Right};
use atomix_protocol::client::{ClientRequest, ClientResponse, Consistency, NotAnswered, QueryHeader};
use atomix_protocol::codec::Frame;
use atomix_protocol::envelope::{DeleteResource, Envelope};
use atomix_protocol::{EntryNumber, Sequence};
use atomix_resource::Resource;
use atomix_session::{NotDone, SessionError};
use atomix_variables::long::Long;
use atomix_variables::long::op::Add;
use bytes::Bytes;

use crate::support::access_rules::{certificate, opening};
use crate::support::single_server::{SingleServer, address, client, leader_with, on_disk, open, peer};
use crate::support::world::{CLIENTS, World};

/// Submits commands at once. Returns how many are done. The others must be refused for this reason.
fn done(world: &mut World, client: usize, bodies: impl IntoIterator<Item = Bytes>, reason: NotDone) -> usize {
    let sequences: Vec<u64> = bodies.into_iter().map(|body| world.begin(client, body)).collect();
    let endings = sequences.into_iter().map(|sequence| world.ending(client, sequence));
    endings
        .filter_map(|ending| ending.map_err(|error| assert_eq!(error, SessionError::NotDone(reason))).ok())
        .count()
}

fn openings(prefix: &str, count: usize) -> impl Iterator<Item = Bytes> {
    (0..count).map(move |number| opening(Long::KIND, &format!("{prefix}/{number}")))
}

#[test]
fn a4_connections_count_by_name_or_else_by_host() {
    let (mut world, _) = World::without_rules(1, |options| options.limits = [(Limit::Connections, 2)].into());
    let hello = [Frame::Hello(client(None))];
    let denied = [Frame::Response(ClientResponse::Denied(Denial::Limit(Limit::Connections)))];
    for peer in [Some(certificate("a")), Some(certificate("b")), None] {
        let links = [(); 3].map(|()| world.exchange(peer.as_deref(), &hello));
        assert_eq!(links.each_ref().map(|(_, heard)| *heard == denied), [false, false, true]);
        world.step(world.leader().expect("a leader"), Input::Closed(links[0].0));
        assert_ne!(world.exchange(peer.as_deref(), &hello).1, denied);
    }
    assert_eq!(world.counter("max_client_connections_refusals_total"), 3);
    let notices = &world.servers[world.leader().expect("a leader")].notices;
    assert!(
        notices
            .iter()
            .any(|notice| matches!(notice, Notice::Denied { denial: Denial::Limit(Limit::Connections), .. }))
    );
    assert!(Denial::Limit(Limit::Connections).to_string().contains("`max-client-connections`"));
    let silent = (0..100).filter(|_| world.exchange(None, &[]).1.is_empty());
    assert_eq!(silent.count(), 64, "connections without a handshake count too");
}

// Threat: Clients starve consensus.
#[test]
fn a4_clients_leave_connections_for_servers() {
    let list = (1..=3).map(address).collect();
    let mut rig =
        SingleServer::with(on_disk(3), list, |options| options.limits = [(Limit::AllConnections, 20)].into());
    let links = [(); 30].map(|()| rig.greeted_by(client(None)));
    assert_eq!(links.iter().filter(|link| rig.is_closed(**link)).count(), 17);
    assert!(rig.engine.named_counters().contains(&("max_connections_refusals_total".into(), 17)));
    let link = rig.greeted_by(peer(2));
    assert!(rig.engine.is_member_link(link));
}

#[test]
fn a4_the_next_leader_counts_the_sessions_of_a_client_too() {
    let (mut world, _) = World::without_rules(1, |options| options.limits = [(Limit::Sessions, 2)].into());
    let clients = [(); 3].map(|()| world.named("greedy"));
    world.run(Duration::from_secs(2));
    let served: Vec<_> =
        clients.into_iter().filter(|client| world.clients[*client].core.session().is_some()).collect();
    assert_eq!(served.len(), 2);
    world.crash(world.leader().expect("a leader"));
    let (late, other) = (world.named("greedy"), world.named("other"));
    assert_eq!(world.denial(late), Some(Denial::Limit(Limit::Sessions)));
    assert_eq!(world.counter("max_client_sessions_refusals_total"), 1);
    world.session(other);
    world.clients[served[0]].core.close(world.now);
    world.drain(CLIENTS + served[0]);
    world.run(Duration::from_secs(2));
    let next = world.named("greedy");
    world.session(next);
}

#[test]
fn a4_resources_count_below_the_prefix_of_the_rule() {
    let (mut world, permissions) =
        World::with_rules(1, |options| options.limits = [(Limit::Resources, 3)].into());
    for name in ["a", "b"] {
        let prefix = format!("/teams/{name}");
        world.permit(permissions, name, Right::Manage, &prefix);
        let client = world.named(name);
        assert_eq!(done(&mut world, client, openings(&prefix, 5), NotDone::TooManyResources), 3);
        let delete = Envelope::Delete(DeleteResource { path: format!("{prefix}/0"), force: false });
        world.command(client, delete.encode()).expect("deleted");
        assert_eq!(
            done(&mut world, client, openings(&format!("{prefix}/more"), 2), NotDone::TooManyResources),
            1
        );
    }
    assert!(world.counter("max_client_resources_refusals_total") >= 6);
}

#[test]
fn a4_a_session_has_a_limited_number_of_handles() {
    let (mut world, _) = World::without_rules(1, |options| options.limits = [(Limit::Handles, 2)].into());
    for client in [world.named("a"), world.named("a")] {
        assert_eq!(done(&mut world, client, openings("", 3), NotDone::TooManyHandles), 2);
        world.open(client, Long::KIND, "/0");
    }
    assert_eq!(world.counter("max_session_handles_refusals_total"), 2);
}

// Threat: A client uses up memory.
#[test]
fn a4_bytes_in_flight_are_free_again_after_the_reply() {
    let (mut world, _) =
        World::without_rules(1, |options| options.limits = [(Limit::BytesInFlight, 2_500)].into());
    let greedy = world.named("greedy");
    let other = world.named("other");
    let body = Bytes::from(vec![0; 1_000]);
    world.run(Duration::from_secs(1));
    for _ in 0..3 {
        let beside = world.begin(other, body.clone());
        assert_eq!(done(&mut world, greedy, vec![body.clone(); 3], NotDone::TooManyBytes), 2);
        world.ending(other, beside).expect("done");
    }
    assert_eq!(world.counter("max_client_bytes_in_flight_refusals_total"), 3);
}

#[test]
fn a4_waiting_queries_count_until_their_link_closes() {
    let (mut rig, mut link, _) = leader_with(|options| options.limits = [(Limit::BytesInFlight, 600)].into());
    for _ in 0..2 {
        for ticket in 0..3 {
            let header = QueryHeader {
                ticket,
                consistency: Consistency::Causal,
                after_index: EntryNumber(u64::MAX),
                after_sequence: Sequence::ZERO,
            };
            rig.ask(link, ClientRequest::Query(header, Bytes::new()));
        }
        assert_eq!(
            rig.told(link)[1..],
            [ClientResponse::NotAnswered { ticket: 2, reason: NotAnswered::Busy }]
        );
        rig.step(Input::Closed(link));
        link = rig.greeted_by(client(None));
        rig.ask(link, ClientRequest::Open(open(1)));
    }
}

// Threat: A log or a snapshot fills the disk.
#[test]
fn a4_a_client_that_retries_gets_its_rate_and_no_more() {
    let (mut world, _) =
        World::without_rules(1, |options| options.limits = [(Limit::LogRate, 10_640)].into());
    let end = world.now + Duration::from_secs(5);
    let mut count = 0;
    while world.now < end {
        // A new session does not renew the rate.
        let greedy = world.named("greedy");
        count += done(&mut world, greedy, vec![Bytes::from(vec![0; 1_000]); 10], NotDone::TooFast);
    }
    assert!((50..=66).contains(&count), "{count}: ten a second, and ten at the start");
    let other = world.named("other");
    let number = world.open(other, Long::KIND, "/number");
    assert_eq!(world.call(number, &Add { delta: 1 }), Ok(1));
    assert!(world.counter("max_client_log_bytes_per_second_refusals_total") > 0);
}

#[test]
fn a4_defaults_apply_only_with_tls_or_rules() {
    let (mut world, _) = World::without_rules(1, |_| ());
    let bodies = vec![Bytes::from(vec![0; 1 << 20]); 16];
    for (client, count) in [(world.client(None), 16), (world.named("named"), 15)] {
        assert_eq!(done(&mut world, client, bodies.clone(), NotDone::TooManyBytes), count);
    }
}
