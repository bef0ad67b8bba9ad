//! Locks and elections. etcd's Go client runs the same recipes itself, so both must use the same keys.
//!
//! A contender puts the key `NAME/LEASE`, with the lease in hex. The key with the oldest creation holds.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use tonic::{Code, Status};

use super::call::{Call, in_background};
use super::local::View;
use super::requests::Requests;
use super::watch::Subscriber;
use super::{Result, kv, leases, refusals};
use crate::store::txn::{
    Block, Condition, Delete, Detail, Entry, NO_LEASE, Operand, Put, Read, Relation, Span, Step, Txn,
};
use crate::store::{Finished, Position};
use crate::wire::messages::{
    CampaignRequest, CampaignResponse, HeaderOnly, LeaderKey, LeaderRequest, LeaderResponse,
    LeaseGrantRequest, LockRequest, LockResponse, ProclaimRequest, ResignRequest, UnlockRequest,
};

/// Seconds of the lease that a contender without one gets, as in etcd.
const DEFAULT_LEASE: i64 = 60;

pub(super) async fn lock(call: Call, request: LockRequest) -> Result<LockResponse> {
    let (revision, held) = contend(&call, request.name, request.lease, None).await?;
    Ok(LockResponse { header: call.header(revision), key: held.key })
}

pub(super) async fn unlock(call: Call, request: UnlockRequest) -> Result<HeaderOnly> {
    let finished = run(&call, &Txn::of(deletion(request.key))).await?;
    Ok(HeaderOnly { header: call.header(finished.revision) })
}

pub(super) async fn campaign(call: Call, request: CampaignRequest) -> Result<CampaignResponse> {
    let (revision, held) = contend(&call, request.name, request.lease, Some(request.value)).await?;
    Ok(CampaignResponse { header: call.header(revision), leader: Some(held) })
}

pub(super) async fn proclaim(call: Call, request: ProclaimRequest) -> Result<HeaderOnly> {
    let leader = given(request.leader)?;
    let put = put(leader.key.clone(), Some(request.value), leader.lease);
    let finished = run(&call, &if_created(leader.key, leader.rev, vec![put], vec![])).await?;
    if finished.decisions != [true] {
        return Err(Status::unknown("election: not leader"));
    }
    Ok(HeaderOnly { header: call.header(finished.revision) })
}

pub(super) async fn resign(call: Call, request: ResignRequest) -> Result<HeaderOnly> {
    let LeaderKey { key, rev, .. } = given(request.leader)?;
    let finished = run(&call, &if_created(key.clone(), rev, vec![deletion(key)], vec![])).await?;
    Ok(HeaderOnly { header: call.header(finished.revision) })
}

pub(super) async fn leader(call: Call, request: LeaderRequest) -> Result<LeaderResponse> {
    let view = call.caller.latest().await?;
    let revision = view.revision;
    let first = oldest(view, contenders(&request.name), revision).await?;
    let first = first.ok_or_else(|| Status::unknown("election: no leader"))?;
    Ok(LeaderResponse { header: call.header(revision), kv: Some(kv::key_value(&first)) })
}

/// Reports the leader, and then each later leader and each proclaimed value.
pub(super) fn observe(
    call: Call,
    requests: Requests<LeaderRequest>,
) -> impl Stream<Item = Result<LeaderResponse>> {
    requests.take(1).flat_map(move |request| {
        let call = call.clone();
        let span = request.map(|request| contenders(&request.name));
        stream::try_unfold(None, move |last| next_leader(call.clone(), span.clone(), last))
    })
}

/// What an observer has seen: the revision that it has examined, and the last change of the leader.
type Seen = Option<(i64, i64)>;

async fn next_leader(call: Call, span: Result<Span>, seen: Seen) -> Result<Option<(LeaderResponse, Seen)>> {
    let span = span?;
    let mut examined = seen.map(|(examined, _)| examined);
    loop {
        let view = match examined {
            None => call.caller.latest().await?,
            Some(examined) => changed(&call, [span.clone()], examined).await?,
        };
        // After a compaction, only the present is known.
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

/// etcd reports the store's refusals in these calls with the code `Unknown`.
async fn run(call: &Call, txn: &Txn) -> Result<Finished> {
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

/// Returns the key of a span that was created first, at a revision.
async fn oldest(view: View, span: Span, revision: i64) -> Result<Option<Entry>> {
    view.check_open()?;
    let find = move || {
        view.keys.at(&span, Position::after(revision)).flatten().min_by_key(|entry| entry.created).cloned()
    };
    in_background(find).await
}

/// Waits until one of the spans may have changed after a revision. Returns a copy with that change.
async fn changed(call: &Call, spans: impl IntoIterator<Item = Span>, after: i64) -> Result<View> {
    let mut subscriber = Subscriber::new(call.shared.clone());
    let view = call.shared.local.present().await?;
    (0..).zip(spans).try_for_each(|(id, span)| subscriber.add(id, span, after + 1, view.clone()))?;
    drop(view);
    loop {
        if let Some((view, _)) = subscriber.take()?.filter(|(_, woken)| !woken.is_empty()) {
            return Ok(view);
        }
        subscriber.woken().await;
    }
}

/// A key in the queue. Dropping the place withdraws the key, unless its call has got the lock.
struct Place {
    key: LeaderKey,
    waiter: Option<Call>,
}

impl Drop for Place {
    fn drop(&mut self) {
        if let (Some(call), Ok(runtime)) = (self.waiter.take(), tokio::runtime::Handle::try_current()) {
            // If this fails, the key stays until its lease ends.
            runtime.spawn(withdraw(call, self.key.clone()));
        }
    }
}

/// Deletes a key that still waits. A key at the head stays, because its client may have called again at
/// another server, and hold the lock by now.
async fn withdraw(call: Call, LeaderKey { name, key, rev, .. }: LeaderKey) -> Result<Finished> {
    let is_head = Condition {
        span: contenders(&name),
        relation: Relation::Greater,
        operand: Operand::Created(rev - 1),
    };
    let mut txn = if_created(key.clone(), rev, vec![Step::Nested(1)], vec![]);
    txn.blocks.push(Block { conditions: vec![is_head], success: vec![], failure: vec![deletion(key)] });
    run(&call, &txn).await
}

/// Joins the queue of a name, and waits for its head. Returns a revision at which the key held.
async fn contend(call: &Call, name: Bytes, lease: i64, value: Option<Bytes>) -> Result<(i64, LeaderKey)> {
    let span = contenders(&name);
    // The task goes on if the caller leaves, so that a key is never created without its `Place`.
    let joining = tokio::spawn(join(call.clone(), name, lease, value));
    let mut place = joining.await.map_err(|_| refusals::stopped())??;
    let (key, created) = (place.key.key.clone(), place.key.rev);
    loop {
        let view = call.caller.latest().await?;
        let revision = view.revision;
        if view.keys.get(&key).is_none_or(|entry| entry.created != created) {
            return Err(Status::unknown("mutex: session is expired"));
        }
        let span = span.clone();
        let find = move || {
            view.keys
                .present(&span)
                .filter(|entry| entry.created < created)
                .max_by_key(|entry| entry.created)
                .cloned()
        };
        let Some(ahead) = in_background(find).await? else {
            place.waiter = None;
            return Ok((revision, place.key.clone()));
        };
        changed(call, [Span::Key(ahead.key.clone()), Span::Key(key.clone())], revision).await?;
    }
}

async fn join(call: Call, name: Bytes, mut lease: i64, value: Option<Bytes>) -> Result<Place> {
    if lease == NO_LEASE {
        lease = leases::grant(call.clone(), LeaseGrantRequest { ttl: DEFAULT_LEASE, id: NO_LEASE }).await?.id;
    }
    let sign = if lease < 0 { "-" } else { "" };
    let key = Bytes::from([&name[..], format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
    let read = Step::Read(Read::of(Span::Key(key.clone()), Detail::Keys));
    // A candidate that is in the queue already keeps its place, and gets the new value.
    let write = put(key.clone(), value.clone(), lease);
    let differs = |value| Condition {
        span: Span::Key(key.clone()),
        relation: Relation::NotEqual,
        operand: Operand::Value(value),
    };
    let again = value.map(|value| Block {
        conditions: vec![differs(value)],
        success: vec![write.clone()],
        failure: vec![],
    });
    let mut txn = if_created(key.clone(), 0, vec![write], vec![Step::Nested(1), read]);
    txn.blocks.push(again.unwrap_or_default());
    let finished = run(&call, &txn).await?;
    let existing = finished.pages.last().and_then(|(_, page)| page.entries.first());
    let rev = existing.map_or(finished.revision, |entry| entry.created);
    Ok(Place { waiter: Some(call), key: LeaderKey { name, key, rev, lease } })
}
