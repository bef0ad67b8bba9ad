//! Handles etcd's lease requests.

use futures_util::{Stream, TryStreamExt as _};

use super::call::CallContext;
use super::requests::Requests;
use super::{Result, reply_budget};
use crate::store::op::{Grant, Inspect, KeepAlive, LeaseReport, Revoke};
use crate::wire::messages::{
    Empty, HeaderOnly, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

/// The maximum number of keep-alives in flight per stream. A client renews all of its leases over a single
/// stream.
const MAX_KEEP_ALIVES: usize = 256;

pub(super) async fn grant(call: CallContext, request: LeaseGrantRequest) -> Result<LeaseResponse> {
    let grant = Grant { id: request.id, seconds: request.ttl, quota: call.shared.quota() };
    Ok(response(&call, call.caller.command(&grant).await?.1?))
}

pub(super) async fn revoke(call: CallContext, LeaseId { id }: LeaseId) -> Result<HeaderOnly> {
    let (_, revision) = call.caller.command(&Revoke { id }).await?;
    call.shared.written.notify_one();
    Ok(HeaderOnly { header: call.header(revision?) })
}

pub(super) fn keep_alive(
    call: CallContext,
    requests: Requests<LeaseId>,
) -> impl Stream<Item = Result<LeaseResponse>> {
    let renew = move |LeaseId { id }| {
        let call = call.clone();
        async move { Ok(response(&call, call.caller.command(&KeepAlive { id }).await?.1?)) }
    };
    requests.map_ok(renew).try_buffered(MAX_KEEP_ALIVES)
}

/// Builds the response to a grant or keep-alive. A TTL of zero means that the lease doesn't exist.
fn response(call: &CallContext, report: LeaseReport) -> LeaseResponse {
    let (ttl, _) = report.seconds.unwrap_or_default();
    LeaseResponse { header: call.header(report.revision), id: report.id, ttl }
}

pub(super) async fn inspect(
    call: CallContext,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse> {
    let id = request.id;
    let (_, report) = call.caller.command(&Inspect { id }).await?;
    let LeaseReport { mut revision, mut seconds, .. } = report?;
    let mut keys = Vec::new();
    if request.keys && seconds.is_some() {
        // Read the keys from the local copy, because they may not fit in a command's response.
        let view = call.caller.latest().await?;
        revision = view.revision;
        match view.leases.get(&id) {
            Some(lease) => keys.extend(lease.keys.iter().cloned()),
            None => seconds = None,
        }
    }
    let (granted_ttl, ttl) = seconds.unwrap_or((0, -1));
    Ok(LeaseTimeToLiveResponse { header: call.header(revision), id, ttl, granted_ttl, keys })
}

pub(super) async fn list(call: CallContext, _: Empty) -> Result<LeaseLeasesResponse> {
    let view = call.caller.latest().await?;
    view.check_open()?;
    let (revision, leases) = (view.revision, view.leases.clone());
    drop(view);
    call.reply_writer.reserve(reply_budget::size_of(0, leases.len() * 32)).await?;
    Ok(LeaseLeasesResponse {
        header: call.header(revision),
        leases: leases.keys().map(|id| LeaseId { id: *id }).collect(),
    })
}
