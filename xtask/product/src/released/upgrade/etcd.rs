//! Runs etcd clients over gRPC against the gateways of old and new servers during an upgrade.

use std::cell::Cell;

use atomix_cli::cluster::until;
use atomix_etcd::wire::client::Client;
use atomix_etcd::wire::messages as m;
use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;
use tonic::transport::Endpoint;

use super::PAUSE;
use crate::released::release::WAIT;
use crate::task::{Context as _, Result};

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";

/// The key of the turns, and its lease.
const KEY: &str = "turn";
const LEASE: i64 = 7;

/// Puts one key after the other until the upgrade is done, at the servers in turn. Each server must then have
/// all keys. Returns their number.
pub(super) async fn write(gateways: &[String], done: &Cell<bool>) -> Result<usize> {
    let clients = connect(gateways)?;
    let (mut servers, mut written) = (clients.iter().cycle(), 0);
    while !clients.is_empty() && !done.get() {
        let put = async || {
            tokio::time::sleep(PAUSE).await;
            let request = m::PutRequest { key: format!("written/{written}").into(), ..Default::default() };
            servers.next()?.call::<m::PutResponse>(PUT, request).await.ok()
        };
        until("a put of etcd", WAIT, put).await?;
        written += 1;
    }
    for client in &clients {
        let request =
            m::RangeRequest { key: "written/".into(), range_end: "written0".into(), ..Default::default() };
        let found = client.call::<m::RangeResponse>(RANGE, request).await?.kvs.len();
        ensure!(found == written, "a gateway of etcd has {found} of {written} acknowledged keys");
    }
    Ok(written)
}

/// Takes one turn: puts a key with a lease at one server. All servers must have the lease, and the history of
/// all turns.
pub(super) async fn share(gateways: &[String], turn: usize) -> Result<()> {
    let clients = connect(gateways)?;
    let read = || m::RangeRequest { key: KEY.into(), ..Default::default() };
    for client in &clients {
        until("a gateway", WAIT, async || client.call::<m::RangeResponse>(RANGE, read()).await.ok()).await?;
    }
    let writer = &clients[turn % clients.len()];
    if turn == 1 {
        writer.call::<m::LeaseResponse>(GRANT, m::LeaseGrantRequest { ttl: 3_600, id: LEASE }).await?;
    }
    let put =
        m::PutRequest { key: KEY.into(), value: turn.to_string().into(), lease: LEASE, ..Default::default() };
    writer.call::<m::PutResponse>(PUT, put).await?;
    let all_turns = Vec::from_iter((1..=turn).map(|turn| turn.to_string()));
    for (client, gateway) in clients.iter().zip(gateways) {
        let found = client.call::<m::RangeResponse>(RANGE, read()).await?.kvs;
        ensure!(found.iter().map(|entry| &entry.value).eq([&turn.to_string()]), "{gateway} has {found:?}");
        let request = m::LeaseTimeToLiveRequest { id: LEASE, keys: true };
        let lease: m::LeaseTimeToLiveResponse = client.call(TIME_TO_LIVE, request).await?;
        ensure!(lease.ttl > 0 && lease.keys == [KEY], "{gateway} has {lease:?}");
        let values = timeout(WAIT, history(client, turn)).await.context(gateway)??;
        ensure!(values == all_turns, "a watch at {gateway} gets {values:?}");
    }
    Ok(())
}

/// Watches the key from the first revision on, until it has so many values.
async fn history(client: &Client, count: usize) -> Result<Vec<String>> {
    let create = m::WatchCreateRequest { key: KEY.into(), start_revision: 1, ..Default::default() };
    let request = m::WatchRequest { create_request: Some(create), ..Default::default() };
    let requests = stream::iter([request]).chain(stream::pending());
    let mut responses = client.stream::<m::WatchResponse>(WATCH, requests).await?;
    let mut values = Vec::new();
    while values.len() < count {
        let response = responses.next().await.ok_or("the watch has ended")??;
        ensure!(!response.canceled, "the watch was cancelled: {response:?}");
        let entries = response.events.into_iter().filter_map(|event| event.kv);
        values.extend(entries.map(|entry| String::from_utf8_lossy(&entry.value).into_owned()));
    }
    Ok(values)
}

/// Returns clients that connect at their first call, and again after a failure.
fn connect(gateways: &[String]) -> Result<Vec<Client>> {
    let endpoint = |gateway| Endpoint::from_shared(format!("http://{gateway}"));
    gateways.iter().map(|gateway| Ok(Client::new(endpoint(gateway)?.timeout(WAIT).connect_lazy()))).collect()
}
