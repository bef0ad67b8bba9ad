//! etcd's protobuf messages, with only the fields that the benchmarks use.

use bytes::Bytes;
use prost::Message;

/// etcd's `RangeRequest`, `WatchCreateRequest` and `UnlockRequest`.
#[derive(Message)]
pub(super) struct Key {
    #[prost(string, tag = "1")]
    pub(super) key: String,
}

/// etcd's `RangeRequest` for several keys.
#[derive(Message)]
pub(super) struct Span {
    #[prost(string, tag = "1")]
    pub(super) start: String,
    #[prost(string, tag = "2")]
    pub(super) end: String,
}

/// etcd's `PutRequest`.
#[derive(Message)]
pub(super) struct Put {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
}

/// etcd's `TxnRequest`.
#[derive(Message)]
pub(super) struct Txn {
    #[prost(message, repeated, tag = "1")]
    pub(super) conditions: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub(super) on_success: Vec<Operation>,
}

/// etcd's `Compare`. Its default relation is equality.
#[derive(Message)]
pub(super) struct Compare {
    #[prost(int32, tag = "2")]
    pub(super) target: i32,
    #[prost(string, tag = "3")]
    pub(super) key: String,
    #[prost(bytes = "bytes", tag = "7")]
    pub(super) value: Bytes,
}

/// etcd's `RequestOp`.
#[derive(Message)]
pub(super) struct Operation {
    #[prost(message, optional, tag = "1")]
    pub(super) get: Option<Key>,
    #[prost(message, optional, tag = "2")]
    pub(super) put: Option<Put>,
}

/// etcd's `TxnResponse`.
#[derive(Message)]
pub(super) struct TxnResponse {
    #[prost(bool, tag = "2")]
    pub(super) succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    pub(super) results: Vec<OperationResult>,
}

/// etcd's `ResponseOp`.
#[derive(Message)]
pub(super) struct OperationResult {
    #[prost(message, optional, tag = "1")]
    pub(super) range: Option<Range>,
}

/// etcd's `RangeResponse`.
#[derive(Message)]
pub(super) struct Range {
    #[prost(message, repeated, tag = "2")]
    pub(super) entries: Vec<Entry>,
}

/// etcd's `KeyValue`.
#[derive(Message)]
pub(super) struct Entry {
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) value: Bytes,
}

/// etcd's `WatchRequest`.
#[derive(Message)]
pub(super) struct Watch {
    #[prost(message, optional, tag = "1")]
    pub(super) create: Option<Key>,
}

/// etcd's `WatchResponse`.
#[derive(Message)]
pub(super) struct Changes {
    #[prost(bool, tag = "3")]
    pub(super) created: bool,
    #[prost(bytes = "bytes", repeated, tag = "11")]
    pub(super) events: Vec<Bytes>,
}

/// etcd's `LeaseGrantRequest`.
#[derive(Message)]
pub(super) struct Grant {
    #[prost(int64, tag = "1")]
    pub(super) seconds: i64,
}

/// etcd's `LeaseGrantResponse` and `LeaseKeepAliveResponse`.
#[derive(Message)]
pub(super) struct Lease {
    #[prost(int64, tag = "2")]
    pub(super) id: i64,
    #[prost(int64, tag = "3")]
    pub(super) seconds: i64,
}

/// etcd's `LeaseKeepAliveRequest`.
#[derive(Clone, Message)]
pub(super) struct Renewal {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
}

/// etcd's `LockRequest`.
#[derive(Message)]
pub(super) struct Lock {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(int64, tag = "2")]
    pub(super) lease: i64,
}

/// etcd's `LockResponse`.
#[derive(Message)]
pub(super) struct LockResponse {
    #[prost(string, tag = "2")]
    pub(super) key: String,
}

/// etcd's `StatusResponse`.
#[derive(Message)]
pub(super) struct Status {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<Header>,
    #[prost(uint64, tag = "4")]
    pub(super) leader: u64,
    #[prost(uint64, tag = "5")]
    pub(super) commit: u64,
    #[prost(uint64, tag = "6")]
    pub(super) term: u64,
    #[prost(uint64, tag = "7")]
    pub(super) applied: u64,
}

/// etcd's `ResponseHeader`.
#[derive(Message)]
pub(super) struct Header {
    #[prost(uint64, tag = "2")]
    pub(super) member: u64,
}

/// etcd's `SnapshotResponse`.
#[derive(Message)]
pub(super) struct SnapshotPart {
    #[prost(uint64, tag = "2")]
    pub(super) remaining_bytes: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) bytes: Bytes,
}

/// etcd's `MemberAddRequest`.
#[derive(Message)]
pub(super) struct NewMember {
    #[prost(string, tag = "1")]
    pub(super) peer_url: String,
    #[prost(bool, tag = "2")]
    pub(super) is_learner: bool,
}
