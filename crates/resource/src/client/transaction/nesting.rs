//! Handles a transaction that commits inside the closure of another transaction or of an update (M8).
//!
//! The inner transaction takes effect independently of the outer one. If it changed something that the
//! closure read, the outer transaction or update would always conflict. The client therefore rejects such an
//! inner transaction before it takes effect.
//!
//! This module sees only the commits that [`escapes`](super::escapes) lets through: those of an update's
//! closure, of a task that a closure spawned, and of another client.

use std::collections::BTreeMap;
use std::sync::Arc;

use atomix_protocol::codec;
use atomix_protocol::envelope::Operation;

use super::draft::{Draft, DraftCondition, DraftEffect};
use super::error::{Part, TransactionError};
use crate::client::own_writes::{Enclosing, OwnWrite, ResourceInSession};
use crate::error::ResourceError;
use crate::state::footprint::{Influence, KeysWritten};
use crate::wire::transaction::{Condition, EncodedOperation, Expectation, MOST_PARTS};

/// A draft's relationship to the closures that enclose it.
#[derive(Default)]
pub(super) struct Nesting {
    /// The closures that enclose the draft's writes. A closure encloses a write if it added the write to the
    /// draft, or if the write's handle belongs to it.
    pub(super) enclosing: Enclosing,
    /// The errors to report if a protective condition fails, keyed by its position in `Draft::conditions`.
    /// Such a condition checks that the commit won't change something that an enclosing closure read.
    pub(super) refusals: BTreeMap<usize, TransactionError>,
    /// The draft's writes, as recorded in the logs of the enclosing closures.
    pub(super) writes: Vec<Arc<OwnWrite>>,
}

/// A read of an enclosing closure that one of the draft's writes could change.
struct ReadAtRisk {
    /// Describes the read for the error message.
    read: String,
    /// A condition that guarantees that the write won't change the read's result. `None` if there is no such
    /// condition that the servers can check.
    unless: Option<Condition>,
}

impl Draft {
    /// Rejects a commit that would cause a conflict for an enclosing closure. Otherwise, records the commit's
    /// writes in the logs of those closures (M8).
    ///
    /// If the conflict depends on whether a key is present, this method adds a condition for the servers to
    /// check.
    pub(super) fn protect_enclosing(&mut self) -> Result<(), TransactionError> {
        let enclosing = self.nesting.enclosing.and_running().without(&self.closure);
        if enclosing.is_empty() {
            return Ok(());
        }
        let has_written = enclosing.logs().any(|log| log.has_written());
        let mut writes = Vec::new();
        for effect in &self.effects {
            let target = self.targets.of(&effect.call);
            let keys = (target.keys_written)(effect.call.operation.number, &effect.call.body);
            let place = target.place();
            for ReadAtRisk { read, unless } in reads_at_risk(&enclosing, effect, &place, &keys) {
                let refusal = refusal(&effect.part, &read, has_written);
                let parts = self.reads.len() + self.conditions.len() + self.effects.len();
                let Some(condition) = unless.filter(|_| parts < MOST_PARTS) else { return Err(refusal) };
                self.nesting.refusals.insert(self.conditions.len(), refusal);
                self.conditions.push(DraftCondition { part: effect.part.clone(), condition, reencode: None });
            }
            writes.push((place, keys));
        }
        self.nesting.writes = writes.into_iter().map(|(place, keys)| enclosing.note(place, keys)).collect();
        self.nesting.writes.iter().for_each(|write| write.checked());
        Ok(())
    }
}

/// Finds the reads in the enclosing closures whose results `effect` could change.
///
/// Reads that the same condition would protect share one entry in the result. So do all the reads that no
/// condition can protect.
fn reads_at_risk(
    enclosing: &Enclosing,
    effect: &DraftEffect,
    place: &ResourceInSession,
    keys: &KeysWritten,
) -> Vec<ReadAtRisk> {
    let mut reads_at_risk: Vec<ReadAtRisk> = Vec::new();
    for log in enclosing.logs() {
        log.find_affected_reads(place, keys, |read, influence| {
            let unless = match (influence, read.keys.as_ref().and_then(|keys| keys.presence_query)) {
                (Influence::Unless { key, is_present }, Some(number)) => {
                    let operation = Operation { number, ..effect.call.operation };
                    let query = EncodedOperation { operation, body: codec::to_bytes(&key) };
                    Some(Condition::Query(query, Expectation::done(&[is_present.into()])))
                }
                _ => None,
            };
            if reads_at_risk.iter().all(|threat| threat.unless != unless) {
                reads_at_risk.push(ReadAtRisk { read: read.to_string(), unless });
            }
        });
    }
    reads_at_risk
}

/// Builds the error for a rejected nested transaction.
///
/// The enclosing closure usually propagates this error as its own result. The error therefore reports *not
/// done* only if that closure hasn't already written anything.
fn refusal(effect: &Part, read: &str, has_written: bool) -> TransactionError {
    let reason = format!(
        "this nested transaction would change {read}, causing a conflict in the enclosing closure; use \
         `within` to add its operations to the outer transaction, or commit it outside the closure"
    );
    if has_written {
        let text = format!("the closure's earlier writes were kept, but {effect} was rejected: {reason}");
        ResourceError::PartlyDone(text.into()).into()
    } else {
        TransactionError::declined(effect.clone(), reason)
    }
}
