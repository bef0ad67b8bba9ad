//! A lock: one holder at a time, in the whole cluster.
//!
//! **Order.** Clients get the lock in the order of their requests. A request that waits sends no messages. If
//! a call or a guard is dropped, its request ends and the lock is given back, also outside a runtime.
//!
//! **Loss.** The cluster ends a session that is silent for its timeout, and then the next client gets the
//! lock. Before that, [`LockGuard::valid_for`] has reached zero, and [`LockGuard::lost`] has resolved. After
//! a forced deletion the guard is void at once, and the lock is deleted when the guard was dropped.
//!
//! **Clocks.** A guard relies on the clock of its machine. These cases are safe:
//! - The clock is up to 5 % fast or slow ([`CLOCK_DRIFT`](atomix_resource::limits::CLOCK_DRIFT)).
//! - The machine was suspended. On Linux the guard is void as soon as the machine resumes. Elsewhere, call
//!   `valid_for`: `lost` may resolve late.
//! - The process was stopped or was slow. `valid_for` is right at the moment of the call.
//! - The client's runtime stands still. [`LockGuard::run`] checks the guard before each poll, and `lost`
//!   resolves on time on any other thread.
//!
//! This case is not safe: a virtual machine was paused or moved by its host. Its clock stood still, so
//! `valid_for` can be positive while another client holds the lock. On Linux the guard ends when the wall
//! clock of the machine is corrected. So let the host correct the clock when it resumes a machine. A machine
//! that is copied while it runs gives two processes with one session.
//!
//! **Late effects.** A holder can be paused after it has called `valid_for`, and what it has sent can arrive
//! late. So pass [`LockGuard::token`] along with each effect, and check it there: with a
//! [`Fence`](crate::Fence), or by a write that takes a [`fencing`](atomix_resource::fencing) token. This does
//! not depend on clocks. A store outside the cluster must check the token of each read too, because only a
//! request tells it of the next holder.
#![doc = example!(r#"
let mut archive = Fence::in_memory(); // kept where the archive is
let lock = DistributedLock::open(&session, "/jobs/nightly").await?;
let guard = lock.lock().await?;
let work = guard.run(async {
    // The work is dropped as soon as the lock is lost. The archive checks the token of each request that
    // still arrives.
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

#[doc(hidden)]
#[deprecated(note = "use `legacy::lock::LockState`")]
pub type LockState = crate::legacy::lock::LockState;

#[doc(hidden)]
#[deprecated(note = "use `legacy::lock::op`")]
pub mod op {
    pub use crate::legacy::lock::op::*;
}
