//! A task queue: a worker sends mails, a failed attempt is retried, and a hopeless task becomes a dead letter.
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

    // A service would stop its worker at a signal.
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

/// A task can run twice, so a real sender would pass `attempt.id()` on as an idempotency key.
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
