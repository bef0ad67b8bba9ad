//! Parses and runs transactions that are written as JSON, for both `POST /v1/transactions` and `atomix txn`.
//!
//! A transaction has up to three lists of *parts*: conditions (`if`), reads (`read`) and writes (`then`),
//! which are also called *effects*.
//!
//! | Module | Purpose |
//! |---|---|
//! | `plan`, `fields` | Parsing the parts and their fields |
//! | `conditions`, `reads`, `effects` | The operations in each list, and their library calls |
//! | `handles`, `compared` | Opening resources and comparing values |
//! | `answer` | The results |
//! | `warnings`, `edits` | Finding parts that are valid but probably mistaken |

mod answer;
mod compared;
mod conditions;
mod edits;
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
pub use self::handles::{Handles, NotOpened};
pub(crate) use self::plan::Form;
pub(crate) use self::plan::forms;
pub use self::plan::{Place, Plan, operation_names};

/// Makes one attempt to commit a transaction, adding its parts in the order of [`Plan::places`].
///
/// `before_commit` receives the results of the reads, and may add more parts.
///
/// # Errors
/// Returns the same errors as [`Transaction::commit`].
pub async fn attempt(
    handles: &Handles,
    plan: &Plan,
    before_commit: impl FnOnce(&Transaction, &[Answer]),
) -> Result<Report, TransactionError> {
    let txn = Transaction::new();
    for (place, condition) in &plan.conditions {
        condition.add(handles, &place.path, &txn);
    }
    // Start the reads before adding the effects, so that they see the state before the transaction.
    let reads = Vec::from_iter(plan.reads.iter().map(|(place, read)| read.begin(handles, &place.path, &txn)));
    let results =
        Vec::from_iter(plan.effects.iter().map(|(place, effect)| effect.add(handles, &place.path, &txn)));
    let reads = futures_util::future::try_join_all(reads).await?;
    before_commit(&txn, &reads);
    let index = txn.commit().await?;
    let effects = results.iter().map(|result| result()).collect::<Result<Vec<_>, _>>()?;
    Ok(Report { version: (!effects.is_empty()).then_some(index), index, reads, effects })
}
