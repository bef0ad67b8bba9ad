//! Sends emails through a task queue. Failed attempts are retried, and a task that keeps failing ends up in
//! the dead-letter queue.
//!
//! Run it with `cargo run --example tasks`.

use anyhow::ensure;
use atomix::queue::Attempt;
use atomix::{Cluster, QueueSettings};
use tokio::sync::oneshot;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::dev(3).await?; // three servers in this process
    let settings = QueueSettings::default().attempts(3);
    let mails = cluster.client().await?.task_queue::<String>("/mails", settings).await?;

    // This example stops the worker through a channel. A real service would stop it on a signal.
    let (stop, stopped) = oneshot::channel::<()>();
    let handler = |to: String, attempt: Attempt| async move { Ok(send(&to, &attempt)?) };
    let worker = tokio::spawn(mails.worker().run_spawned_until(stopped, handler));

    for to in ["ada@example.org", "nobody"] {
        println!("the mail to {to} has ended as {:?}", mails.submit_and_wait(to).await?);
    }

    drop(stop);
    worker.await??;
    Ok(cluster.shutdown().await?)
}

/// Pretends to send an email. A task can run more than once, so real code should pass `attempt.id()` to the
/// mail service as an idempotency key.
fn send(to: &str, attempt: &Attempt) -> anyhow::Result<()> {
    println!("attempt {} to mail {to}", attempt.number());
    ensure!(to.contains('@'), "this is no address");
    ensure!(attempt.number() > 1, "the mail server is busy");
    Ok(())
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}
