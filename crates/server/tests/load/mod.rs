//! Tests a server that has more client work than fits in one event loop iteration.

use atomix_protocol::client::{ClientRequest, ClientResponse, Consistency, OpenSession, QueryHeader};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::{BootNonce, ClientId, EntryNumber, GroupId, Sequence, SessionKey};
use atomix_transport::Connection;

use super::*;

async fn send(link: &mut Connection, frame: Frame, times: usize) {
    link.sender.send(&mut vec![frame.encode(GroupId::DEFAULT); times]).await.expect("open");
}

/// Returns the next frame that `pick` accepts, and drops the rest of its batch.
async fn receive<T>(link: &mut Connection, pick: impl Fn(Frame) -> Option<T>) -> T {
    loop {
        let mut frames = Vec::new();
        assert!(within(link.receiver.receive(&mut frames)).await.expect("open"));
        if let Some(picked) = frames.iter().find_map(|frame| pick(Frame::decode(frame).expect("a frame"))) {
            return picked;
        }
    }
}

async fn connect(network: &MemoryNetwork) -> Connection {
    let mut link = network.connect("here").await.expect("it listens");
    send(&mut link, Frame::Hello(Hello::of_client(None, BootNonce(1))), 1).await;
    receive(&mut link, Some).await;
    link
}

/// A linearizable read needs a heartbeat and its reply, but no disk. So one thread does all the work, and
/// only order counts.
// Threat: Clients starve consensus.
#[tokio::test]
async fn a_heartbeat_round_overtakes_waiting_client_work() {
    let network = MemoryNetwork::new();
    let mut options = alone();
    options.election_timeout = (Duration::from_secs(30), Duration::from_secs(60));
    let leader = start(&network, &MemoryStorage::new(), options.clone()).await.expect("it starts");
    within(leader.ready()).await.expect("it leads");
    (options.address, options.bootstrap, options.join) = ("there".into(), vec![], vec!["here".into()]);
    let follower = start(&network, &MemoryStorage::new(), options).await.expect("it starts");
    within(follower.statuses().wait_for(|status| status.votes && !status.joint)).await.expect("it runs");

    let mut reader = connect(&network).await;
    let open = OpenSession { client: ClientId(1), attempt: 1, key: SessionKey(1), timeout_ms: 60_000 };
    send(&mut reader, Frame::Request(ClientRequest::Open(open)), 1).await;
    receive(&mut reader, |frame| matches!(frame, Frame::Response(ClientResponse::Opened(_))).then_some(()))
        .await;
    let mut busy = Vec::new();
    // With many more links, tokio itself would make the loop yield.
    for _ in 0..36 {
        busy.push(connect(&network).await);
    }

    // Nothing here waits, so all requests are there before the leader sends the heartbeat.
    let consistency = Consistency::Linearizable;
    let after_index = EntryNumber::ZERO;
    let after_sequence = Sequence(0);
    let read = QueryHeader { ticket: 1, consistency, after_index, after_sequence };
    send(&mut reader, Frame::Request(ClientRequest::Query(read, Bytes::new())), 1).await;
    for link in &mut busy {
        send(link, Frame::Request(ClientRequest::Status), 256).await;
    }
    let answered = |frame| match frame {
        Frame::Response(ClientResponse::Status(status)) => Some(status.counters.queries_answered),
        _ => None,
    };
    assert_eq!(receive(&mut busy[0], answered).await, 0, "the client work began before the round ended");
    assert_eq!(receive(&mut busy[35], answered).await, 1, "the round ended before the client work did");
}
