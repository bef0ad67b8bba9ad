//! Runs application code only for as long as a grant is valid.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use super::hold::Lost;

/// Runs `work` for as long as `is_valid` returns `true`. The `lost` future wakes the task when the grant is
/// lost.
///
/// Waiting for `lost` isn't enough, because it depends on timers and events, which arrive late if a runtime
/// stalls. This function therefore calls `is_valid`, which reads the clock, before each poll of `work`. It
/// checks again after the final poll, because the grant may have run out during that poll.
///
/// All application code that runs under a grant must go through this function, in the task that polls that
/// code. Checking in the task that spawned the code isn't enough, because that task may be blocked or may
/// wake up later after a pause.
///
/// # Errors
/// Drops `work` and returns [`Lost`] if the grant is lost. This includes a loss during the poll in which
/// `work` finished, in which case the output is discarded.
#[doc(hidden)]
// Implements L2 of protocol/locks.md.
pub async fn run_while_valid<F: Future>(
    is_valid: impl Fn() -> bool,
    lost: impl Future<Output = ()>,
    work: F,
) -> Result<F::Output, Lost> {
    let mut lost = pin!(lost);
    let mut work = pin!(work);
    poll_fn(|cx| {
        // Poll `lost` first, because `work` may use up the task's cooperative scheduling budget in tokio.
        if lost.as_mut().poll(cx).is_ready() || !is_valid() {
            return Poll::Ready(Err(Lost));
        }
        work.as_mut().poll(cx).map(|output| if is_valid() { Ok(output) } else { Err(Lost) })
    })
    .await
}
