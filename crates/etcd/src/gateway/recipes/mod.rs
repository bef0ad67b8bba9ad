//! Implements etcd's lock and election services. etcd's Go client runs the same algorithms on the client
//! side, so the gateway must use the same keys.
//!
//! Each *contender* puts the key `NAME/LEASE`, where `LEASE` is its lease ID in hexadecimal. The contender
//! whose key was created first holds the lock or is the elected leader.

mod queue;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use tonic::{Code, Status};

use self::queue::contend;
use super::call::{CallContext, in_background};
use super::local::View;
use super::requests::Requests;
use super::watch::Subscriber;
use super::{Result, kv};
use crate::store::txn::{Block, Condition, Delete, Entry, Operand, Put, Relation, Span, Step, Txn};
use crate::store::{Finished, Position};
use crate::wire::messages::{
    CampaignRequest, CampaignResponse, HeaderOnly, LeaderKey, LeaderRequest, LeaderResponse, LockRequest,
    LockResponse, ProclaimRequest, ResignRequest, UnlockRequest,
};

pub(super) async fn lock(call: CallContext, request: LockRequest) -> Result<LockResponse> {
    let (revision, held) = contend(&call, request.name, request.lease, None).await?;
    Ok(LockResponse { header: call.header(revision), key: held.key })
}

pub(super) async fn unlock(call: CallContext, request: UnlockRequest) -> Result<HeaderOnly> {
    let finished = run(&call, &Txn::of(deletion(request.key))).await?;
    Ok(HeaderOnly { header: call.header(finished.revision) })
}

pub(super) async fn campaign(call: CallContext, request: CampaignRequest) -> Result<CampaignResponse> {
    let (revision, held) = contend(&call, request.name, request.lease, Some(request.value)).await?;
    Ok(CampaignResponse { header: call.header(revision), leader: Some(held) })
}

pub(super) async fn proclaim(call: CallContext, request: ProclaimRequest) -> Result<HeaderOnly> {
    let leader = given(request.leader)?;
    let put = put(leader.key.clone(), Some(request.value), leader.lease);
    let finished = run(&call, &if_created(leader.key, leader.rev, vec![put], vec![])).await?;
    if finished.decisions != [true] {
        return Err(Status::unknown("election: not leader"));
    }
    Ok(HeaderOnly { header: call.header(finished.revision) })
}

pub(super) async fn resign(call: CallContext, request: ResignRequest) -> Result<HeaderOnly> {
    let LeaderKey { key, rev, .. } = given(request.leader)?;
    let finished = run(&call, &if_created(key.clone(), rev, vec![deletion(key)], vec![])).await?;
    Ok(HeaderOnly { header: call.header(finished.revision) })
}

pub(super) async fn leader(call: CallContext, request: LeaderRequest) -> Result<LeaderResponse> {
    let view = call.caller.latest().await?;
    let revision = view.revision;
    let first = oldest(view, contenders(&request.name), revision).await?;
    let first = first.ok_or_else(|| Status::unknown("election: no leader"))?;
    Ok(LeaderResponse { header: call.header(revision), kv: Some(kv::key_value(&first)) })
}

/// Streams an election's current leader, followed by every new leader and every proclaimed value.
pub(super) fn observe(
    call: CallContext,
    requests: Requests<LeaderRequest>,
) -> impl Stream<Item = Result<LeaderResponse>> {
    requests.take(1).flat_map(move |request| {
        let call = call.clone();
        let span = request.map(|request| contenders(&request.name));
        stream::try_unfold(None, move |last| next_leader(call.clone(), span.clone(), last))
    })
}

/// The progress of an `Observe` stream: the last revision that it examined, and the modification revision of
/// the last leader key that it reported.
type Seen = Option<(i64, i64)>;

async fn next_leader(
    call: CallContext,
    span: Result<Span>,
    seen: Seen,
) -> Result<Option<(LeaderResponse, Seen)>> {
    let span = span?;
    let mut examined = seen.map(|(examined, _)| examined);
    loop {
        let view = match examined {
            None => call.caller.latest().await?,
            Some(examined) => changed(&call, [span.clone()], examined).await?,
        };
        // Examine the next revision in which a candidate's key changed. If that part of the history was
        // removed, skip to the current revision.
        let next = examined.filter(|examined| *examined >= view.kept_from).and_then(|examined| {
            let mut changes = view.keys.changes(&span, examined + 1);
            changes.find(|change| span.contains(&change.entry.key)).map(|change| change.entry.modified)
        });
        let revision = next.unwrap_or(view.revision);
        examined = Some(revision);
        let first = oldest(view, span.clone(), revision).await?;
        if let Some(first) = first.filter(|first| seen.is_none_or(|(_, modified)| first.modified != modified))
        {
            let response = LeaderResponse { header: call.header(revision), kv: Some(kv::key_value(&first)) };
            return Ok(Some((response, Some((revision, first.modified)))));
        }
    }
}

/// Executes a transaction for a lock or election call. As in etcd, invalid arguments and missing leases are
/// reported with the code `Unknown`.
async fn run(call: &CallContext, txn: &Txn) -> Result<Finished> {
    kv::run(call, txn, false).await.map_err(|error| match error.code() {
        Code::NotFound | Code::InvalidArgument => Status::unknown(error.message()),
        _ => error,
    })
}

fn given(leader: Option<LeaderKey>) -> Result<LeaderKey> {
    leader.ok_or_else(|| Status::unknown(r#""leader" field must be provided"#))
}

fn contenders(name: &[u8]) -> Span {
    Span::prefix([name, b"/"].concat().into())
}

fn put(key: Bytes, value: Option<Bytes>, lease: i64) -> Step {
    Step::Put(Put {
        key,
        value: Some(value.unwrap_or_default()),
        lease: Some(lease),
        returns_previous: false,
    })
}

fn deletion(key: Bytes) -> Step {
    Step::Delete(Delete { span: Span::Key(key), returns_previous: false })
}

fn if_created(key: Bytes, revision: i64, success: Vec<Step>, failure: Vec<Step>) -> Txn {
    let condition =
        Condition { span: Span::Key(key), relation: Relation::Equal, operand: Operand::Created(revision) };
    Txn { blocks: vec![Block { conditions: vec![condition], success, failure }] }
}

/// Returns the entry with the oldest creation revision among those that were in `span` at `revision`.
async fn oldest(view: View, span: Span, revision: i64) -> Result<Option<Entry>> {
    view.check_open()?;
    let find = move || {
        view.keys.at(&span, Position::after(revision)).flatten().min_by_key(|entry| entry.created).cloned()
    };
    in_background(find).await
}

/// Waits until a key in one of the spans may have changed after revision `after`, and returns a view that
/// includes the change. The wakeup can be spurious.
async fn changed(call: &CallContext, spans: impl IntoIterator<Item = Span>, after: i64) -> Result<View> {
    let mut subscriber = Subscriber::new(call.shared.clone());
    let view = call.shared.local.current_view().await?;
    (0..).zip(spans).try_for_each(|(id, span)| subscriber.add(id, span, after + 1, view.clone()))?;
    drop(view);
    loop {
        if let Some((view, _)) = subscriber.take()?.filter(|(_, woken)| !woken.is_empty()) {
            return Ok(view);
        }
        subscriber.woken().await;
    }
}
