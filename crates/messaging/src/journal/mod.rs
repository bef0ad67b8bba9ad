//! A journal, which keeps items in order so that readers can resume or replay them.
//!
//! Use a journal for events that a reader must not miss, such as an audit trail or the usage that you bill.
//!
//! ```
//! # use std::time::Duration;
//! # use atomix_messaging::journal::*;
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(atomix_messaging::register(atomix_resource::Registry::new())).session();
//! let retention = Retention::new(Duration::from_secs(24 * 3600), 16 << 20, WhenFull::Reject);
//! # let usage = DistributedJournal::<u64>::open(&session, "/usage", retention).await?;
//! # let invoices = DistributedJournal::<u64>::open(&session, "/invoices", retention).await?;
//! // In a real application, you would get each journal from `atomix.journal(path, retention)`.
//! let first = usage.append(&3).await?;
//! usage.append(&4).await?;
//!
//! // A follower keeps its position in memory.
//! let mut follower = usage.follow(Start::After(first)).await?;
//! assert_eq!(follower.next().await?.value, 4);
//!
//! // A named reader advances in the same transaction as its writes. You would call `process` in a loop.
//! let billing = usage.reader("billing", Start::Beginning).await?;
//! billing
//!     .process(async |txn, page| {
//!         invoices.within(&txn).append(&page.items.iter().map(|item| item.value).sum());
//!         Ok(())
//!     })
//!     .await?;
//! assert_eq!(invoices.read(Start::Beginning, 10).await?.items[0].value, 7);
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! An item gets its [`Position`] when it is committed, so positions increase in the order in which items
//! become visible. They keep increasing after a restore, after an import, and if you delete the journal and
//! create it again.
//!
//! A reader gets each item after its position once and in order, or else an error. It never skips an item
//! silently. If its next item was dropped, it gets [`JournalError::Dropped`]. If the journal has never had its
//! position, it gets [`JournalError::UnknownPosition`], or `Dropped` once later items were dropped.
//!
//! A named [`Reader`] advances only from the position that you read. Writes to Atomix that you commit together
//! with the advance therefore happen exactly once for each item, even if two instances overlap.
//!
//! # Retention
//!
//! Every server holds the items in memory, so you must choose a [`Retention`] when you create a journal.
//! Readers don't hold items back, and reading doesn't remove them. A journal exists until you delete it.
//!
//! Readers fetch a page at a time, so a slow one costs the servers nothing. [`Status`] and the servers'
//! metrics show how far each named reader lags.
//!
//! # Permissions and quotas
//!
//! Reading and waiting need the `read` permission. Everything else needs `write`, including moving a named
//! reader, because that affects what its other instances get.
//!
//! At a full quota, you can still read, trim, and open or move existing readers. You can also append to a full
//! journal that drops its oldest items.

mod error;
mod handle;
#[doc(hidden)]
pub mod op;
mod position;
mod retention;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::JournalError;
pub use self::handle::{DistributedJournal, Follower, Item, JournalWithin, Page, Reader, ReaderWithin};
pub use self::op::{ReaderStatus, Status};
pub use self::position::{Position, Start};
pub use self::retention::{Retention, WhenFull};
pub use self::state::Journal;
#[doc(hidden)]
pub use self::state::{StoredJournal, stored_journal};
