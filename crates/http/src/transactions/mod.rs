//! Transactions that are written as JSON. `POST /v1/transactions` and `atomix txn` share this module.
//!
//! | module | content |
//! |---|---|
//! | `plan`, `fields` | from JSON to parts, and the fields of one part |
//! | `conditions`, `reads`, `effects` | the operations of each list, and their calls of the library |
//! | `handles`, `compared` | the open resources, and the equality of values |
//! | `answer` | the results |
//! | `warnings` | parts that are valid but probably mistaken |

mod answer;
mod compared;
mod conditions;
mod effects;
mod fields;
mod handles;
mod plan;
mod reads;
mod warnings;

use atomix::{Transaction, TransactionError};

pub(crate) use self::answer::list;
pub use self::answer::{Answer, Report};
pub use self::effects::task_key;
pub use self::fields::duration;
pub use self::handles::Handles;
pub(crate) use self::plan::Form;
pub(crate) use self::plan::forms;
pub use self::plan::{Place, Plan, operation_names};

/// Adds the parts in the order of [`Plan::places`], and commits them. `before_commit` gets the results of the
/// reads, and may add further parts.
///
/// # Errors
/// As [`Transaction::commit`].
pub async fn attempt(
    handles: &Handles,
    plan: &Plan,
    before_commit: impl FnOnce(&Transaction, &[Answer]),
) -> Result<Report, TransactionError> {
    let txn = Transaction::new();
    for (place, condition) in &plan.conditions {
        condition.add(handles, &place.path, &txn);
    }
    // The reads begin before the effects are added, so they show the state before the transaction.
    let reads = Vec::from_iter(plan.reads.iter().map(|(place, read)| read.begin(handles, &place.path, &txn)));
    let results =
        Vec::from_iter(plan.effects.iter().map(|(place, effect)| effect.add(handles, &place.path, &txn)));
    let reads = futures_util::future::try_join_all(reads).await?;
    before_commit(&txn, &reads);
    let index = txn.commit().await?;
    let effects = results.iter().map(|result| result()).collect::<Result<Vec<_>, _>>()?;
    Ok(Report { version: (!effects.is_empty()).then_some(index), reads, effects })
}
