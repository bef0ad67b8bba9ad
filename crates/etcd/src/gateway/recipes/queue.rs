//! The wait for the head of a queue, and the withdrawal of a call that ends without an answer.
//!
//! A client may repeat its call at another server, with the same key. So each call writes the key, and only the
//! call that has written it last may delete it. A call is answered only while it is that one, or right after it
//! has written again. So no withdrawal takes the lock from a caller that was told that it holds.

use bytes::Bytes;
use tonic::Status;

use super::{changed, contenders, deletion, if_created, put, run};
use crate::gateway::call::{CallContext, in_background};
use crate::gateway::{Result, leases, refusals};
use crate::store::op::RemoveMany;
use crate::store::txn::{Block, Condition, Detail, NO_LEASE, Operand, Put, Read, Relation, Span, Step, Txn};
use crate::wire::messages::{LeaderKey, LeaseGrantRequest};

/// Seconds of the lease that a contender without one gets, as in etcd.
const DEFAULT_LEASE: i64 = 60;

/// A call's key in the queue.
#[derive(Clone)]
struct QueuedKey {
    key: LeaderKey,
    /// The revision of this call's write.
    written: i64,
    /// Whether an earlier call with this key may have been answered.
    may_be_held: bool,
}

/// A call that has not got the lock. Dropping it withdraws its key.
struct Waiter {
    place: QueuedKey,
    call: Option<CallContext>,
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if let (Some(call), Ok(runtime)) = (self.call.take(), tokio::runtime::Handle::try_current()) {
            // If this fails, the key stays until its lease ends.
            runtime.spawn(self.place.clone().withdraw(call));
        }
    }
}

impl QueuedKey {
    async fn withdraw(self, call: CallContext) -> Result<()> {
        let QueuedKey { key: LeaderKey { name, key, rev, .. }, written, may_be_held } = self;
        let is_last = Condition {
            span: Span::Key(key.clone()),
            relation: Relation::Equal,
            operand: Operand::Modified(written),
        };
        let if_last =
            |step| Block { conditions: vec![is_last.clone()], success: vec![step], failure: vec![] };
        // A gateway of 0.1.2 answers a repeated call without a write. While there is one, this command is unknown.
        let anywhere = RemoveMany { txn: Txn { blocks: vec![if_last(deletion(key.clone()))] } };
        if !may_be_held && call.caller.command_if_known(&anywhere).await?.is_some() {
            call.shared.written.notify_one();
            return Ok(());
        }
        let is_head = Condition {
            span: contenders(&name),
            relation: Relation::Greater,
            operand: Operand::Created(rev - 1),
        };
        let unless_head = Block { conditions: vec![is_head], success: vec![], failure: vec![deletion(key)] };
        run(&call, &Txn { blocks: vec![if_last(Step::Nested(1)), unless_head] }).await.map(drop)
    }

    /// Writes the key again, so that the call that has written it last can't withdraw it any more.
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

/// Joins the queue of a name, and waits for its head. Returns a revision at which the key held (K5).
pub(super) async fn contend(
    call: &CallContext,
    name: Bytes,
    lease: i64,
    value: Option<Bytes>,
) -> Result<(i64, LeaderKey)> {
    let span = contenders(&name);
    // The task goes on if the caller leaves, so that a key is never created without its `Waiter`.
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

/// A contender that is in the queue already keeps its place, and gets the new value.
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
