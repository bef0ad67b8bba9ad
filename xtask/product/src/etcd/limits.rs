//! Sends oversized and malformed requests to servers whose memory is capped. Each request must get a clear
//! response, and none may cause an election.
//!
//! This task needs a release build, so run it with `cargo run --release -p xtask -- etcd limits`.

use std::fs;
use std::time::{Duration, Instant};

use atomix_etcd::wire::client::Client;
use atomix_etcd::wire::messages as m;
use axum::body::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tonic::{Code, Status};

use super::servers::{COMPACT, DELETE, PUT, RANGE, Servers, TXN, WATCH, wait_for};
use super::sides;
use crate::server;
use crate::task::{End, Result};

/// Maximum number of keys of one deletion.
const DELETED: usize = 25_000;
const STALLED_WATCHERS: usize = 1_000;
const MIB: usize = 1 << 20;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Keys of the large range
    #[arg(long, default_value_t = 1_000_000)]
    keys: usize,
    /// Maximum memory that a server may allocate
    #[arg(long, default_value_t = 2_560, value_name = "MIB")]
    cap: u64,
    #[command(flatten)]
    options: server::Options,
}

pub(super) async fn run(arguments: &Arguments) -> Result<End> {
    let mut servers = Servers::new(&arguments.options.executable()?, 3, &[])?;
    servers.cap_memory(arguments.cap << 20);
    let checked = check(&mut servers, arguments).await;
    server::stop(servers.cluster, checked).await
}

async fn check(servers: &mut Servers, arguments: &Arguments) -> Result<End> {
    servers.start_all().await?;
    let leader = servers.leader().await?;
    let term = servers.status(leader).await.ok_or("no status")?.raft_term;
    let client = servers.client(leader)?;
    bad_messages(&client, &servers.addresses[leader]).await?;
    stalled_watchers(servers, leader).await?;
    large_range(&client, arguments.keys).await?;
    for server in 0..3 {
        wait_for(&servers.client(server)?).await?;
        let now = servers.status(server).await.ok_or("no status")?.raft_term;
        ensure!(now == term, "there was an election: the term has gone from {term} to {now}");
        let facts =
            fs::read_to_string(format!("/proc/{}/status", servers.cluster.pid(server).unwrap_or_default()))?;
        let peak = facts
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        let role = if server == leader { "leader and gateway" } else { "follower" };
        println!(
            "etcd limits: {role}: still term {term}, at most {} MiB resident, cap {} MiB",
            peak.unwrap_or(0) >> 10,
            arguments.cap
        );
    }
    Ok(End::Passed)
}

fn refused<T>(what: &str, code: Code, answer: Result<T, Status>) -> Result<()> {
    let error = answer.err().ok_or(format!("{what} was accepted"))?;
    ensure!(error.code() == code, "{what}: {error}");
    println!("etcd limits: {what}: {code:?}: {:.160}", error.message());
    Ok(())
}

fn put(key: impl Into<Bytes>, value: Bytes) -> m::PutRequest {
    m::PutRequest { key: key.into(), value, ..Default::default() }
}

fn nested(depth: usize) -> m::TxnRequest {
    (0..depth).fold(m::TxnRequest::default(), |inner, _| {
        let step = m::RequestOp { request_txn: Some(inner.into()), ..Default::default() };
        m::TxnRequest { success: vec![step], ..Default::default() }
    })
}

async fn bad_messages(client: &Client, address: &str) -> Result<()> {
    let txn = |request| client.call::<m::TxnResponse>(TXN, request);
    let huge = client.call::<m::PutResponse>(PUT, put("a", vec![0; 200 * MIB].into())).await;
    refused("a value of 200 MiB", Code::InvalidArgument, huge)?;
    refused("40 nested transactions", Code::InvalidArgument, txn(nested(40)).await)?;
    refused("300 nested transactions", Code::Internal, txn(nested(300)).await)?;
    let many = m::TxnRequest { success: vec![m::RequestOp::default(); 700_000], ..Default::default() };
    refused("700,000 empty operations", Code::InvalidArgument, txn(many).await)?;
    let malformed = m::UnlockRequest { key: vec![0xff; 99].into() };
    refused("malformed protobuf", Code::Internal, client.call::<m::TxnResponse>(TXN, malformed).await)?;
    let bodies = [
        ("truncated JSON", r#"{"success": [{"#.to_owned()),
        ("JSON nested 100,000 deep", r#"{"success":[{"request_txn":"#.repeat(100_000)),
        ("JSON of 5 MiB", " ".repeat(5 * MIB)),
        ("a key that is not base64", r#"{"compare": [{"key": "a key!"}]}"#.to_owned()),
    ];
    for (what, body) in bodies {
        let (status, reply) = sides::post(&mut sides::connect(address).await?, "kv/txn", body).await?;
        let reply: serde_json::Value = serde_json::from_slice(&axum::body::to_bytes(reply, MIB).await?)?;
        ensure!(status == 400, "{what}: {status} {reply}");
        println!("etcd limits: {what}: {status}: {}", reply["message"]);
    }
    Ok(())
}

/// Many watchers read nothing while large values are written. One that reads must get all of them.
async fn stalled_watchers(servers: &Servers, server: usize) -> Result<()> {
    const VALUES: usize = 200;
    let client = servers.client(server)?;
    let create = m::WatchCreateRequest { key: "watched".into(), prev_kv: true, ..Default::default() };
    let open = async |client: &Client| -> Result<_> {
        let request = m::WatchRequest { create_request: Some(create.clone()), ..Default::default() };
        let mut responses = client.stream::<m::WatchResponse>(WATCH, stream::iter([request])).await?;
        ensure!(responses.try_next().await?.is_some_and(|response| response.created), "no watch was created");
        Ok(responses)
    };
    let connections = (0..20).map(|_| servers.client(server)).collect::<Result<Vec<_>>>()?;
    let stalled: Vec<_> =
        stream::iter(connections.iter().cycle().take(STALLED_WATCHERS)).then(open).try_collect().await?;
    let mut reading = open(&client).await?;
    let writing = async {
        for _ in 0..VALUES {
            client.call::<m::PutResponse>(PUT, put("watched", vec![7; MIB].into())).await?;
        }
        Result::<()>::Ok(())
    };
    let following = async {
        let mut events = 0;
        while events < VALUES {
            events += reading.try_next().await?.ok_or("the watch has ended")?.events.len();
        }
        Ok(())
    };
    let begin = Instant::now();
    tokio::time::timeout(Duration::from_secs(120), async { tokio::try_join!(writing, following) }).await??;
    println!(
        "etcd limits: beside {} watchers that do not read, another got all {VALUES} values of 1 MiB in {:.1?}",
        stalled.len(),
        begin.elapsed()
    );
    let revision = wait_for(&client).await?;
    client.call::<m::HeaderOnly>(COMPACT, m::CompactionRequest { revision, physical: true }).await?;
    Ok(())
}

async fn large_range(client: &Client, keys: usize) -> Result<()> {
    let key = |number: usize| Bytes::from(format!("key/{number:08}"));
    let step = |number| m::RequestOp {
        request_put: Some(put(key(number), vec![7; 64].into()).into()),
        ..Default::default()
    };
    let batch = |first: usize| {
        let success = (first..keys.min(first + 128)).map(step).collect();
        client.call::<m::TxnResponse>(TXN, m::TxnRequest { success, ..Default::default() })
    };
    stream::iter((0..keys).step_by(128))
        .map(batch)
        .buffer_unordered(4)
        .try_for_each(async |_| Ok(()))
        .await?;

    let all = m::RangeRequest { key: key(0), range_end: key(keys), ..Default::default() };
    let begin = Instant::now();
    let read =
        async |_| client.call::<m::RangeResponse>(RANGE, all.clone()).await.map(|range| range.kvs.len());
    let lengths: Vec<_> = stream::iter(0..8).map(read).buffer_unordered(8).try_collect().await?;
    ensure!(lengths == [keys; 8], "the ranges have {lengths:?} keys");
    println!("etcd limits: 8 ranges of {keys} keys at once are complete, in {:.1?}", begin.elapsed());

    let steps = vec![m::RequestOp { request_range: Some(all.clone().into()), ..Default::default() }; 16];
    let many =
        client.call::<m::TxnResponse>(TXN, m::TxnRequest { success: steps, ..Default::default() }).await;
    refused("16 such ranges in one reply", Code::ResourceExhausted, many)?;
    let delete = |end| {
        client.call::<m::DeleteRangeResponse>(
            DELETE,
            m::DeleteRangeRequest { key: key(0), range_end: key(end), prev_kv: true },
        )
    };
    refused("their deletion", Code::ResourceExhausted, delete(keys).await)?;
    let begin = Instant::now();
    let deleted = delete(DELETED).await?;
    ensure!(deleted.prev_kvs.len() == DELETED, "the deletion has returned {} keys", deleted.prev_kvs.len());
    println!(
        "etcd limits: the largest deletion, of {DELETED} keys with their values, took {:.1?}",
        begin.elapsed()
    );
    Ok(())
}
