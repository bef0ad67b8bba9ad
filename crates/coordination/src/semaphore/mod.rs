//! A semaphore: a number of permits for the whole cluster.
//!
//! **Order.** Requests get their permits in their order. A large request at the head of the queue holds back
//! smaller ones behind it, so no request starves.
//!
//! **The number of permits** is set when the semaphore is created. Each client names it when it opens the
//! semaphore, and gets an error if the numbers differ. A semaphore that no client has open, and of which no
//! permit is held, is removed.
//!
//! **Changing the number.** [`DistributedSemaphore::set_permits`] changes the number while the semaphore is
//! in use. From then on, the semaphore stays until it is deleted, and clients can open it with any number. So
//! the change survives an outage, and an instance of the former release can still start. A release with a new
//! number opens the semaphore with [`DistributedSemaphore::open_as_is`], and then sets its number.
//!
//! **Loss.** Permits return when their [`Permit`] is dropped, or when the session has ended. Before that,
//! [`Permit::valid_for`] has reached zero. [The lock's page](crate::lock) describes what this assumes of
//! clocks.
#![doc = example!(r#"
let downloads = DistributedSemaphore::open(&session, "/downloads", 3).await?;
let permit = downloads.acquire(2).await?;
assert_eq!(downloads.available().await?, 1);
permit.run(async { /* two downloads */ }).await?;
"#)]

mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedSemaphore;
pub use self::op::Inspection;
pub use self::state::Semaphore;
pub use crate::guard::Permit;
