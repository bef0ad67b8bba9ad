//! Runs the program's work under a grant.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use super::hold::Lost;

/// Runs `work` as long as `is_valid` holds. `lost` wakes the task when the grant is lost.
///
/// `lost` alone would not do. It waits for timers and events, which are late while a runtime stands still.
/// So `is_valid` reads the clock before each poll of the work. It does so again after the last one, which may
/// have lasted beyond the grant.
///
/// All code of a program that runs under a grant goes through this function, in the task that polls that code.
/// A check in the task that has spawned it is not enough: that task may be blocked, or wake later after a pause.
///
/// # Errors
/// [`Lost`], after the work was dropped.
#[doc(hidden)]
// Implements L2 of protocol.md.
pub async fn run_while_valid<F: Future>(
    is_valid: impl Fn() -> bool,
    lost: impl Future<Output = ()>,
    work: F,
) -> Result<F::Output, Lost> {
    let mut lost = pin!(lost);
    let mut work = pin!(work);
    poll_fn(|cx| {
        // `lost` comes first, because the work may use up the task's budget for tokio's primitives.
        if lost.as_mut().poll(cx).is_ready() || !is_valid() {
            return Poll::Ready(Err(Lost));
        }
        work.as_mut().poll(cx).map(|output| if is_valid() { Ok(output) } else { Err(Lost) })
    })
    .await
}
