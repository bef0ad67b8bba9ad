//! Detects when a closure causes its own conflict (M8).
//!
//! The closure of a transaction or update runs again after a conflict. If the closure itself changed
//! something that it read, by writing outside its transaction, then every run would repeat that write and
//! conflict again. The servers report only that a read changed, not who changed it. The client therefore logs
//! each closure's reads and outside writes, and compares them.
//!
//! Most outside writes of a transaction's closure never get this far, because
//! [`escapes`](crate::client::transaction::escapes) rejects them.
//!
//! | Module | Question that it answers |
//! |---|---|
//! | `enclosing` | Which closures does a write belong to? |
//! | [`footprint`](crate::state::footprint) | Does this write change the result of that read? |
//! | `log` | What did a closure read and write, and in what order? |

mod enclosing;
mod log;

pub(crate) use self::enclosing::Enclosing;
pub(crate) use self::log::{ClosureLog, Moment, OwnWrite, ResourceInSession, SeenRead};
