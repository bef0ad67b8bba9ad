//! Elects a leader. When the leader goes away, the next candidate takes over with a higher epoch.
//!
//! Run it with `cargo run --example election`.

use atomix::Cluster;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::dev(3).await?; // three servers in this process
    let (ada, bob) = tokio::try_join!(cluster.client(), cluster.client())?;

    // Candidates become the leader in the order in which they registered.
    let mut adas_turns = ada.election("/scheduler").await?.on_election().await?;
    let election = bob.election("/scheduler").await?;
    let mut bobs_turns = election.on_election().await?;
    let first = adas_turns.next().await?;
    println!("ada leads in epoch {}", first.epoch());

    // `run` cancels the leader's work when its leadership ends. If Ada crashed instead of calling `close`,
    // the next candidate would have to wait for her session to time out.
    let endless_work = std::future::pending::<()>();
    let (worked, closed) = tokio::join!(first.run(endless_work), ada.close());
    closed?;
    assert!(worked.is_err());
    println!("ada has closed her session, and her work is cancelled");

    // The epoch is a fencing token. A database that has seen the higher epoch can reject writes from the
    // previous leader.
    let second = bobs_turns.next().await?;
    println!("bob leads in epoch {}", second.epoch());
    assert!(second.epoch() > first.epoch());
    assert!(election.is_leader(second.epoch()).await?);

    second.resign().await?;
    println!("bob has resigned");
    Ok(cluster.shutdown().await?)
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}
