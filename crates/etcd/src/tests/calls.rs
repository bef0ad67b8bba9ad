//! Tests calls without a leader, locks and elections, the JSON API, request limits and automatic compaction.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Code;

use super::virtual_time::sleep_ms;
use super::*;

// Rule: K1
#[tokio::test(start_paused = true)]
async fn a_server_that_is_cut_off_answers_only_serializable_reads() {
    let (mut cluster, doors) = start::<3>().await;
    let leader = cluster.leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let etcd = &doors[follower].etcd;
    etcd.put("a", "old").await;
    assert_eq!(etcd.all(true).await.unwrap().kvs[0].value, "old");
    let demanding = Etcd(etcd.0.clone().with("hasleader", "true".parse().unwrap()));
    let mut watching = demanding.watch(0).await.unwrap();
    watching.next().await;

    cluster.isolate(follower).unwrap();
    doors[leader].etcd.put("a", "new").await;
    let mut read = std::pin::pin!(etcd.all(false));
    tokio::select! {
        early = &mut read => assert!(early.is_err_and(|error| error.code() == Code::Unavailable), "a stale read"),
        ended = watching.try_next() => assert_eq!(ended.unwrap_err().message(), "etcdserver: no leader"),
    }
    assert_eq!(etcd.all(true).await.unwrap().kvs[0].value, "old");
    assert_eq!(demanding.all(true).await.unwrap_err().message(), "etcdserver: no leader");
}

// Rule: K5
#[tokio::test(start_paused = true)]
async fn a_lock_passes_on_in_order_and_skips_a_caller_that_has_left() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    let mut watching = etcd.watch(0).await.unwrap();
    watching.next().await;
    let mut calls = Vec::new();
    for lease in [10, 11, 12] {
        etcd.grant(lease).await;
        let client = etcd.0.clone();
        let request = LockRequest { name: "l".into(), lease };
        calls.push(tokio::spawn(
            async move { client.call::<LockResponse>("/v3lockpb.Lock/Lock", request).await },
        ));
        watching.next().await;
    }
    let [first, second, third] = calls.try_into().unwrap();
    let key = first.await.unwrap().unwrap().key;
    assert_eq!(key, "l/a");
    second.abort();
    assert_eq!(watching.next().await.events[0].kv.as_ref().unwrap().key, "l/b");
    assert!(!third.is_finished(), "held before its turn");
    let unlocked: HeaderOnly = etcd.0.call("/v3lockpb.Lock/Unlock", UnlockRequest { key }).await.unwrap();
    let held = third.await.unwrap().unwrap();
    assert_eq!(held.key, "l/c");
    assert_eq!(revision(held.header), revision(unlocked.header), "held before its turn");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_ends_late_does_not_release_the_lock_of_its_repetition() {
    let (mut cluster, doors) = start::<3>().await;
    let leader = cluster.leader().await.unwrap();
    let (etcd, lagging) = (&doors[leader].etcd, (leader + 1) % 3);
    let lock = |etcd: &Etcd, lease| {
        let client = etcd.0.clone();
        tokio::spawn(async move {
            client.call::<LockResponse>("/v3lockpb.Lock/Lock", LockRequest { name: "l".into(), lease }).await
        })
    };
    tokio::join!(etcd.grant(1), etcd.grant(2));
    let key = lock(etcd, 1).await.unwrap().unwrap().key;
    let mut watching = etcd.watch(0).await.unwrap();
    watching.next().await;
    let first = lock(&doors[lagging].etcd, 2);
    watching.next().await;
    cluster.isolate(lagging).unwrap();
    etcd.0.call::<HeaderOnly>("/v3lockpb.Lock/Unlock", UnlockRequest { key }).await.unwrap();
    let held = lock(etcd, 2).await.unwrap().unwrap().key;

    // The writes of a gateway keep their order, so the last one follows the withdrawal.
    first.abort();
    cluster.heal(lagging).unwrap();
    for _ in 0..20 {
        _ = doors[lagging].etcd.put_with("z", "", 0).await;
    }
    assert_eq!(etcd.all(false).await.unwrap().kvs[0].key, held);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_gives_up_at_the_head_of_the_queue_does_not_hold() {
    let (mut cluster, doors) = start::<3>().await;
    let leader = cluster.leader().await.unwrap();
    let (etcd, lagging) = (&doors[leader].etcd, (leader + 1) % 3);
    let lock = |etcd: &Etcd, lease| {
        let client = etcd.0.clone();
        tokio::spawn(async move {
            client.call::<LockResponse>("/v3lockpb.Lock/Lock", LockRequest { name: "l".into(), lease }).await
        })
    };
    tokio::join!(etcd.grant(1), etcd.grant(2), etcd.grant(3));
    let key = lock(etcd, 1).await.unwrap().unwrap().key;
    let mut watching = etcd.watch(0).await.unwrap();
    watching.next().await;
    let impatient = lock(&doors[lagging].etcd, 2);
    watching.next().await;
    // The reply to this later write of the same session shows that the gateway knows of the key.
    doors[lagging].etcd.put("later", "").await;
    cluster.isolate(lagging).unwrap();
    etcd.0.call::<HeaderOnly>("/v3lockpb.Lock/Unlock", UnlockRequest { key }).await.unwrap();
    impatient.abort();
    _ = impatient.await;
    // The gateway has seen the cancellation when it answers a later call of the connection.
    doors[lagging].etcd.all(true).await.unwrap();
    cluster.heal(lagging).unwrap();
    let next = timeout(PATIENCE, lock(etcd, 3)).await.expect("the lock belongs to a caller that has left");
    assert_eq!(next.unwrap().unwrap().key, "l/3");
}

#[tokio::test(start_paused = true)]
async fn an_observer_gets_each_proclaimed_value() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    etcd.grant(1).await;
    let request = CampaignRequest { name: "e".into(), lease: 1, value: "first".into() };
    let CampaignResponse { leader, .. } =
        etcd.0.call("/v3electionpb.Election/Campaign", request).await.unwrap();
    let observing = etcd.0.stream::<LeaderResponse>(
        "/v3electionpb.Election/Observe",
        stream::iter([LeaderRequest { name: "e".into() }]),
    );
    let mut observed = observing.await.unwrap();
    assert_eq!(observed.message().await.unwrap().unwrap().kv.unwrap().value, "first");
    for value in ["second", "third"] {
        let request = ProclaimRequest { leader: leader.clone(), value: value.into() };
        etcd.0.call::<HeaderOnly>("/v3electionpb.Election/Proclaim", request).await.unwrap();
    }
    for value in ["second", "third"] {
        assert_eq!(observed.message().await.unwrap().unwrap().kv.unwrap().value, value);
    }
}

#[tokio::test]
async fn json_is_read_as_people_write_it_and_errors_name_the_remedy() {
    let (_cluster, Listening { gateway, .. }) = Listening::start().await;
    let padded = |length: usize| format!("{{}}{}", " ".repeat(length - 2));
    for (path, header, body, status, words) in [
        (
            "kv/put",
            "",
            "\u{feff}{\"key\": \"YQ\", \"value\": \"MQ\\n==\", \"new\": 1}\r\n",
            200,
            r#""revision":"2""#,
        ),
        (
            "kv/range",
            "",
            r#"{"key": "YQ==", "rangeEnd": "AA==", "limit": 1.0, "sort_order": 2}"#,
            200,
            r#""value":"MQ==""#,
        ),
        ("lease/grant", "", r#"{"TTL": "30", "ID": 5}"#, 200, r#""ID":"5","TTL":"30""#),
        ("kv/lease/timetolive", "", r#"{"ID": 6}"#, 200, r#""TTL":"-1""#),
        ("lease/keepalive", "", r#"{"ID": 5} {"ID": 6}"#, 200, "\"ID\":\"6\"}}\n"),
        ("cluster/member/list", "", "", 200, r#""name":"atomix-1""#),
        ("kv/put", "", r#"{"key": "a key!"}"#, 400, "`key` must be base64-encoded"),
        ("cluster/member/list", "", &padded(4 << 20), 200, r#""name":"atomix-1""#),
        ("cluster/member/list", "", &padded((4 << 20) + 1), 400, "request is too large"),
        ("kv/put", "", "key=a", 400, "is invalid JSON"),
        ("kv/put", "origin: https://example.org\r\n", r#"{"key": "YQ=="}"#, 403, "web pages"),
        ("auth/authenticate", "", "{}", 400, "authentication is not enabled"),
        ("maintenance/snapshot", "", "{}", 501, "atomix backup"),
        ("kv/nothing", "", "{}", 404, "is not part of"),
    ] {
        let mut socket = TcpStream::connect(gateway.address()).await.unwrap();
        let head = format!("POST /v3/{path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{header}");
        socket
            .write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes())
            .await
            .unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).await.unwrap();
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(words),
            "{path} {body:.80}: {response}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_may_be_as_large_as_in_etcd() {
    let cluster = Cluster::dev(1).registry(register).await.unwrap();
    let TestGateway { etcd, .. } = &TestGateway::at(cluster.replica(0).unwrap());
    // The key and the heads of both fields take 7 bytes.
    let largest = (1_536 << 10) - 7;
    etcd.put("a", vec![0; largest]).await;
    for length in [largest + 1, 2 * largest] {
        let refusal = etcd.put_with("a", vec![0; length], 0).await.unwrap_err();
        assert_eq!(refusal.message(), "etcdserver: request is too large");
    }

    // The server's own limit still applies to other resources.
    let atomix = cluster.client_builder().command_bytes(crate::COMMAND_BYTES).connect(cluster.addresses());
    let value = atomix.await.unwrap().value::<String>("/v").await.unwrap();
    let refusal = value.set(&"x".repeat(largest)).await.unwrap_err();
    assert!(refusal.to_string().contains("large"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn one_branch_may_have_all_steps_of_a_transaction() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    let refusal = etcd.put_many(8_193).await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: too many operations in txn request");
    let done = etcd.put_many(8_192).await.unwrap();
    assert_eq!((revision(done.header), done.responses.len()), (2, 8_192));
}

#[tokio::test(start_paused = true)]
async fn the_retention_time_compacts_without_a_client() {
    let cluster = Cluster::dev(1).registry(register).await.unwrap();
    let builder = Gateway::builder(cluster.replica(0).unwrap()).retention(Duration::from_millis(100));
    let TestGateway { etcd, .. } = &TestGateway::of(builder);
    let old = RangeRequest { key: "a".into(), revision: etcd.put("a", "1").await, ..Default::default() };
    etcd.put("a", "2").await;
    let compacted = async {
        while etcd.0.call::<RangeResponse>("/etcdserverpb.KV/Range", old.clone()).await.is_ok() {
            sleep_ms(10).await;
        }
    };
    timeout(PATIENCE, compacted).await.unwrap();
    assert_eq!(etcd.all(false).await.unwrap().kvs[0].value, "2");
}
