//! A topic, for pub/sub: each subscriber gets each message, and all get them in the same order.
//!
//! Run it with `cargo run --example topic`.

use atomix::{Cluster, Delivery};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::dev(3).await?; // three servers in this process
    let mut subscribers = Vec::new();
    for name in ["ada", "bob"] {
        let news = cluster.client().await?.topic::<String>("/news").await?;
        subscribers.push((name, news.on_message().await?));
    }

    let news = cluster.client().await?.topic::<String>("/news").await?;
    // This completes when the message is in the log.
    println!("published to {} subscribers", news.publish("hello").await?);
    // This completes when each live subscriber has the message.
    news.with(Delivery::Atomic).publish("hello again").await?;

    for (name, mut messages) in subscribers {
        let received = [messages.next().await?, messages.next().await?];
        println!("{name} has received {received:?}");
        assert_eq!(received, ["hello", "hello again"]);
    }
    Ok(cluster.shutdown().await?)
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}
