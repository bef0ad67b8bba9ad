//! Checks that canceling a client's `connect` or `close` at any await point leaves no session behind. The
//! contract suite cancels the methods of handles in the same way.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use atomix::{Atomix, Cluster, DistributedLock};
use atomix_tests::ClusterExt as _;

/// More await points than anything here has.
const MOST: usize = 64;
/// Longer than any test takes: what is left behind is not just late to expire.
const SESSION: Duration = Duration::from_secs(600);

/// A future that is dropped when it waits for the n-th time: before it was ever polled, if that is the
/// zeroth.
struct DropAtPoll<F> {
    future: Pin<Box<F>>,
    left: usize,
}

impl<F: Future> Future for DropAtPoll<F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.left == 0 {
            return Poll::Ready(None);
        }
        match self.future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => {
                self.left -= 1;
                if self.left == 0 { Poll::Ready(None) } else { Poll::Pending }
            }
        }
    }
}

/// Begins an operation anew for each of its await points and gives it up there. Ends with the one that was
/// left to end.
async fn at_each_point<F: Future>(mut operation: impl FnMut() -> F) -> F::Output {
    for left in 0..MOST {
        if let Some(output) = (DropAtPoll { future: Box::pin(operation()), left }).await {
            return output;
        }
    }
    panic!("the operation waits more than {MOST} times");
}

async fn client(cluster: &Cluster) -> Atomix {
    let builder = cluster.client_builder().session_timeout(SESSION);
    builder.connect(cluster.addresses()).await.expect("connected")
}

async fn expect_free(lock: &DistributedLock, after: &str) {
    assert_eq!(lock.holder().await.expect("answered"), None, "held after {after}");
    assert_eq!(lock.queue_len().await.expect("answered"), 0, "waited for after {after}");
}

#[tokio::test(start_paused = true)]
async fn a_client() {
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    let observer = client(&cluster).await;
    observer.session().await.expect("connected");
    let connect = || {
        let builder = cluster.client_builder().session_timeout(SESSION);
        builder.connect(cluster.addresses())
    };
    let atomix = at_each_point(connect).await.expect("connected");
    atomix.lock("/lock").await.expect("opened").lock().await.expect("granted").unlock().await.expect("done");
    at_each_point(|| atomix.close()).await.expect("closed");
    // Connections that were given up have closed what they had begun to open, without waiting for silence.
    let mut statuses = cluster.running(0).statuses();
    let closed = statuses.wait_for(|status| status.sessions <= 2);
    // The result borrows the status. While it lives, the server can't publish the next one, and stands still.
    let has_closed = tokio::time::timeout(SESSION / 20, closed).await.is_ok();
    assert!(has_closed, "besides the observer's and the replica's own sessions others stay open");
    let lock = observer.lock("/lock").await.expect("opened");
    expect_free(&lock, "the clients were given up").await;
}
