//! Runs on clients: a transaction that commits within the closure of another transaction, or of an update.
//!
//! The inner transaction takes effect by itself. If it changed what the closure has read, the outer one could
//! not follow it. So the inner one is refused before it commits.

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

/// What a draft has to do with the closures around it.
#[derive(Default)]
pub(super) struct Nesting {
    /// The closures that have added effects, or to which the effects' handles belong.
    pub(super) enclosing: Enclosing,
    /// The errors of the conditions that protect the reads of those closures, by position among the
    /// conditions.
    pub(super) refusals: BTreeMap<usize, TransactionError>,
    /// The effects, as the logs of those closures have them.
    pub(super) writes: Vec<Arc<OwnWrite>>,
}

/// A read of an enclosing closure that an effect could change.
struct ReadAtRisk {
    /// Names the read.
    read: String,
    /// The condition under which the effect is harmless, if the servers can check one.
    unless: Option<Condition>,
}

impl Draft {
    /// Refuses a commit that would cause a conflict for an enclosing closure. Otherwise notes its effects as
    /// writes of those closures (M8).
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

/// Returns one threat for each condition, and one for all reads without a condition.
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

/// The closure usually returns this error as its own. So it is *not done* only if the closure has written
/// nothing before.
fn refusal(effect: &Part, read: &str, has_written: bool) -> TransactionError {
    let reason = format!(
        "this transaction is nested in a closure, and would make that closure conflict by changing {read}; \
         add its operations to the closure's transaction with `within`, or commit it outside the closure"
    );
    if has_written {
        let text = format!("the closure's earlier writes were kept, but {effect} was refused: {reason}");
        ResourceError::PartlyDone(text).into()
    } else {
        TransactionError::declined(effect.clone(), reason)
    }
}
