//! etcd through gRPC on HTTP/2. The messages declare only the fields that the loads use.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use harness::task::Result;
use prost::Message;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;

use super::Client;

/// Lifetime of a lock holder's lease. It is longer than any measurement.
const LEASE_SECONDS: i64 = 7_200;
/// etcd's `CompareTarget.VALUE`.
const COMPARES_VALUE: i32 = 3;

pub(crate) struct Etcd {
    connection: SendRequest<Bytes>,
    address: String,
    lease: OnceCell<Lease>,
}

impl Etcd {
    /// Starts a call. `last` ends the stream of requests.
    async fn start(&self, method: &str, request: impl Message, last: bool) -> Result<Call> {
        let head = http::Request::post(format!("http://{}/{method}", self.address));
        let head = head.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        // A message follows a flag for compression and its length.
        let mut body = BytesMut::with_capacity(5 + request.encoded_len());
        body.put_u8(0);
        body.put_u32(request.encoded_len() as u32);
        request.encode(&mut body)?;
        let (response, mut requests) = self.connection.clone().ready().await?.send_request(head, false)?;
        requests.send_data(body.freeze(), last)?;
        let response = response.await?;
        if let Some(problem) = response.headers().get("grpc-message") {
            return Err(format!("{method}: {problem:?}").into());
        }
        Ok(Call { replies: response.into_body(), bytes: BytesMut::new(), _requests: requests })
    }

    async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<R> {
        let mut call = self.start(method, request, true).await?;
        let reply = call.next().await?;
        match call.replies.trailers().await? {
            Some(trailers) if trailers.get("grpc-status").is_some_and(|status| status == "0") => Ok(reply),
            trailers => Err(format!("{method}: {trailers:?}").into()),
        }
    }
}

/// A call whose replies are not read yet.
pub(crate) struct Call {
    replies: RecvStream,
    bytes: BytesMut,
    _requests: SendStream<Bytes>,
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

impl Client for Etcd {
    type Watch = Call;

    async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        // The windows are the defaults of hyper, on which the usual Rust client of etcd runs.
        builder.initial_window_size(2 << 20).initial_connection_window_size(5 << 20);
        let (connection, driver) = builder.handshake(stream).await?;
        tokio::spawn(driver);
        Ok(Etcd { connection, address: address.into(), lease: OnceCell::new() })
    }

    async fn is_leader(address: &str) -> Result<bool> {
        let status: Status =
            Self::connect(address).await?.call("etcdserverpb.Maintenance/Status", ()).await?;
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
        let put = |key: &str| Operation { put: Some(Put { key: key.into(), value: value.clone() }) };
        let request = Txn { conditions: keys.map(compare).into(), on_success: keys.map(put).into() };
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
        let grant = || self.call("etcdserverpb.Lease/LeaseGrant", Grant { seconds: LEASE_SECONDS });
        let lease = self.lease.get_or_try_init(grant).await?.id;
        let LockResponse { key } =
            self.call("v3lockpb.Lock/Lock", Lock { name: "lock".into(), lease }).await?;
        self.call("v3lockpb.Lock/Unlock", Key { key }).await
    }
}

/// etcd's `RangeRequest`, `WatchCreateRequest` and `UnlockRequest`.
#[derive(Message)]
struct Key {
    #[prost(string, tag = "1")]
    key: String,
}

/// etcd's `PutRequest`.
#[derive(Message)]
struct Put {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// etcd's `TxnRequest`.
#[derive(Message)]
struct Txn {
    #[prost(message, repeated, tag = "1")]
    conditions: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    on_success: Vec<Operation>,
}

/// etcd's `Compare`. Its default relation is equality.
#[derive(Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(string, tag = "3")]
    key: String,
    #[prost(bytes = "bytes", tag = "7")]
    value: Bytes,
}

/// etcd's `RequestOp`.
#[derive(Message)]
struct Operation {
    #[prost(message, optional, tag = "2")]
    put: Option<Put>,
}

/// etcd's `TxnResponse`.
#[derive(Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

/// etcd's `RangeResponse`.
#[derive(Message)]
struct Range {
    #[prost(message, repeated, tag = "2")]
    entries: Vec<Entry>,
}

/// etcd's `KeyValue`.
#[derive(Message)]
struct Entry {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// etcd's `WatchRequest`.
#[derive(Message)]
struct Watch {
    #[prost(message, optional, tag = "1")]
    create: Option<Key>,
}

/// etcd's `WatchResponse`.
#[derive(Message)]
struct Changes {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bytes = "bytes", repeated, tag = "11")]
    events: Vec<Bytes>,
}

/// etcd's `LeaseGrantRequest`.
#[derive(Message)]
struct Grant {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

/// etcd's `LeaseGrantResponse`.
#[derive(Message)]
struct Lease {
    #[prost(int64, tag = "2")]
    id: i64,
}

/// etcd's `LockRequest`.
#[derive(Message)]
struct Lock {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int64, tag = "2")]
    lease: i64,
}

/// etcd's `LockResponse`.
#[derive(Message)]
struct LockResponse {
    #[prost(string, tag = "2")]
    key: String,
}

/// etcd's `StatusResponse`.
#[derive(Message)]
struct Status {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

/// etcd's `ResponseHeader`.
#[derive(Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member: u64,
}
