//! A test helper that causes a real conflict at a chosen point in a transaction's closure.

use std::fmt::Debug;

use tokio::sync::Notify;

/// Acts when a closure asks for it. A write of the closure itself would count as its own mistake.
#[derive(Default)]
pub(super) struct Rival {
    is_asked: Notify,
    has_acted: Notify,
}

impl Rival {
    /// Waits until the rival has acted once.
    pub(super) async fn interfere(&self) {
        self.is_asked.notify_one();
        self.has_acted.notified().await;
    }

    /// Runs `work`, and `act` beside it for each call of [`Rival::interfere`].
    pub(super) async fn beside<F: Future, T, E: Debug>(
        &self,
        work: F,
        mut act: impl AsyncFnMut() -> Result<T, E>,
    ) -> F::Output {
        let acting = async {
            loop {
                self.is_asked.notified().await;
                act().await.expect("the rival succeeds");
                self.has_acted.notify_one();
            }
        };
        tokio::select! {
            output = work => output,
            () = acting => unreachable!(),
        }
    }
}
