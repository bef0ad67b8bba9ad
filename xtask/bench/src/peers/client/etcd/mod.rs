//! The benchmark client for etcd, which speaks gRPC over HTTP/2. It never compacts etcd's history.

mod holder;
mod messages;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use harness::task::Result;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

use super::{Client, Operator, Progress};
use crate::peers::security;
use messages::{
    Changes, Compare, Grant, Key, Lease, Lock, LockResponse, NewMember, Operation, Put, Range, SnapshotPart,
    Span, Status, Txn, TxnResponse, Watch,
};

/// Lifetime of a lock holder's lease. It is longer than any measurement.
const LEASE_SECONDS: i64 = 7_200;
/// etcd's `CompareTarget.VALUE`.
const COMPARES_VALUE: i32 = 3;

#[derive(Clone)]
pub(crate) struct Etcd<const IS_SECURE: bool = false> {
    connection: SendRequest<Bytes>,
    address: String,
    lease: OnceCell<i64>,
}

impl<const IS_SECURE: bool> Etcd<IS_SECURE> {
    async fn status(address: &str) -> Result<Status> {
        Self::connect(address).await?.call("etcdserverpb.Maintenance/Status", ()).await
    }

    /// Starts a call. `last` ends the stream of requests.
    async fn start(&self, method: &str, request: impl Message, last: bool) -> Result<Call> {
        let head = http::Request::post(format!("http://{}/{method}", self.address));
        let head = head.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        let (response, mut requests) = self.connection.clone().ready().await?.send_request(head, false)?;
        requests.send_data(framed(&request)?, last)?;
        let response = response.await?;
        if let Some(problem) = response.headers().get("grpc-message") {
            return Err(format!("{method}: {problem:?}").into());
        }
        Ok(Call { replies: response.into_body(), bytes: BytesMut::new(), requests })
    }

    async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<R> {
        let mut call = self.start(method, request, true).await?;
        let reply = call.next().await?;
        match call.replies.trailers().await? {
            Some(trailers) if trailers.get("grpc-status").is_some_and(|status| status == "0") => Ok(reply),
            trailers => Err(format!("{method}: {trailers:?}").into()),
        }
    }

    /// Returns the number of keys in a folder, and reads them all.
    pub(crate) async fn list(&self, folder: &str) -> Result<usize> {
        let span = Span { start: format!("{folder}/"), end: format!("{folder}0") };
        Ok(self.call::<Range>("etcdserverpb.KV/Range", span).await?.entries.len())
    }

    /// Writes keys in one transaction. Returns the number of writes.
    pub(crate) async fn put_all(&self, keys: &[String], value: &Bytes) -> Result<usize> {
        Ok(self.commit(keys.iter().map(|key| put(key, value)).collect()).await?.results.len())
    }

    /// Reads keys in one transaction. Returns the number of keys that exist.
    pub(crate) async fn get_all(&self, keys: &[String]) -> Result<usize> {
        let get = |key: &String| Operation { get: Some(Key { key: key.clone() }), put: None };
        let results = self.commit(keys.iter().map(get).collect()).await?.results;
        Ok(results.into_iter().filter_map(|result| result.range).map(|range| range.entries.len()).sum())
    }

    async fn commit(&self, on_success: Vec<Operation>) -> Result<TxnResponse> {
        self.call("etcdserverpb.KV/Txn", Txn { conditions: Vec::new(), on_success }).await
    }

    /// Returns the id of a new lease.
    async fn grant(&self, seconds: i64) -> Result<i64> {
        Ok(self.call::<Lease>("etcdserverpb.Lease/LeaseGrant", Grant { seconds }).await?.id)
    }
}

/// A call whose replies are not read yet.
pub(crate) struct Call {
    replies: RecvStream,
    bytes: BytesMut,
    requests: SendStream<Bytes>,
}

impl Call {
    async fn next<R: Message + Default>(&mut self) -> Result<R> {
        loop {
            let length = self.bytes.get(1..5).map(|mut length| length.get_u32() as usize);
            if let Some(length) = length.filter(|length| self.bytes.len() >= 5 + length) {
                self.bytes.advance(5);
                return Ok(R::decode(self.bytes.split_to(length))?);
            }
            let Some(data) = self.replies.data().await.transpose()? else {
                return Err(format!("no reply: {:?}", self.replies.trailers().await).into());
            };
            self.replies.flow_control().release_capacity(data.len())?;
            self.bytes.put(data);
        }
    }
}

impl<const IS_SECURE: bool> Client for Etcd<IS_SECURE> {
    type Watch = Call;

    async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let connection = if IS_SECURE {
            // Without the boxes, the future of each load would have room for a TLS connection.
            let connecting = security::ETCD_CONNECTOR.connect(stream.peer_addr()?.ip().into(), stream);
            handshake(Box::new(Box::pin(connecting).await?)).await?
        } else {
            handshake(stream).await?
        };
        Ok(Etcd { connection, address: address.into(), lease: OnceCell::new() })
    }

    async fn is_leader(address: &str) -> Result<bool> {
        let status = Self::status(address).await?;
        Ok(status.header.is_some_and(|header| header.member == status.leader))
    }

    async fn put(&self, key: &str, value: &Bytes) -> Result<()> {
        self.call("etcdserverpb.KV/Put", Put { key: key.into(), value: value.clone() }).await
    }

    async fn get(&self, key: &str) -> Result<usize> {
        let range: Range = self.call("etcdserverpb.KV/Range", Key { key: key.into() }).await?;
        Ok(range.entries.first().ok_or("the key is missing")?.value.len())
    }

    async fn put_both_if(&self, keys: [&str; 2], expected: &Bytes, value: &Bytes) -> Result<bool> {
        let compare =
            |key: &str| Compare { target: COMPARES_VALUE, key: key.into(), value: expected.clone() };
        let request =
            Txn { conditions: keys.map(compare).into(), on_success: keys.map(|key| put(key, value)).into() };
        Ok(self.call::<TxnResponse>("etcdserverpb.KV/Txn", request).await?.succeeded)
    }

    async fn watch(&self, key: &str) -> Result<Call> {
        let request = Watch { create: Some(Key { key: key.into() }) };
        let mut call = self.start("etcdserverpb.Watch/Watch", request, false).await?;
        if call.next::<Changes>().await?.created { Ok(call) } else { Err("the watch was refused".into()) }
    }

    async fn changed(watch: &mut Call) -> Result<()> {
        while watch.next::<Changes>().await?.events.is_empty() {}
        Ok(())
    }

    async fn cycle_lock(&self) -> Result<()> {
        let lease = *self.lease.get_or_try_init(|| self.grant(LEASE_SECONDS)).await?;
        let LockResponse { key } =
            self.call("v3lockpb.Lock/Lock", Lock { name: "lock".into(), lease }).await?;
        self.call("v3lockpb.Lock/Unlock", Key { key }).await
    }
}

impl<const IS_SECURE: bool> Operator for Etcd<IS_SECURE> {
    type Holder = holder::EtcdHolder<IS_SECURE>;

    async fn progress(address: &str) -> Result<Progress> {
        let Status { term, commit, applied, .. } = Self::status(address).await?;
        Ok(Progress { term, commit, applied, snapshots: None })
    }

    /// The leader streams its database, as for `etcdctl snapshot save`. The bytes are dropped, as if another
    /// machine stored them.
    async fn snapshot(members: &[String], leader: usize) -> Result<u64> {
        let leader = members[leader].clone();
        let receive = async move {
            let etcd = Self::connect(&leader).await?;
            let mut parts = etcd.start("etcdserverpb.Maintenance/Snapshot", (), true).await?;
            let mut length = 0;
            loop {
                let SnapshotPart { remaining_bytes, bytes } = parts.next().await?;
                length += bytes.len() as u64;
                if remaining_bytes == 0 {
                    return Ok(length);
                }
            }
        };
        // On the threads of the writers, the stream would delay them.
        spawn_blocking(|| Builder::new_current_thread().enable_all().build()?.block_on(receive)).await?
    }

    async fn add_learner(leader: &str, peer: &str) -> Result<()> {
        let new = NewMember { peer_url: format!("http://{peer}"), is_learner: true };
        Self::connect(leader).await?.call("etcdserverpb.Cluster/MemberAdd", new).await
    }
}

fn put(key: &str, value: &Bytes) -> Operation {
    Operation { get: None, put: Some(Put { key: key.into(), value: value.clone() }) }
}

/// Begins HTTP/2 on a connection.
async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<Bytes>> {
    let mut builder = h2::client::Builder::new();
    // The windows are the defaults of hyper, on which the usual Rust client of etcd runs.
    builder.initial_window_size(2 << 20).initial_connection_window_size(5 << 20);
    let (connection, driver) = builder.handshake(stream).await?;
    tokio::spawn(driver);
    Ok(connection)
}

/// Encodes a message, which follows a flag for compression and its length.
fn framed(message: &impl Message) -> Result<Bytes> {
    let mut body = BytesMut::with_capacity(5 + message.encoded_len());
    body.put_u8(0);
    body.put_u32(message.encoded_len() as u32);
    message.encode(&mut body)?;
    Ok(body.freeze())
}
