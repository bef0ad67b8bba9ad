//! Runs on clients: finds out whether a closure has caused its own conflict.
//!
//! The closure of a transaction or of an update runs again after a conflict. If the closure itself has
//! changed what it had read, by a write outside its transaction, each run would repeat that write and
//! conflict again. Servers only tell that a read has changed. So the client keeps a log of each closure's
//! reads and outside writes, and compares them.
//!
//! | module | question |
//! |---|---|
//! | `enclosing` | Which closures does a write belong to? |
//! | [`footprint`](crate::state::footprint) | Does this write change the result of that read? |
//! | `log` | What has a closure read and written, and in which order? |

mod enclosing;
mod log;

pub(crate) use self::enclosing::Enclosing;
pub(crate) use self::log::{ClosureLog, Moment, OwnWrite, ResourceInSession, SeenRead};
