//! Tests framing, handshake limits, and connections whose other end doesn't use TLS.

use std::io::Write;
use std::task::{Context, Poll, Waker};

use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, RefusalReason};
use atomix_protocol::{BootNonce, GroupId};
use atomix_transport::{LinkLimits, Links};
use atomix_transport_tcp::TcpTransport;
use tokio::task::JoinSet;
use tokio::time::{Instant, advance, timeout};

use super::*;
use crate::dials::DIALS;
use crate::handshake::{HANDSHAKE_TIMEOUT, Handshake};
use crate::listener::{BACKLOG_THRESHOLD, FINISHED, HANDSHAKES, HANDSHAKES_PER_HOST};
use crate::records::{FRAME_BYTES, outgoing};
use crate::transport::BUSY_PAUSES;
use crate::workers::Workers;

#[tokio::test]
async fn conforms_over_tcp() {
    let files = World::new().ca.server(&["127.0.0.1:0"], valid()).unwrap().files();
    let tls = TlsTransport::new(Arc::new(TcpTransport::default()), files).unwrap();
    assert_eq!(tls.addresses(&["a:1, b:2".into()]).unwrap(), ["a:1", "b:2"]);
    // A port that is bound but does not listen.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    atomix_testkit::conformance::transport::suite(
        Arc::new(tls),
        "127.0.0.1:0",
        &closed.local_addr().unwrap().to_string(),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_longest_frame_is_sent_in_one_poll() {
    let world = World::new();
    let (mut near, mut far) = pair(&world.client(), &mut world.server().listen(ADDRESS).await.unwrap()).await;
    let long = Bytes::from(vec![7; FRAME_BYTES + 1]);
    says(near.sender.send(&mut vec!["unsent".into(), long.clone()]).await.unwrap_err(), "exceeds the limit");
    let polled =
        near.sender.send(&mut vec![long.slice(1..)]).as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert_eq!(polled, Poll::Ready(Ok(())));
    assert!(receive(&mut far).await.unwrap() == [long.slice(1..)]);
}

// Threat: A stranger reads or changes traffic, or acts as a server.
#[tokio::test(start_paused = true)]
async fn incomplete_oversized_and_changed_frames_end_the_connection() {
    let world = World::new();
    let client = world.client();
    let mut listener = world.server().listen(ADDRESS).await.unwrap();
    for (plain, flip, words) in [
        (b"\x02\0\0\0a", 0, "within 30s"),
        (b"\x01\0\x40\0a", 0, "exceeds the limit"),
        (b"\x01\0\0\0a", 1, "decrypt"),
    ] {
        let mut near = Handshake::new(
            world.network.connect(ADDRESS).await.unwrap(),
            client.endpoint,
            client.workers.clone(),
        );
        let tls = client.store.current().dial(client.endpoint, "one".try_into().unwrap(), false).unwrap();
        let mut tls = near.dial(tls).await.unwrap();
        let mut far = listener.accept().await.unwrap();
        assert!(
            timeout(Duration::from_secs(100), receive(&mut far)).await.is_err(),
            "an idle connection stays"
        );
        let mut seal =
            |plain: &[u8]| tls.writer().write_all(plain).and_then(|()| outgoing(&mut tls)).unwrap();
        let good = seal(b"\x02\0\0\0ok");
        let mut bad = seal(plain).to_vec();
        bad[9] ^= flip;
        near.inner.sender.send(&mut vec![good, bad.into()]).await.unwrap();
        assert_eq!(receive(&mut far).await.unwrap(), ["ok"]);
        says(timeout(Duration::from_secs(31), receive(&mut far)).await.unwrap().unwrap_err(), words);
    }
}

#[tokio::test(start_paused = true)]
async fn an_end_without_tls_is_named() {
    let world = World::new();
    let _listener = world.server().listen(ADDRESS).await.unwrap();
    let mut plain = world.network.connect(ADDRESS).await.unwrap();
    plain
        .sender
        .send(&mut vec![Frame::Hello(Hello::of_client(None, BootNonce(1))).encode(GroupId::DEFAULT)])
        .await
        .unwrap();
    let Ok(Frame::Refusal(refusal)) = Frame::decode_first(&receive(&mut plain).await.unwrap()[0]) else {
        panic!("no refusal")
    };
    assert_eq!(refusal.reason, RefusalReason::Version);
    says(refusal.detail, "TLS is required");
    says(warnings().concat(), "isn't using TLS");

    let mut plain = world.network.listen("plain:1").await.unwrap();
    tokio::spawn(async move { receive(&mut plain.accept().await.unwrap()).await });
    says(world.client().connect("plain:1").await.unwrap_err(), "isn't using TLS");
    let _silent = world.network.listen("silent:1").await.unwrap();
    says(world.client().connect("silent:1").await.unwrap_err(), "timed out");
}

// Threat: A client sends or reads slowly.
#[tokio::test(start_paused = true)]
async fn silent_connections_do_not_keep_honest_ones_out() {
    let world = World::new();
    let mut listener = world.server().listen(ADDRESS).await.unwrap();
    let start = Instant::now();
    let mut silent = Vec::new();
    for _ in 0..2_000 {
        silent.push(world.network.connect(ADDRESS).await.unwrap());
    }
    pair(&world.client(), &mut listener).await;
    assert!(start.elapsed() < HANDSHAKE_TIMEOUT / 4, "on the paused clock");
    let mut kept = 0;
    for connection in &mut silent {
        kept += usize::from(receive(connection).await.unwrap() != [&b"\xffbusy"[..]]);
    }
    assert!(kept <= HANDSHAKES_PER_HOST, "{kept}");
    let mut single = world.network.connect(ADDRESS).await.unwrap();
    assert_eq!(receive(&mut single).await.unwrap(), [&b"\xfftimeout"[..]]);
}

#[tokio::test(start_paused = true)]
async fn connections_that_stop_after_their_first_flight_make_room_too() {
    let world = World::new();
    let client = world.client();
    let mut listener = world.server().listen(ADDRESS).await.unwrap();
    let mut tls = client.store.current().dial(client.endpoint, "one".try_into().unwrap(), false).unwrap();
    let start = Instant::now();
    let hello = outgoing(&mut tls).unwrap();
    let mut stopped = Vec::new();
    for _ in 0..2 * HANDSHAKES {
        let mut connection = world.network.connect(ADDRESS).await.unwrap();
        connection.sender.send(&mut vec![hello.clone()]).await.unwrap();
        stopped.push(connection);
    }
    pair(&client, &mut listener).await;
    assert!(start.elapsed() < HANDSHAKE_TIMEOUT / 2, "on the paused clock");
}

#[tokio::test(start_paused = true)]
async fn a_burst_from_one_host_is_admitted() {
    let world = World::new();
    let mut listener = world.server().listen(ADDRESS).await.unwrap();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let clients = (0..HANDSHAKES + 20).map(|_| world.with(world.trust()));
    let dials: JoinSet<_> =
        clients.map(|client| async move { client.dial(ADDRESS, "one").await.unwrap() }).collect();
    dials.join_all().await;
    // Neither does a health check of the port cause a warning.
    drop(world.network.connect(ADDRESS).await);
    settle().await;
    assert_eq!(warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn all_transports_of_a_runtime_dial_one_address_in_turns() {
    let world = World::new();
    let mut silent = world.network.listen(ADDRESS).await.unwrap();
    let clients = (0..DIALS + 10).map(|_| world.with(world.trust()));
    let _dials: JoinSet<_> =
        clients.map(|client| async move { client.connect(ADDRESS).await.map(drop) }).collect();
    let mut accepted = Vec::new();
    for expected in [DIALS, 10] {
        // The handshakes of the first turn fail, which makes room for the others.
        accepted.clear();
        while let Ok(connection) = timeout(HANDSHAKE_TIMEOUT / 5, silent.accept()).await {
            accepted.push(connection.unwrap());
        }
        assert_eq!(accepted.len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_listener_refuses_its_stale_backlog_and_the_retry_succeeds() {
    let world = World::new();
    let client = world.with(world.trust());
    let mut links = serving(&world).await;
    // The accepting task and the event loop's queue hold one connection each.
    for _ in 0..2 + FINISHED + HANDSHAKES {
        client.connect(ADDRESS).await.unwrap();
    }
    let dial = tokio::spawn(async move { client.connect(ADDRESS).await });
    settle().await;
    let mut behind = world.network.connect(ADDRESS).await.unwrap();
    let refusal = timeout(HANDSHAKE_TIMEOUT, receive(&mut behind)).await.unwrap();
    assert_eq!(refusal.unwrap(), [&b"\xffbusy"[..]]);
    let backlog = links.backlog().clone();
    let _earlier = backlog.take();
    tokio::spawn(async move {
        loop {
            links.next().await;
        }
    });
    settle().await;
    assert!(!dial.is_finished(), "the dial pauses before its retry");
    dial.await.unwrap().unwrap();
    tokio::time::sleep(HANDSHAKE_TIMEOUT).await;
    assert_eq!(backlog.take(), BUSY_PAUSES[1], "the pause counts, although the listener is idle");
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_dial_gets_no_flight_of_the_server() {
    let world = World::new();
    let client = world.client();
    let _listener = world.server().listen(ADDRESS).await.unwrap();
    let mut tls = client.store.current().dial(client.endpoint, "one".try_into().unwrap(), false).unwrap();
    let Connection { mut sender, mut receiver, .. } = world.network.connect(ADDRESS).await.unwrap();
    sender.send(&mut vec![outgoing(&mut tls).unwrap()]).await.unwrap();
    drop(sender);
    let mut frames = Vec::new();
    receiver.receive(&mut frames).await.unwrap();
    assert_eq!(frames, [&b"\xffclosed"[..]]);
}

async fn serving(world: &World) -> Links {
    let mut links = Links::new(world.network.clone(), LinkLimits { links: 1, ..LinkLimits::default() });
    links.serve(world.server().listen(ADDRESS).await.unwrap());
    settle().await;
    links
}

// Rule: S7
#[tokio::test(start_paused = true)]
async fn slow_dialers_count_as_a_backlog_only_in_a_crowd() {
    let wait = HANDSHAKE_TIMEOUT / 2;
    for (dialers, expected) in [(BACKLOG_THRESHOLD - 1, Duration::ZERO), (BACKLOG_THRESHOLD, wait)] {
        let world = World::new();
        let links = serving(&world).await;
        let mut silent = Vec::new();
        for _ in 0..dialers {
            silent.push(world.network.connect(ADDRESS).await.unwrap());
        }
        tokio::time::sleep(wait).await;
        assert_eq!(links.backlog().take(), expected);
    }
}

// Rule: S7
#[tokio::test(start_paused = true)]
async fn the_work_of_a_single_handshake_counts_as_a_backlog() {
    let workers = Workers::default();
    let backlog = workers.backlog.get_or_init(Default::default);
    let (finish, finished) = std::sync::mpsc::channel();
    let (worked, ()) = tokio::join!(biased; workers.run(move || Ok(finished.recv())), async {
        advance(HANDSHAKE_TIMEOUT).await;
        finish.send(()).unwrap();
    });
    assert!(worked.is_ok());
    assert_eq!(backlog.take(), HANDSHAKE_TIMEOUT);
}
