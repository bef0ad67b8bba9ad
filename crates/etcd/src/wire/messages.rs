//! The messages of etcd's API, declared with the same field names and numbers as in etcd.
//!
//! Messages that have the same fields share one type. The alternatives of a `oneof` are declared as ordinary
//! fields, which have the same encoding.

#![allow(missing_docs, reason = "these messages are described in the etcd documentation")]

use bytes::Bytes;
use serde_json::Value;

use super::json::{Json, Names, Object, fields_of, is_same_name, read_field};

const SORT_ORDERS: Names = &["NONE", "ASCEND", "DESCEND"];
const SORT_TARGETS: Names = &["KEY", "VERSION", "CREATE", "MOD", "VALUE"];
const RESULTS: Names = &["EQUAL", "GREATER", "LESS", "NOT_EQUAL"];
const TARGETS: Names = &["VERSION", "CREATE", "MOD", "VALUE", "LEASE"];
const FILTERS: Names = &["NOPUT", "NODELETE"];
const EVENT_TYPES: Names = &["PUT", "DELETE"];
const ALARM_ACTIONS: Names = &["GET", "ACTIVATE", "DEACTIVATE"];
const ALARMS: Names = &["NONE", "NOSPACE", "CORRUPT"];

/// The event types. A watch filter with the same number excludes events of that type.
pub const PUT: i32 = 0;
pub const DELETE: i32 = 1;

// Keys
messages! {
    Header {
        1 cluster_id: u64 [uint64],
        2 member_id: u64 [uint64],
        3 revision: i64 [int64],
        4 raft_term: u64 [uint64],
    }
    KeyValue {
        1 key: Bytes [bytes = "bytes"],
        2 create_revision: i64 [int64],
        3 mod_revision: i64 [int64],
        4 version: i64 [int64],
        5 value: Bytes [bytes = "bytes"],
        6 lease: i64 [int64],
    }
    RangeRequest {
        1 key: Bytes [bytes = "bytes"],
        2 range_end: Bytes [bytes = "bytes"],
        3 limit: i64 [int64],
        4 revision: i64 [int64],
        5 sort_order: i32 [int32] in SORT_ORDERS,
        6 sort_target: i32 [int32] in SORT_TARGETS,
        7 serializable: bool [bool],
        8 keys_only: bool [bool],
        9 count_only: bool [bool],
        10 min_mod_revision: i64 [int64],
        11 max_mod_revision: i64 [int64],
        12 min_create_revision: i64 [int64],
        13 max_create_revision: i64 [int64],
    }
    RangeResponse {
        1 header: Option<Header> [message, optional],
        2 kvs: Vec<KeyValue> [message, repeated],
        3 more: bool [bool],
        4 count: i64 [int64],
    }
    PutRequest {
        1 key: Bytes [bytes = "bytes"],
        2 value: Bytes [bytes = "bytes"],
        3 lease: i64 [int64],
        4 prev_kv: bool [bool],
        5 ignore_value: bool [bool],
        6 ignore_lease: bool [bool],
    }
    PutResponse {
        1 header: Option<Header> [message, optional],
        2 prev_kv: Option<KeyValue> [message, optional],
    }
    DeleteRangeRequest {
        1 key: Bytes [bytes = "bytes"],
        2 range_end: Bytes [bytes = "bytes"],
        3 prev_kv: bool [bool],
    }
    DeleteRangeResponse {
        1 header: Option<Header> [message, optional],
        2 deleted: i64 [int64],
        3 prev_kvs: Vec<KeyValue> [message, repeated],
    }
    Compare {
        1 result: i32 [int32] in RESULTS,
        2 target: i32 [int32] in TARGETS,
        3 key: Bytes [bytes = "bytes"],
        4 version: i64 [int64],
        5 create_revision: i64 [int64],
        6 mod_revision: i64 [int64],
        7 value: Bytes [bytes = "bytes"],
        8 lease: i64 [int64],
        64 range_end: Bytes [bytes = "bytes"],
    }
    RequestOp {
        1 request_range: Option<Box<RangeRequest>> [message, optional, boxed],
        2 request_put: Option<Box<PutRequest>> [message, optional, boxed],
        3 request_delete_range: Option<Box<DeleteRangeRequest>> [message, optional, boxed],
        4 request_txn: Option<Box<TxnRequest>> [message, optional, boxed],
    }
    ResponseOp {
        1 response_range: Option<RangeResponse> [message, optional],
        2 response_put: Option<PutResponse> [message, optional],
        3 response_delete_range: Option<DeleteRangeResponse> [message, optional],
        4 response_txn: Option<TxnResponse> [message, optional],
    }
    TxnRequest {
        1 compare: Vec<Compare> [message, repeated],
        2 success: Vec<RequestOp> [message, repeated],
        3 failure: Vec<RequestOp> [message, repeated],
    }
    TxnResponse {
        1 header: Option<Header> [message, optional],
        2 succeeded: bool [bool],
        3 responses: Vec<ResponseOp> [message, repeated],
    }
    CompactionRequest { 1 revision: i64 [int64], 2 physical: bool [bool] }
}

// Requests without fields, and responses with only a header
messages! {
    Empty {}
    HeaderOnly { 1 header: Option<Header> [message, optional] }
}

// Watches
messages! {
    WatchRequest {
        1 create_request: Option<WatchCreateRequest> [message, optional],
        2 cancel_request: Option<WatchCancelRequest> [message, optional],
        3 progress_request: Option<Empty> [message, optional],
    }
    WatchCreateRequest {
        1 key: Bytes [bytes = "bytes"],
        2 range_end: Bytes [bytes = "bytes"],
        3 start_revision: i64 [int64],
        4 progress_notify: bool [bool],
        5 filters: Vec<i32> [int32, repeated] in FILTERS,
        6 prev_kv: bool [bool],
        7 watch_id: i64 [int64],
        8 fragment: bool [bool],
    }
    WatchCancelRequest { 1 watch_id: i64 [int64] }
    WatchResponse {
        1 header: Option<Header> [message, optional],
        2 watch_id: i64 [int64],
        3 created: bool [bool],
        4 canceled: bool [bool],
        5 compact_revision: i64 [int64],
        6 cancel_reason: String [string],
        7 fragment: bool [bool],
        11 events: Vec<Event> [message, repeated],
    }
    Event {
        1 kind("type"): i32 [int32] in EVENT_TYPES,
        2 kv: Option<KeyValue> [message, optional],
        3 prev_kv: Option<KeyValue> [message, optional],
    }
}

// Leases
messages! {
    LeaseId { 1 id("ID"): i64 [int64] }
    LeaseGrantRequest { 1 ttl("TTL"): i64 [int64], 2 id("ID"): i64 [int64] }
    LeaseResponse {
        1 header: Option<Header> [message, optional],
        2 id("ID"): i64 [int64],
        3 ttl("TTL"): i64 [int64],
    }
    LeaseTimeToLiveRequest { 1 id("ID"): i64 [int64], 2 keys: bool [bool] }
    LeaseTimeToLiveResponse {
        1 header: Option<Header> [message, optional],
        2 id("ID"): i64 [int64],
        3 ttl("TTL"): i64 [int64],
        4 granted_ttl("grantedTTL"): i64 [int64],
        5 keys: Vec<Bytes> [bytes = "bytes", repeated],
    }
    LeaseLeasesResponse {
        1 header: Option<Header> [message, optional],
        2 leases: Vec<LeaseId> [message, repeated],
    }
}

// Locks and elections
messages! {
    LockRequest { 1 name: Bytes [bytes = "bytes"], 2 lease: i64 [int64] }
    LockResponse { 1 header: Option<Header> [message, optional], 2 key: Bytes [bytes = "bytes"] }
    UnlockRequest { 1 key: Bytes [bytes = "bytes"] }
    CampaignRequest {
        1 name: Bytes [bytes = "bytes"],
        2 lease: i64 [int64],
        3 value: Bytes [bytes = "bytes"],
    }
    CampaignResponse {
        1 header: Option<Header> [message, optional],
        2 leader: Option<LeaderKey> [message, optional],
    }
    LeaderKey {
        1 name: Bytes [bytes = "bytes"],
        2 key: Bytes [bytes = "bytes"],
        3 rev: i64 [int64],
        4 lease: i64 [int64],
    }
    LeaderRequest { 1 name: Bytes [bytes = "bytes"] }
    LeaderResponse {
        1 header: Option<Header> [message, optional],
        2 kv: Option<KeyValue> [message, optional],
    }
    ProclaimRequest { 1 leader: Option<LeaderKey> [message, optional], 2 value: Bytes [bytes = "bytes"] }
    ResignRequest { 1 leader: Option<LeaderKey> [message, optional] }
}

// The cluster
messages! {
    StatusResponse {
        1 header: Option<Header> [message, optional],
        2 version: String [string],
        3 db_size("dbSize"): i64 [int64],
        4 leader: u64 [uint64],
        5 raft_index("raftIndex"): u64 [uint64],
        6 raft_term("raftTerm"): u64 [uint64],
        7 raft_applied_index("raftAppliedIndex"): u64 [uint64],
        8 errors: Vec<String> [string, repeated],
        9 db_size_in_use("dbSizeInUse"): i64 [int64],
        10 is_learner("isLearner"): bool [bool],
    }
    Member {
        1 id("ID"): u64 [uint64],
        2 name: String [string],
        3 peer_urls("peerURLs"): Vec<String> [string, repeated],
        4 client_urls("clientURLs"): Vec<String> [string, repeated],
        5 is_learner("isLearner"): bool [bool],
    }
    MemberListResponse {
        1 header: Option<Header> [message, optional],
        2 members: Vec<Member> [message, repeated],
    }
    AlarmRequest { 1 action: i32 [int32] in ALARM_ACTIONS }
    AlarmMember { 1 member_id("memberID"): u64 [uint64], 2 alarm: i32 [int32] in ALARMS }
    AlarmResponse {
        1 header: Option<Header> [message, optional],
        2 alarms: Vec<AlarmMember> [message, repeated],
    }
    AuthStatusResponse { 1 header: Option<Header> [message, optional], 2 enabled: bool [bool] }
    HealthRequest { 1 service: String [string] }
    HealthResponse { 1 status: i32 [int32] }
    AuthenticateRequest { 1 name: String [string], 2 password: String [string] }
    AuthenticateResponse { 1 header: Option<Header> [message, optional], 2 token: String [string] }
}
