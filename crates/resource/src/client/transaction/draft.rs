//! The *draft*, which holds the reads, conditions and writes that a transaction has collected so far.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

use atomix_protocol::ClusterId;
use atomix_protocol::envelope::Operation;
use atomix_session::{Growth, NotDone};
use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::deferred::Slot;
use super::error::{Label, Part, Refusal, TransactionError};
use super::escapes::ClientOfHandle;
use super::nesting::Nesting;
use super::reads::Reads;
use super::rewrites::{Rebuild, Values};
use super::targets::{Target, Targets};
use crate::client::grant::owners::Owners;
use crate::client::own_writes::ClosureLog;
use crate::encoding::{Encoding, EncodingError};
use crate::error::ResourceError;
use crate::error::reason::Reason;
use crate::wire::fencing::FencingToken;
use crate::wire::transaction::{Condition, EncodedOperation, Expectation, MOST_PARTS};

/// The estimated minimum size of an encoded part in bytes, not counting its arguments.
const PART_BYTES: usize = 8;

/// Decodes a stored value as the application's current type and encodes it again. Returns `None` if the value
/// can't be decoded.
pub(super) type Reencode = fn(&[u8]) -> Option<Bytes>;

/// Converts the reply with which a resource rejected a write into the reason to report.
pub(super) type Explain = Box<dyn Fn(&[u8]) -> Reason + Send + Sync>;

/// Investigates a rejected write, and may return a more precise error message.
pub(super) type Diagnose = Box<dyn Fn(&Refusal) -> BoxFuture<'static, Option<String>> + Send + Sync>;

pub(super) struct DraftCondition {
    pub(super) part: Part,
    pub(super) condition: Condition,
    /// Set only for a condition that compares a value.
    pub(super) reencode: Option<Reencode>,
}

pub(super) struct DraftEffect {
    pub(super) part: Part,
    pub(super) call: EncodedOperation,
    /// A larger form of `call`, which is sent instead if the commit has enough space.
    pub(super) preferred: Option<EncodedOperation>,
    /// The number and body that replace those of `call` if the cluster doesn't understand the commit.
    pub(super) older: Option<(u16, Bytes)>,
    pub(super) expectation: Expectation,
    pub(super) encoding: Encoding,
    pub(super) explain: Explain,
    pub(super) growth: fn(u16, &Bytes) -> Growth,
    pub(super) result: Weak<Slot>,
    /// Set only for a write that stores a value.
    pub(super) rebuild: Option<Rebuild>,
}

/// The writes that a transaction has added for one resource so far.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) has_effects: bool,
    /// Whether the transaction already has a command for this custom resource that isn't marked as
    /// `repeatable`.
    pub(super) has_single_command: bool,
    /// The handle's own record of the writes, which it uses to make later reads reflect them.
    pub(super) local: Option<Box<dyn Any + Send>>,
    pub(super) diagnose: Option<Diagnose>,
}

/// One attempt at a transaction.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) targets: Targets,
    pub(super) reads: Reads,
    /// Keyed by path.
    pub(super) values: BTreeMap<Arc<str>, Values>,
    pub(super) conditions: Vec<DraftCondition>,
    /// The cluster of each required guard. These are checked when the draft is submitted, because a guard can
    /// be added before any handle reveals the transaction's own cluster.
    pub(super) guard_clusters: Vec<(Part, ClusterId)>,
    pub(super) effects: Vec<DraftEffect>,
    /// The guards that the handles of the writes belong to.
    pub(super) owners: Owners,
    /// Keyed by path, because several handles can refer to the same resource.
    pub(super) changes: BTreeMap<Arc<str>, Changes>,
    /// The request that provides the idempotency key for the commit.
    pub(super) keyed: Option<crate::client::idempotency::KeyedRequest>,
    /// The number of the most recently added part.
    pub(super) parts: usize,
    /// The approximate size of the encoded commit in bytes.
    pub(super) bytes: usize,
    /// The first error that occurred. Once this is set, the attempt can't commit.
    pub(super) error: Option<TransactionError>,
    /// Whether the commit waits until all live clients have received its events.
    pub(super) awaits_delivery: bool,
    /// Whether a commit that doesn't fit within a quota is sent again without the preferred forms of its writes.
    pub(super) may_shrink: bool,
    /// Wakes the task that runs this attempt's closure. `None` if the application calls `commit` itself
    /// instead of using a closure.
    pub(super) runner: Option<Waker>,
    /// Records the closure's reads, and any writes that it makes outside the transaction.
    pub(super) closure: Weak<ClosureLog>,
    /// The client of the first handle that the closure passed this transaction to.
    pub(super) client: Option<ClientOfHandle>,
    pub(super) nesting: Nesting,
}

/// A draft that is shared between a transaction and its read futures.
///
/// Code that needs both locks must lock the draft before the session.
#[derive(Clone, Default)]
pub(super) struct SharedDraft(Arc<Mutex<Draft>>);

impl SharedDraft {
    pub(super) fn new(draft: Draft) -> Self {
        SharedDraft(Arc::new(Mutex::new(draft)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Draft> {
        // Ignore poisoning. The transaction's closure never runs under this lock, so a panic in the closure
        // can't leave the draft partly updated. (Callbacks passed to `Scope::local` do run under the lock.)
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the draft out, and wakes any read futures that the application still holds. Those reads fail
    /// from then on.
    pub(super) fn take(&self) -> Draft {
        let error = ResourceError::Declined("not done: the transaction has ended".into()).into();
        let draft = std::mem::replace(&mut *self.lock(), Draft { error: Some(error), ..Draft::default() });
        draft.reads.wake();
        draft
    }
}

impl Draft {
    /// Creates a `Part` with the next number.
    pub(super) fn part(&mut self, label: Label, path: Option<Arc<str>>) -> Part {
        self.parts += 1;
        Part::new(self.parts, label, path)
    }

    /// Marks the attempt as failed and returns `error`. If the attempt had already failed, the draft keeps
    /// the earlier error.
    pub(super) fn fail(&mut self, error: TransactionError) -> TransactionError {
        self.error.get_or_insert_with(|| error.clone());
        error
    }

    /// Adds `target` to the transaction, and builds an operation on it from an operation number and encoded
    /// arguments.
    pub(super) fn call(
        &mut self,
        part: &Part,
        target: &Target,
        (number, body): (u16, Result<Bytes, EncodingError>),
    ) -> Result<EncodedOperation, TransactionError> {
        let body = body.map_err(|error| TransactionError::Failed(part.clone(), error.of_operation()))?;
        let Some(instance) = self.targets.add(target) else {
            let reason = "all handles in a transaction must belong to the same client";
            return Err(TransactionError::declined(part.clone(), reason));
        };
        Ok(EncodedOperation { operation: Operation { instance, number }, body })
    }

    /// Accounts for a new part of `bytes` bytes, and fails if the transaction would have too many parts or be
    /// too large. `max` is the client's size limit for a command.
    pub(super) fn count(&mut self, part: &Part, bytes: usize, max: usize) -> Result<(), TransactionError> {
        let room = MOST_PARTS - self.conditions.len() - self.effects.len();
        if self.reads.len() >= room {
            self.reads.forget_unwanted();
        }
        if self.reads.len() >= room {
            let reason = format!("a transaction has at most {MOST_PARTS} parts; split it");
            return Err(TransactionError::declined(part.clone(), reason));
        }
        self.bytes += bytes + PART_BYTES;
        if self.bytes > max {
            return Err(TransactionError::Failed(part.clone(), ResourceError::NotDone(NotDone::TooLarge)));
        }
        Ok(())
    }

    /// Adds the condition that a guard is still held, unless the draft already has that condition.
    pub(super) fn require_held(&mut self, part: Part, condition: Condition) {
        if self.conditions.iter().any(|known| known.condition == condition) {
            return;
        }
        match self.count(&part, size_of::<FencingToken>(), usize::MAX) {
            Ok(()) => {
                self.conditions.push(DraftCondition { part: part.for_guard(), condition, reencode: None })
            }
            Err(error) => drop(self.fail(error)),
        }
    }

    /// Removes the write with this part number.
    pub(super) fn withdraw(&mut self, number: usize) {
        if let Some(position) = self.effects.iter().rposition(|effect| effect.part.number() == number) {
            self.bytes -= self.effects.remove(position).call.body.len() + PART_BYTES;
        }
    }

    /// Returns the draft for the next attempt, which keeps only this attempt's client, targets and cached
    /// reads.
    pub(super) fn for_next_attempt(self) -> Draft {
        let reads = self.reads.for_next_attempt();
        Draft { client: self.client, targets: self.targets, reads, ..Draft::default() }
    }
}
