//! Runs on clients: the parts that a transaction has collected so far.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

use atomix_protocol::envelope::Operation;
use atomix_session::{Growth, NotDone};
use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::deferred::Slot;
use super::error::{Label, Part, Refusal, TransactionError};
use super::nesting::Nesting;
use super::reads::Reads;
use super::rewrites::ReadValues;
use super::targets::{Target, Targets};
use crate::client::own_writes::ClosureLog;
use crate::encoding::{Encoding, EncodingError};
use crate::error::ResourceError;
use crate::wire::fencing::FencingToken;
use crate::wire::transaction::{Condition, EncodedOperation, Expectation, MOST_PARTS};

/// Fewest bytes that a part needs beside its arguments.
const PART_BYTES: usize = 8;

/// Encodes a stored value as the program's current type writes it. `None` if it does not decode.
pub(super) type Reencode = fn(&[u8]) -> Option<Bytes>;

/// Returns the text for the reply with which a resource has refused an effect.
pub(super) type Explain = Box<dyn Fn(&[u8]) -> String + Send + Sync>;

/// Looks into a rejection, and may return a more precise message for it.
pub(super) type Diagnose = Box<dyn Fn(&Refusal) -> BoxFuture<'static, Option<String>> + Send + Sync>;

pub(super) struct DraftCondition {
    pub(super) part: Part,
    pub(super) condition: Condition,
    /// Only a condition on a value has this.
    pub(super) reencode: Option<Reencode>,
}

pub(super) struct DraftEffect {
    pub(super) part: Part,
    pub(super) call: EncodedOperation,
    pub(super) expectation: Expectation,
    pub(super) encoding: Encoding,
    pub(super) explain: Explain,
    pub(super) growth: fn(u16, &Bytes) -> Growth,
    pub(super) result: Weak<Slot>,
}

/// What a transaction has done to one resource so far.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) has_effects: bool,
    /// Whether an effect is a command that may not be repeated.
    pub(super) has_single_command: bool,
    /// What the resource's handle keeps, so that reads see the effects.
    pub(super) local: Option<Box<dyn Any + Send>>,
    pub(super) diagnose: Option<Diagnose>,
}

/// One attempt at a transaction.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) targets: Targets,
    pub(super) reads: Reads,
    pub(super) read_values: ReadValues,
    pub(super) conditions: Vec<DraftCondition>,
    pub(super) effects: Vec<DraftEffect>,
    /// By the path, because two handles can have one resource.
    pub(super) changes: BTreeMap<Arc<str>, Changes>,
    /// The request whose idempotency key the commit carries.
    pub(super) keyed: Option<crate::client::receipts::KeyedRequest>,
    /// Number of the last part.
    pub(super) parts: usize,
    /// About the length of the command.
    pub(super) bytes: usize,
    /// The first error that dooms the attempt.
    pub(super) error: Option<TransactionError>,
    /// Whether the commit waits until other clients have its events.
    pub(super) awaits_delivery: bool,
    /// The task that runs the closure of this attempt. `None` if the program commits by itself.
    pub(super) runner: Option<Waker>,
    /// The log of that closure.
    pub(super) closure: Weak<ClosureLog>,
    pub(super) nesting: Nesting,
}

/// A draft, as its transaction and its reads share it. Lock order: the draft, then the session.
#[derive(Clone, Default)]
pub(super) struct SharedDraft(Arc<Mutex<Draft>>);

impl SharedDraft {
    pub(super) fn new(draft: Draft) -> Self {
        SharedDraft(Arc::new(Mutex::new(draft)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Draft> {
        // No code of the program runs under this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the draft. Reads that the program has kept fail from then on.
    pub(super) fn take(&self) -> Draft {
        let error = ResourceError::Declined("not done: the transaction has ended".into()).into();
        let draft = std::mem::replace(&mut *self.lock(), Draft { error: Some(error), ..Draft::default() });
        draft.reads.wake();
        draft
    }
}

impl Draft {
    /// Numbers the next part.
    pub(super) fn part(&mut self, label: Label, path: Option<Arc<str>>) -> Part {
        self.parts += 1;
        Part::new(self.parts, label, path)
    }

    /// Dooms the attempt, unless an earlier error has. Returns `error`.
    pub(super) fn fail(&mut self, error: TransactionError) -> TransactionError {
        self.error.get_or_insert_with(|| error.clone());
        error
    }

    /// Returns the call for the number and the encoded arguments of an operation.
    pub(super) fn call(
        &mut self,
        part: &Part,
        target: &Target,
        (number, body): (u16, Result<Bytes, EncodingError>),
    ) -> Result<EncodedOperation, TransactionError> {
        let body = body.map_err(|error| TransactionError::Failed(part.clone(), error.of_operation()))?;
        let Some(instance) = self.targets.add(target) else {
            let reason = "its handle belongs to another client than those of the earlier parts";
            return Err(TransactionError::declined(part.clone(), reason));
        };
        Ok(EncodedOperation { operation: Operation { instance, number }, body })
    }

    /// Counts a new part of this many bytes. `max` is the client's limit for a command.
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

    /// Adds the condition that a guard is held, unless the draft has it.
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

    /// Removes the effect with this number.
    pub(super) fn withdraw(&mut self, number: usize) {
        if let Ok(position) = self.effects.binary_search_by_key(&number, |effect| effect.part.number()) {
            self.bytes -= self.effects.remove(position).call.body.len() + PART_BYTES;
        }
    }

    /// Returns the draft for the next attempt. It keeps what this one has read.
    pub(super) fn for_next_attempt(self) -> Draft {
        Draft { targets: self.targets, reads: self.reads.for_next_attempt(), ..Draft::default() }
    }
}
