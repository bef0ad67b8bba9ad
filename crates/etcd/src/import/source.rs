//! Reads from the etcd cluster that is being imported.

use std::collections::BTreeSet;
use std::error::Error as _;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{CONNECT_TIMEOUT, ImportError, MAX_PAGE};
use crate::store::txn::NO_LEASE;
use crate::wire::client::{Client, is_too_long};
use crate::wire::messages::{
    AuthStatusResponse, DELETE, Empty, Event, LeaseLeasesResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};

const RANGE: &str = "/etcdserverpb.KV/Range";

pub(super) fn all_from(key: &'static [u8]) -> RangeRequest {
    RangeRequest {
        key: Bytes::from_static(key),
        range_end: Bytes::from_static(b"\0"),
        ..RangeRequest::default()
    }
}

/// Reads one page of keys. If the response would exceed `MAX_PAGE`, retries with fewer keys.
pub(super) async fn read_page(
    source: &Client,
    mut request: RangeRequest,
) -> Result<RangeResponse, ImportError> {
    let bounded = source.clone().reply_bytes(MAX_PAGE);
    while request.limit > 1 {
        match bounded.call(RANGE, request.clone()).await {
            Err(error) if is_too_long(&error) => request.limit = (request.limit / 4).max(1),
            page => return page.map_err(unreadable),
        }
    }
    source.call(RANGE, request).await.map_err(unreadable)
}

/// Returns the source's current revision and its number of keys.
pub(super) async fn count(source: &Client) -> Result<(i64, u64), ImportError> {
    let request = RangeRequest { count_only: true, ..all_from(b"\0") };
    let response: RangeResponse = source.call(RANGE, request).await.map_err(unreadable)?;
    Ok((response.header.map_or(0, |header| header.revision), response.count.unsigned_abs()))
}

/// Returns whether the source has authentication enabled.
///
/// A permission error counts as yes, because the source may allow only administrators to ask. Any other error
/// counts as no, because etcd versions before 3.5 don't support this call.
pub(super) async fn has_users(source: &Client) -> bool {
    match source.call::<AuthStatusResponse>("/etcdserverpb.Auth/AuthStatus", Empty {}).await {
        Ok(status) => status.enabled,
        Err(refusal) => refusal.code() == Code::PermissionDenied,
    }
}

/// Returns the ID and the granted TTL in seconds of each lease.
pub(super) async fn read_leases(source: &Client) -> Result<Vec<(i64, i64)>, ImportError> {
    let list: LeaseLeasesResponse =
        source.call("/etcdserverpb.Lease/LeaseLeases", Empty {}).await.map_err(unreadable)?;
    let ids = Vec::from_iter(list.leases.iter().map(|lease| lease.id));
    let reports = stream::iter(ids).map(|id| inspect(source, id)).buffered(64);
    reports.map_ok(|report| (report.id, report.granted_ttl)).try_collect().await
}

async fn inspect(source: &Client, id: i64) -> Result<LeaseTimeToLiveResponse, ImportError> {
    let request = LeaseTimeToLiveRequest { id, keys: false };
    source.call("/etcdserverpb.Lease/LeaseTimeToLive", request).await.map_err(unreadable)
}

/// Returns `true` if every change from revision `first` to `last` deleted a key whose lease no longer exists.
/// Such changes don't make the import fail.
pub(super) async fn only_leases_ended(source: &Client, first: i64, last: i64) -> Result<bool, Status> {
    let list: LeaseLeasesResponse = source.call("/etcdserverpb.Lease/LeaseLeases", Empty {}).await?;
    let alive = BTreeSet::from_iter(list.leases.iter().map(|lease| lease.id).chain([NO_LEASE]));
    let create = WatchCreateRequest {
        range_end: "\0".into(),
        start_revision: first,
        prev_kv: true,
        ..Default::default()
    };
    let request = WatchRequest { create_request: Some(create), ..Default::default() };
    let mut responses =
        source.stream::<WatchResponse>("/etcdserverpb.Watch/Watch", stream::iter([request])).await?;
    let has_expired = |event: &Event| {
        event.kind == DELETE && event.prev_kv.as_ref().is_some_and(|kv| !alive.contains(&kv.lease))
    };
    while let Ok(response) = timeout(CONNECT_TIMEOUT, responses.message()).await {
        let Some(response) = response?.filter(|response| !response.canceled) else { break };
        if !response.events.iter().all(has_expired) {
            break;
        }
        if response
            .events
            .last()
            .and_then(|event| event.kv.as_ref())
            .is_some_and(|kv| kv.mod_revision >= last)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn unreadable(status: Status) -> ImportError {
    let remedy = match status.code() {
        Code::OutOfRange => {
            "; stop all etcd clients, turn off automatic compaction in etcd, and run the \
            import again"
        }
        _ => "",
    };
    let cause = status.source().map_or_else(|| status.message().to_owned(), with_causes);
    ImportError::Source(format!("{cause}{remedy}"))
}

/// Formats an error together with its root cause, because the outer errors say only "transport error".
pub(super) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let innermost = std::iter::successors(error.source(), |&cause| cause.source()).last();
    innermost.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
