//! Queues a call for a lock or election by writing a key, and waits for that key to reach the head of the
//! queue. If the call is abandoned, the key is *withdrawn* (deleted).
//!
//! A client may retry its call on another server with the same key, and the withdrawal of the old call must
//! not release a lock that the retry acquired. Every call therefore writes the key, and can withdraw it only
//! if its own write is still the latest. Before a call reports success, it makes sure that its write is the
//! latest, by writing the key again if necessary.

use bytes::Bytes;
use tonic::Status;

use super::{changed, contenders, deletion, if_created, put, run};
use crate::gateway::call::{CallContext, in_background};
use crate::gateway::{Result, leases, refusals};
use crate::store::txn::{Block, Condition, Detail, NO_LEASE, Operand, Put, Read, Relation, Span, Step, Txn};
use crate::wire::messages::{LeaderKey, LeaseGrantRequest};

/// The TTL in seconds of the lease that is created if a lock or election call doesn't provide one. etcd uses
/// the same TTL.
const DEFAULT_LEASE: i64 = 60;

/// The key that holds a call's position in the queue for a lock or election.
#[derive(Clone)]
struct QueuedKey {
    key: LeaderKey,
    /// The revision at which this call wrote the key.
    written: i64,
    /// Whether an earlier call with the same key may already have been told that it holds the lock.
    may_be_held: bool,
}

/// A call that is still waiting for a lock or leadership. Dropping the waiter deletes its key from the queue,
/// unless `call` is `None`, which means that the call succeeded.
struct Waiter {
    place: QueuedKey,
    call: Option<CallContext>,
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if let (Some(call), Ok(runtime)) = (self.call.take(), tokio::runtime::Handle::try_current()) {
            // If the withdrawal fails, the key remains until its lease expires.
            runtime.spawn(self.place.clone().withdraw(call));
        }
    }
}

impl QueuedKey {
    /// Deletes the key, unless another call overwrote it after this one. A key at the head of the queue is
    /// also kept if another call may have acquired the lock with it.
    async fn withdraw(self, call: CallContext) -> Result<()> {
        let QueuedKey { key: LeaderKey { name, key, rev, .. }, written, may_be_held } = self;
        let is_last = Condition {
            span: Span::Key(key.clone()),
            relation: Relation::Equal,
            operand: Operand::Modified(written),
        };
        let if_last =
            |step| Block { conditions: vec![is_last.clone()], success: vec![step], failure: vec![] };
        if !may_be_held {
            return run(&call, &Txn { blocks: vec![if_last(deletion(key))] }).await.map(drop);
        }
        let is_head = Condition {
            span: contenders(&name),
            relation: Relation::Greater,
            operand: Operand::Created(rev - 1),
        };
        let unless_head = Block { conditions: vec![is_head], success: vec![], failure: vec![deletion(key)] };
        run(&call, &Txn { blocks: vec![if_last(Step::Nested(1)), unless_head] }).await.map(drop)
    }

    /// Writes the key again after another call overwrote it, so that the other call can no longer delete it.
    /// Returns the revision of the write.
    async fn claim(&self, call: &CallContext) -> Result<i64> {
        let key = self.key.key.clone();
        let again = Step::Put(Put { key: key.clone(), value: None, lease: None, returns_previous: false });
        let finished = run(call, &if_created(key, self.key.rev, vec![again], vec![])).await?;
        if finished.decisions == [true] { Ok(finished.revision) } else { Err(expired()) }
    }
}

fn expired() -> Status {
    Status::unknown("mutex: session is expired")
}

/// Joins the queue for the lock or election `name`, and waits to reach the head of the queue. Returns this
/// call's key, and a revision at which that key held the lock (K5).
pub(super) async fn contend(
    call: &CallContext,
    name: Bytes,
    lease: i64,
    value: Option<Bytes>,
) -> Result<(i64, LeaderKey)> {
    let span = contenders(&name);
    // Join in a separate task, which continues even if the client disconnects. A key is therefore never
    // created without a `Waiter` to withdraw it.
    let joining = tokio::spawn(join(call.clone(), name, lease, value));
    let mut waiter = joining.await.map_err(|_| refusals::stopped())??;
    let (key, created) = (waiter.place.key.key.clone(), waiter.place.key.rev);
    loop {
        let view = call.caller.latest().await?;
        let revision = view.revision;
        let modified =
            view.keys.get(&key).filter(|entry| entry.created == created).ok_or_else(expired)?.modified;
        let span = span.clone();
        let find = move || {
            view.keys
                .present(&span)
                .filter(|entry| entry.created < created)
                .max_by_key(|entry| entry.created)
                .cloned()
        };
        let Some(ahead) = in_background(find).await? else {
            let revision =
                if modified == waiter.place.written { revision } else { waiter.place.claim(call).await? };
            waiter.call = None;
            return Ok((revision, waiter.place.key.clone()));
        };
        waiter.place.may_be_held = false;
        changed(call, [Span::Key(ahead.key.clone()), Span::Key(key.clone())], revision).await?;
    }
}

/// Writes the key that represents this call in the queue, after creating a lease if necessary. If the key is
/// already in the queue, it keeps its position and gets the new value.
async fn join(call: CallContext, name: Bytes, mut lease: i64, value: Option<Bytes>) -> Result<Waiter> {
    if lease == NO_LEASE {
        lease = leases::grant(call.clone(), LeaseGrantRequest { ttl: DEFAULT_LEASE, id: NO_LEASE }).await?.id;
    }
    let sign = if lease < 0 { "-" } else { "" };
    let key = Bytes::from([&name[..], format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
    let success =
        vec![put(key.clone(), value, lease), Step::Read(Read::of(Span::Key(key.clone()), Detail::Keys))];
    let finished = run(&call, &Txn { blocks: vec![Block { success, ..Block::default() }] }).await?;
    let written = finished.revision;
    let rev = finished
        .pages
        .last()
        .and_then(|(_, page)| page.entries.first())
        .map_or(written, |entry| entry.created);
    let place = QueuedKey { key: LeaderKey { name, key, rev, lease }, written, may_be_held: rev < written };
    Ok(Waiter { place, call: Some(call) })
}
