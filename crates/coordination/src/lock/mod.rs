//! A distributed lock, which only one holder in the whole cluster can have at a time.
//!
//! Use a [`DistributedLock`] to acquire the lock, and keep the resulting [`LockGuard`] while you work.
//!
//! # Acquiring and releasing
//!
//! Clients acquire the lock in the order in which they requested it. A waiting request doesn't poll the
//! cluster. Dropping a pending call cancels its request, and dropping a guard releases the lock. Both work
//! even outside an async runtime.
//!
//! There are two exceptions to this order:
//!
//! - If an operator revokes the lock, the holder's waiting requests move to the back of the queue.
//! - A client of the HTTP API waits by repeating its request, and can be overtaken between two requests.
//!
//! The cluster removes a lock automatically once no client has it open, holds it or waits for it. You can
//! therefore use a separate lock for each order or user without leaving anything behind.
//!
//! # Losing the lock
//!
//! If the cluster doesn't hear from the holder for a whole session timeout, it expires the session and gives
//! the lock to the next waiter. The holder's guard is lost before that happens, as long as the [assumptions
//! about clocks](#clocks) hold. From then on, [`LockGuard::valid_for`] returns zero and [`LockGuard::lost`]
//! resolves.
//!
//! If someone force-deletes the lock, the guard is lost as soon as the client is notified. The lock is
//! deleted once the guard is dropped or its session ends.
//!
//! # Clocks
//!
//! A guard uses the local machine's clock to determine how long it is valid. This is safe in the following
//! situations:
//!
//! - The clock runs up to 5% fast or slow ([`CLOCK_DRIFT`](atomix_resource::limits::CLOCK_DRIFT)).
//! - The machine is suspended. On Linux, the time spent asleep counts against the guard. If the guard's time
//!   ran out, it is lost as soon as the machine resumes. On other systems, `lost` may resolve late, so you
//!   should call `valid_for`, which relies on the system's monotonic clock counting the time spent asleep.
//! - The process is stopped or slow. `valid_for` is correct at the moment that you call it.
//! - The client's runtime is stalled. [`LockGuard::run`] checks the guard before each poll, and `lost`
//!   resolves on time on any other thread.
//!
//! Relying on the clock is **not** safe when a host pauses or migrates a virtual machine. The virtual
//! machine's clock stops during the pause, so `valid_for` can return a positive duration while another client
//! holds the lock. On Linux, the pause is subtracted from the guard's remaining time when the machine's wall
//! clock is corrected, so you should configure the host to correct the clock whenever it resumes a machine.
//!
//! Cloning a running virtual machine is also unsafe, because it results in two processes that share one
//! session.
//!
//! # Fencing
//!
//! Checking the guard is not enough to protect your data. A holder can be paused right after it calls
//! `valid_for`, and a request that it already sent can arrive after another client acquired the lock.
//!
//! You should therefore send [`LockGuard::token`] with every write and have the receiver check it. This
//! protection doesn't depend on clocks. For data in Atomix, write through a [fenced
//! handle](atomix_resource::fencing), such as `map.fenced(&guard)`. For an external store, use a
//! [`Fence`](crate::Fence). An external store must check the token on reads too, because it learns about a
//! new holder only from that holder's requests.
//!
//! # Example
#![doc = example!(r#"
// In a real application, the fence would run in the service that stores the archive.
let mut archive = Fence::in_memory();
let lock = DistributedLock::open(&session, "/jobs/nightly").await?;
let guard = lock.lock().await?;
let work = guard.run(async {
    // This work is canceled as soon as the lock is lost. Requests that were already sent can still
    // arrive, so the archive checks the token of each one.
    archive.check(guard.token())
});
work.await??;
guard.unlock().await?;
"#)]

mod handle;
#[doc(hidden)]
pub mod operations;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedLock;
pub use self::state::Lock;
pub use crate::guard::LockGuard;
