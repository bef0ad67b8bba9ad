//! A distributed semaphore, which limits concurrency across the cluster to a number of permits.
//!
//! # Ordering
//!
//! Requests acquire their permits in the order in which they were made. If the first request in the queue
//! needs more permits than are available, smaller requests wait behind it, so large requests don't starve.
//! The exceptions to this order are the same as for a [lock](crate::lock#acquiring-and-releasing).
//!
//! # The number of permits
//!
//! The number of permits is set when the semaphore is created. Every client passes the number when it opens
//! the semaphore, and gets an error if it doesn't match. Unless you change the number, the cluster removes a
//! semaphore automatically when no client has it open and no permit is held.
//!
//! # Changing the number of permits
//!
//! [`DistributedSemaphore::set_permits`] changes the number while the semaphore is in use. After that call,
//! the cluster keeps the semaphore until you delete it, so the new number survives an outage of your service.
//! Clients can then also open the semaphore with any number, so an instance that runs an older version of
//! your application can still start.
//!
//! To deploy a version of your application that uses a new number, open the semaphore with
//! [`DistributedSemaphore::open_as_is`] and then call `set_permits`.
//!
//! # Releasing and losing permits
//!
//! Permits are released when their [`Permit`] guard is dropped or the holder's session ends.
//! [`Permit::valid_for`] reaches zero before the cluster can give the permits to another client. The
//! [`lock`](crate::lock#clocks) module explains what this assumes about clocks.
//!
//! # Example
#![doc = example!(r#"
let downloads = DistributedSemaphore::open(&session, "/downloads", 3).await?;
let permit = downloads.acquire(2).await?;
assert_eq!(downloads.available().await?, 1);
permit.run(async { /* two downloads */ }).await?;
"#)]

mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedSemaphore;
pub use self::op::Inspection;
pub use self::state::Semaphore;
pub use crate::guard::Permit;
